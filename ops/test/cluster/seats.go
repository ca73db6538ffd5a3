package cluster

import (
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// Seats runs transactions that depend on an expiry. A seat has a hold with a TTL, and some have a cart, which expires a
// moment earlier. Just before that, a payment writes a further key if it finds the cart, or else the hold. Sweepers on
// any coordinator look for the hold until it is gone, by transactions or by queries, and then for the payment.
// A sweeper that finds neither comes after the payment by the expiry, and before it by the write.
func Seats() Workload {
	return func(c *Cluster) func() {
		c.Client(time.Second, c.sellSeat)
		return func() {}
	}
}

// seat is the state of one sale.
type seat struct {
	cluster    *Cluster
	folder     string
	hold, paid string
	expiry     time.Time
	late       time.Duration // late is how long after the expiry the payment and the sweeper meet.

	guard       string // guard is the key that the payment reads: the cart or the hold.
	guardExpiry time.Time
}

func (c *Cluster) sellSeat() {
	const ttl = 150 * time.Millisecond
	folder := fmt.Sprintf("seat/{%s}/", c.uniqueID())
	s := &seat{cluster: c, folder: folder, hold: folder + "hold", paid: folder + "paid", expiry: time.Now().Add(ttl)}
	if c.Rand.IntN(2) == 0 {
		s.late = 250 * time.Millisecond // Every clock has passed the expiry by then, so no read stores it.
	}
	s.guard = s.hold
	s.guardExpiry = s.expiry
	if !s.set(s.hold, `{"held":true}`, s.expiry) {
		return
	}
	if c.Rand.IntN(2) == 0 {
		s.guard = folder + "cart"
		s.guardExpiry = s.expiry.Add(-upTo(c.Rand, 10*time.Millisecond))
		if !s.set(s.guard, "full", s.guardExpiry) {
			return
		}
	}
	sweeper, sweep := "a transaction", s.sweep
	if c.Rand.IntN(3) == 0 {
		sweeper, sweep = "a query", s.sweepByQuery
	}

	var payment, release attempt
	var paid, released bool
	var running sync.WaitGroup
	running.Go(func() { paid, payment = s.pay() })
	running.Go(func() { released, release = sweep() })
	running.Wait()
	if paid && released {
		c.Errorf("the seat %s is both paid for through its %s, and released by %s: %v; %v",
			folder, path.Base(s.guard), sweeper, payment, release)
	}
}

// set reports whether it has given a key a value with an expiry.
func (s *seat) set(key, value string, expiry time.Time) bool {
	change := coord.Mutation{Kind: coord.MutationSet, Value: []byte(value), Expires: expiry.UnixNano()}
	_, a := s.cluster.update(key, s.cluster.uniqueID(), func(string) (coord.Mutation, string) { return change, "" })
	return a.outcome == succeeded
}

// pay reports whether the payment has found its guard. Its function runs until after the expiry.
func (s *seat) pay() (paid bool, a attempt) {
	rand := s.cluster.Rand
	req := Transaction([]string{s.guard}, []string{s.paid}, func(found Values) Values {
		if found[s.guard] == "" {
			return nil
		}
		time.Sleep(time.Until(s.guardExpiry) + s.late + upTo(rand, 40*time.Millisecond))
		return Values{s.paid: "paid"}
	})
	if rand.IntN(4) == 0 {
		req.Ranges = []*coord.RangeAccess{Folder(s.folder, 4)} // A range needs locks.
	}

	time.Sleep(time.Until(s.guardExpiry) - upTo(rand, 60*time.Millisecond))
	found, a := s.transact(req)
	return found[s.guard] != "", a
}

// sweep reports whether a transaction has found the hold gone, and nothing paid.
func (s *seat) sweep() (released bool, a attempt) {
	rand := s.cluster.Rand
	var req coord.TransactionRequest
	nothing := func(Values) Values { return nil }
	switch rand.IntN(4) {
	case 0:
		req = Transaction([]string{s.hold, s.paid}, []string{s.folder + "released"}, nothing)
	case 1:
		req = OnRanges(nil, nil, Folder(s.hold, 1+rand.IntN(2)), Folder(s.paid, 1))
	default:
		req = Transaction([]string{s.hold, s.paid}, nil, nothing)
	}

	time.Sleep(time.Until(s.expiry) + s.late - upTo(rand, 15*time.Millisecond))
	for {
		found, a := s.transact(req)
		if found == nil || found[s.hold] == "" {
			return found != nil && found[s.paid] == "", a
		}
	}
}

// sweepByQuery reports whether a query has found the hold gone, and the next get nothing paid.
func (s *seat) sweepByQuery() (released bool, a attempt) {
	index := coord.Index{Tenants: coord.AllTenants, Prefix: "seat/*/", Fields: []string{"held"}}
	query := coord.QueryRequest{Tenant: Tenant, Prefix: s.folder, Where: `{"held":true}`, Limit: 1}
	time.Sleep(time.Until(s.expiry) + s.late - upTo(s.cluster.Rand, 15*time.Millisecond))

	onTime, a := s.send(func(ctx context.Context, e *engine.Coordinator) error {
		if err := createIndex(ctx, e, index); err != nil {
			return err
		}
		for {
			page, err := e.Queries.Query(ctx, coord.Free{}, query)
			if err != nil {
				return err
			}
			if page.Count == 0 && page.Next == nil {
				break
			}
			time.Sleep(time.Millisecond)
		}
		_, err := e.Locks.Read(ctx, coord.Free{},
			coord.ReadRequest{Tenant: Tenant, Key: s.paid, Level: coord.Quorum})
		released = errors.Is(err, coord.ErrKeyNotFound)
		if released {
			return nil
		}
		return err
	})
	return released && onTime, a
}

// transact returns what a transaction has found, or nil unless it has succeeded on time.
func (s *seat) transact(req coord.TransactionRequest) (found Values, a attempt) {
	onTime, a := s.send(func(ctx context.Context, e *engine.Coordinator) error {
		result, err := e.Transactions.Transact(ctx, coord.Free{}, req)
		found, _ = result.Response.(Values)
		return err
	})
	if !onTime {
		return nil, a
	}
	return found, a
}

// send sends a request to a random coordinator, and reports whether it has succeeded there while the clock was right.
// A payment with a slow clock may find the hold after a sweeper has missed it.
func (s *seat) send(request func(context.Context, *engine.Coordinator) error) (onTime bool, a attempt) {
	c := s.cluster
	first := c.Rand.IntN(len(c.Coordinators))
	a = c.sendFrom(first, transactionTimeout, false, func(ctx context.Context, e *engine.Coordinator) error {
		beganOnTime := e.Cluster.Clock.Wall().Equal(time.Now())
		err := request(ctx, e)
		onTime = err == nil && beganOnTime && e.Cluster.Clock.Wall().Equal(time.Now())
		return err
	})
	return onTime, a
}
