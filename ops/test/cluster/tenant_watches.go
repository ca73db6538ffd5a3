package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
	"github.com/pairdb/coordinator/ring"
)

// Copies is a consumer of a watch over many tenants. It keeps a copy of each tenant, and fails the run if the messages
// are out of order, or mix two tenants with the same id. Only PutInto may write the watched keys.
// Copies is safe for concurrent use.
type Copies struct {
	c *Cluster

	mu     sync.Mutex
	copies map[string]*tenantCopy
	events map[string][]string
}

type tenantCopy struct {
	mirror
	keyspace string // keyspace is the one that the copy's values name, or "" before the first value.
}

// NewCopies returns a consumer without any token.
func (c *Cluster) NewCopies() *Copies {
	return &Copies{c: c, copies: map[string]*tenantCopy{}, events: map[string][]string{}}
}

// PutInto writes a key of a tenant, but of no successor. The value names the keyspace.
func PutInto(ctx context.Context, e *engine.Coordinator, t *coord.Tenant, key, value string) error {
	_, err := e.KV.Write(guard.With(ctx, guard.Keyspace(t.Keyspace)), coord.Free{}, coord.WriteRequest{
		Tenant: t.ID, Key: key, Value: fmt.Appendf(nil, "%q %s", t.Keyspace, value),
	})
	return err
}

// Tokens returns the last resume token of each tenant.
func (s *Copies) Tokens() map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	tokens := map[string][]byte{}
	for id, held := range s.copies {
		tokens[id] = held.token
	}
	return tokens
}

// Events returns what a tenant id has got besides changes: "reset", "synced", "deleted" and "error". Errors that
// follow each other count once.
func (s *Copies) Events(id string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fmt.Sprint(s.events[id])
}

// Has reports whether the complete copy of a tenant has a key.
func (s *Copies) Has(id, key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.copies[id] != nil && s.copies[id].values[key] != ""
}

// Apply takes a message of the watch. It never fails.
func (s *Copies) Apply(u coord.TenantUpdate) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	held := s.copies[u.Tenant]
	switch {
	case u.Tenant == "":
		return nil
	case u.Err != nil:
		s.c.Logf("tenant %s is held up: %v", u.Tenant, u.Err)
		s.note(u.Tenant, "error")
		return nil
	case held == nil && !u.Reset:
		s.c.Errorf("tenant %s begins without a reset: %+v", u.Tenant, u)
		return nil
	case u.Deleted:
		s.note(u.Tenant, "deleted")
		delete(s.copies, u.Tenant)
		return nil
	case held == nil:
		held = &tenantCopy{mirror: mirror{values: map[string]string{}}}
		s.copies[u.Tenant] = held
	}

	if u.Reset {
		s.note(u.Tenant, "reset")
		held.reconnect()
	} else if held.resync != nil && !u.Resync {
		s.note(u.Tenant, "synced")
	}
	if begins := held.apply(u.WatchUpdate); begins != u.Reset || len(u.Token) == 0 {
		s.c.Errorf("tenant %s: the update has the wrong reset, or no token: %+v", u.Tenant, u)
	}
	s.checkKeyspace(held, &u)
	return nil
}

func (s *Copies) note(id, event string) {
	events := s.events[id]
	if event != "error" || len(events) == 0 || events[len(events)-1] != event {
		s.events[id] = append(events, event)
	}
}

func (s *Copies) checkKeyspace(held *tenantCopy, u *coord.TenantUpdate) {
	for _, k := range u.Keys {
		if !k.Version.HasValue() {
			continue
		}
		var keyspace string
		_, err := fmt.Sscanf(string(k.Version.Value), "%q", &keyspace)
		if err != nil || (held.keyspace != "" && held.keyspace != keyspace) {
			s.c.Errorf("the copy of %q gets %s = %s, and no deletion before", held.keyspace, k.Key, k.Version.Value)
		}
		held.keyspace = keyspace
	}
}

// AwaitEqual waits until there is an exact copy of each tenant that a request selects, and no other copy.
func (s *Copies) AwaitEqual(req coord.WatchTenantsRequest) {
	s.c.Eventually("the copies reach the final state", func() error {
		want, err := s.c.contentsOf(&req)
		if err != nil {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		got := map[string]map[string]string{}
		for id, held := range s.copies {
			if held.resync != nil {
				return fmt.Errorf("tenant %s is still being listed", id)
			}
			got[id] = held.snapshot()
		}
		if !maps.EqualFunc(got, want, maps.Equal) {
			return fmt.Errorf("they have %.2000s, want %.2000s", fmt.Sprint(got), fmt.Sprint(want))
		}
		return nil
	})
}

// contentsOf reads the values of the tenants that a request selects.
func (c *Cluster) contentsOf(req *coord.WatchTenantsRequest) (map[string]map[string]string, error) {
	e := c.Engine()
	tenants, err := e.Tenants.Tenants(c.ctx, "", coord.MaxCatalogPage)
	contents := map[string]map[string]string{}
	for _, t := range tenants {
		if !req.Selects(t.ID) {
			continue
		}
		keys, listErr := list(c.ctx, e, t.ID, req.Prefix)
		err = errors.Join(err, listErr)
		contents[t.ID] = map[string]string{}
		for _, key := range keys {
			found, readErr := e.Locks.Read(c.ctx, coord.Free{}, coord.ReadRequest{Tenant: t.ID, Key: key})
			err = errors.Join(err, readErr)
			contents[t.ID][key] = string(found.Value)
		}
	}
	return contents, err
}

// WatchedTenants copies two tenants with one watch that often moves to another coordinator. A client writes them,
// deletes them, and creates them again with any partition rule.
func WatchedTenants() Workload {
	return func(c *Cluster) func() {
		copies := c.NewCopies()
		req := coord.WatchTenantsRequest{Tenants: "shop-*", Prefix: "k"}
		c.Client(time.Second, func() { c.changeShop(pick(c.Rand, []string{"shop-a", "shop-b"})) })
		c.observe(func(ctx context.Context) {
			for sleep(ctx, upTo(c.Rand, time.Second)) {
				connection, cancel := context.WithTimeout(ctx, upTo(c.Rand, 12*time.Second))
				co := pick(c.Rand, c.Coordinators)
				resumed := req
				resumed.Tokens = copies.Tokens()
				err := co.Call(connection, func(ctx context.Context, e *engine.Coordinator) error {
					return e.Watches.WatchTenants(ctx, fakemeter.AllFree, resumed, copies.Apply)
				})
				cancel()
				c.Logf("the watch of the shops via %s ends: %v", co.ID, err)
			}
		})
		return func() {
			copies.AwaitEqual(req)
			c.Logf("the shops have had %s and %s", copies.Events("shop-a"), copies.Events("shop-b"))
		}
	}
}

// changeShop creates a tenant if it is absent. Otherwise it usually writes a key, and sometimes deletes the tenant.
func (c *Cluster) changeShop(id string) {
	key := fmt.Sprint("k", c.Rand.IntN(4))
	c.send(false, func(ctx context.Context, e *engine.Coordinator) error {
		tenant, err := e.Tenants.Tenant(ctx, id)
		switch choice := c.Rand.IntN(10); {
		case errors.Is(err, coord.ErrTenantNotFound):
			rule := pick(c.Rand, []ring.PartitionRule{ring.ByKey, ring.ByTenant})
			_, err = e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: id, ReplicationFactor: 3, PartitionBy: rule})
		case err != nil:
		case choice < 2:
			err = e.Tenants.DeleteTenant(ctx, id)
		case choice < 4:
			_, err = e.KV.Write(ctx, coord.Free{}, coord.WriteRequest{Tenant: id, Key: key, Delete: true})
		default:
			err = PutInto(ctx, e, &tenant, key, c.uniqueID())
		}
		return err
	})
}
