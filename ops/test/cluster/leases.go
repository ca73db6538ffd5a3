package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// tenure is a time during which a client may rely on holding the lease.
type tenure struct {
	holder      string
	token       int64
	from, until time.Duration
}

// Leases makes clients compete for one lease, which they release or let expire.
// No two may hold it at the same time, and fencing tokens must rise.
func Leases(clients int) Workload {
	const ttl = time.Second
	return func(c *Cluster) func() {
		var mu sync.Mutex
		var tenures []tenure
		for range clients {
			c.Client(600*time.Millisecond, func() {
				holder := c.uniqueID()
				token, a := c.updateLease(coord.AcquireLease(holder, "", ttl))
				if token == 0 {
					return
				}
				held := tenure{holder, token, a.returned, a.called + ttl}
				if c.Rand.IntN(3) > 0 {
					time.Sleep(upTo(c.Rand, ttl/2))
					held.until = min(held.until, c.Now())
					c.updateLease(coord.ReleaseLease(token))
				}
				mu.Lock()
				defer mu.Unlock()
				tenures = append(tenures, held)
			})
		}
		return func() {
			if err := checkTenures(tenures); err != nil {
				c.Errorf("lease: %v:%s", err, lines(tenures))
			}
		}
	}
}

// updateLease returns the fencing token, or 0 if the request failed or was rejected.
func (c *Cluster) updateLease(f coord.UpdateFunc) (token int64, a attempt) {
	a = c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
		result, err := e.Writes.Update(ctx, coord.Free{}, coord.UpdateRequest{
			Tenant: Tenant, Key: "lease", Lease: true, NeedsValue: true, Update: f,
		})
		if err != nil {
			return err
		}
		response := result.Response.(coord.LeaseResponse)
		if response.Err != nil {
			c.Errorf("lease: %v", response.Err)
		} else if response.Left <= 0 {
			token = response.Token
			if token == 0 {
				token = result.Change.Timestamp
			}
		}
		return nil
	})
	return token, a
}

func checkTenures(tenures []tenure) error {
	for i, a := range tenures {
		for j, b := range tenures {
			// A tenure is empty if the response arrived after the lease had expired.
			if i == j || a.from > b.from || a.from >= a.until || b.from >= b.until {
				continue
			}
			if b.from < a.until {
				return fmt.Errorf("%s and %s held it at the same time", a.holder, b.holder)
			}
			if b.token <= a.token {
				return fmt.Errorf("%s came after %s, but its fencing token is not higher", b.holder, a.holder)
			}
		}
	}
	return nil
}
