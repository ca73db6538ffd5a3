package cluster_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ring"
)

// putExpiring writes a value to all replicas, which expires after 20 s.
func putExpiring(c *cluster.Cluster, key string) {
	_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: []byte("v"), TTL: 20 * time.Second, Level: coord.All,
	})
	c.Must(err)
}

func awaitStripped(c *cluster.Cluster, key string, nodes ...*cluster.Node) {
	for _, n := range nodes {
		c.Until(key+" is stripped on "+n.ID, func() bool { return n.Head(key).Stripped })
	}
}

// listingOrders has the first cursor of a listing in each order.
func listingOrders() map[string]*coord.Cursor {
	return map[string]*coord.Cursor{"by name": nil, "by token": new(coord.Cursor)}
}

// expectEmptyListing lists the keys with the prefix "k", of which there must be none.
func expectEmptyListing(c *cluster.Cluster, after *coord.Cursor) {
	for more := true; more; more = after != nil {
		e := c.Engine()
		req := coord.KeysRequest{Tenant: cluster.Tenant, Prefix: "k", After: after, Limit: 100}
		page, err := e.KV.Keys(c.Context(), coord.Free{}, req, e.Locks)
		c.Must(err)
		expect(c, "listed keys", len(page.Keys), 0)
		after = page.Next
	}
}

// A renewal has reached only n3, and the other nodes have dropped the expired value's bytes. Once a listing without n3
// has omitted the key, the renewal is void.
func TestKV_ListingSettlesRenewalOfAStrippedValue(t *testing.T) {
	for order, first := range listingOrders() {
		t.Run(order, scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
			route := c.Coordinators[0].Route(c.Node("n3"))
			putExpiring(c, "k")
			route.Set(cluster.Rejected)
			renewOnlyOnN3(c)
			awaitStripped(c, "k", c.Node("n1"), c.Node("n2"))
			expectEmptyListing(c, first)

			route.Set(cluster.Up)
			c.Node("n1").Crash()
			time.Sleep(time.Second)
			expect(c, "value after the listing", c.Get("k"), "")
		}}.run)
	}
}

// callsForK is a wrapper for Intercept. It counts the calls for keys with the prefix "k".
type callsForK struct {
	coord.Replica
	calls *atomic.Int64
}

func (n callsForK) Do(call *coord.Call) {
	if strings.HasPrefix(call.Key, "k") {
		n.calls.Add(1)
	}
	n.Replica.Do(call)
}

// updateAnotherKey makes the nodes promise a ballot for a key without the prefix "k".
func updateAnotherKey(c *cluster.Cluster) {
	_, err := c.Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: "other", Update: func(coord.State, time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte("v")}, nil
		},
	})
	c.Must(err)
}

// expireAndRestart leaves 30 expired keys, and restarts some nodes. Those cannot tell any more for which keys they
// have made promises.
func expireAndRestart(c *cluster.Cluster, restarts int) {
	for i := range 30 {
		putExpiring(c, fmt.Sprint("k", i))
	}
	awaitStripped(c, "k29", c.Nodes()...)
	updateAnotherKey(c)
	time.Sleep(time.Second)
	for _, n := range c.Nodes()[:restarts] {
		n.Restart()
	}
	time.Sleep(10 * time.Second)
}

func TestKV_ListingReadsExpiredKeysOnlyOnceAfterRestarts(t *testing.T) {
	tier.Long(t)
	for order, first := range listingOrders() {
		for restarts := range 4 {
			name := fmt.Sprintf("%s, %d restarts", order, restarts)
			t.Run(name, scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
				expireAndRestart(c, restarts)
				var calls atomic.Int64
				for _, n := range c.Nodes() {
					n.Intercept(callsForK{cluster.WithoutGaps(n.Store()), &calls})
				}
				expectEmptyListing(c, first)
				time.Sleep(time.Second)
				expect(c, "the first listing reads keys", calls.Swap(0) > 0, restarts >= 2)
				for range 3 {
					expectEmptyListing(c, first)
				}
				expect(c, "calls of later listings", calls.Load(), 0)
			}}.run)
		}
	}
}

// After the clocks were set back, the nodes' promises are far ahead. If the read of one expired key warned of changes
// in its whole range, the keys of a partition would unsettle each other, and no listing of them would ever end.
func TestKV_ListingReadsExpiredKeysOnlyOnceAfterClocksWereSetBack(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing, PartitionBy: ring.ByTenant}, func(c *cluster.Cluster) {
		expireAndRestart(c, 0)
		c.SetSkew(time.Hour)
		updateAnotherKey(c)
		c.SetSkew(0)
		updateAnotherKey(c)

		// After a restart, a node warns of all versions below the promises that it has stored.
		for _, n := range c.Nodes() {
			n.Restart()
		}
		time.Sleep(10 * time.Second)
		var calls atomic.Int64
		for _, n := range c.Nodes() {
			n.Intercept(callsForK{cluster.WithoutGaps(n.Store()), &calls})
		}
		expectEmptyListing(c, nil)
		time.Sleep(time.Second)
		expect(c, "the first listing reads keys", calls.Swap(0) > 0, true)

		// The pauses let the nodes evict the promises from memory.
		for range 3 {
			updateAnotherKey(c)
			expectEmptyListing(c, nil)
			time.Sleep(15 * time.Second)
		}
		expect(c, "calls of later listings", calls.Load(), 0)
	}}.run(t)
}

// The read of an expired key writes a new version, which the report of the dead name can overtake on one replica.
// That replica then lists the name alone, until another listing has read and reported the key.
func TestKV_ListingsStopReadingKeysThatOnlySomeNodesHide(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		expireAndRestart(c, 3)
		var calls atomic.Int64
		for _, n := range c.Nodes() {
			n.Intercept(callsForK{n.Store(), &calls})
		}
		list := func(times int) int64 {
			for range times {
				expectEmptyListing(c, nil)
				time.Sleep(50 * time.Millisecond)
			}
			return calls.Swap(0)
		}

		// A listing need not hear that replica, so any of the later ones may be the one that reads.
		first := list(1)
		later := list(500)
		t.Logf("the first listing has cost %d calls, and the later ones %d", first, later)
		expect(c, "the later listings together cost less than the first", later < first, true)
	}}.run(t)
}
