package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// Seats runs transactions that depend on an expiry. A seat has a hold with a TTL. Just before that ends, a payment
// writes a second key if it finds the hold. Sweepers on any coordinator look at both keys until the hold is gone.
// A sweeper that finds neither key comes after the payment by the expiry, and before it by the write.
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
}

func (c *Cluster) sellSeat() {
	const ttl = 150 * time.Millisecond
	folder := fmt.Sprintf("seat/{%s}/", c.uniqueID())
	s := &seat{cluster: c, folder: folder, hold: folder + "hold", paid: folder + "paid", expiry: time.Now().Add(ttl)}
	hold := coord.Mutation{Kind: coord.MutationSet, Value: []byte("held"), Expires: s.expiry.UnixNano()}
	_, held := c.update(s.hold, c.uniqueID(), func(string) (coord.Mutation, string) { return hold, "" })
	if held.outcome != succeeded {
		return
	}

	var payment, sweep attempt
	var paid, released bool
	var running sync.WaitGroup
	running.Go(func() { paid, payment = s.pay() })
	running.Go(func() { released, sweep = s.sweep() })
	running.Wait()
	if paid && released {
		c.Errorf("the seat %s is both paid for (%v) and released (%v)", folder, payment, sweep)
	}
}

// pay reports whether the payment has found the hold. Its function runs until after the expiry.
func (s *seat) pay() (paid bool, a attempt) {
	rand := s.cluster.Rand
	req := Transaction([]string{s.hold}, []string{s.paid}, func(found Values) Values {
		if found[s.hold] == "" {
			return nil
		}
		time.Sleep(time.Until(s.expiry) + upTo(rand, 40*time.Millisecond))
		return Values{s.paid: "paid"}
	})
	if rand.IntN(4) == 0 {
		req.Ranges = []*coord.RangeAccess{Folder(s.folder, 4)} // A range needs locks.
	}

	time.Sleep(time.Until(s.expiry) - upTo(rand, 60*time.Millisecond))
	found, a := s.transact(req)
	return found[s.hold] != "", a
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

	time.Sleep(time.Until(s.expiry) - upTo(rand, 15*time.Millisecond))
	for {
		found, a := s.transact(req)
		if found == nil || found[s.hold] == "" {
			return found != nil && found[s.paid] == "", a
		}
	}
}

// transact returns what a transaction has found, or nil if it has failed. The result is also nil if the coordinator's
// clock was wrong, because a payment with a slow clock may find the hold after a sweeper has missed it.
func (s *seat) transact(req coord.TransactionRequest) (found Values, a attempt) {
	c := s.cluster
	first := c.Rand.IntN(len(c.Coordinators))
	a = c.sendFrom(first, transactionTimeout, false, func(ctx context.Context, e *engine.Coordinator) error {
		onTime := e.Cluster.Clock.Wall().Equal(time.Now())
		result, err := e.Transactions.Transact(ctx, req)
		if err == nil && onTime && e.Cluster.Clock.Wall().Equal(time.Now()) {
			found = result.Response.(Values)
		}
		return err
	})
	return found, a
}
