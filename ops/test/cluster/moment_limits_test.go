package cluster_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
)

// The scenarios of this file show package moment at its edges: beside a write in doubt, at a limit, and in a long scan.

// Only n1 shows k, because n2 has a later write in doubt, and n3 has missed both. That write takes effect after z.
func TestQuery_ReadThatRemovesAKeySpoilsTheFirstRound(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		putOn(c, "a", inside, "n1", "n2") // No two pages are the same, so all nodes are asked.
		committed := foreignVersion(time.Now(), 0, inside)
		storeOn(c, "k", committed, "n1", "n2")
		putOn(c, "k", outside, "n2")
		time.Sleep(time.Second)

		putAndGet := first(func() {
			putOn(c, "z", inside, "n1", "n2", "n3")
			storeOn(c, "k", committed, "n3") // This is the repair of a get that hears n1 and n3.
		})
		c.Node("n3").Intercept(deaf{c.Node("n3").Store()})
		c.Node("n2").Intercept(hooked{Replica: c.Node("n2").Store(), read: func(serve func()) {
			putAndGet()
			serve()
		}})
		expectMoment(c, where(inside), []string{"a", "k"}, []string{"a", "k", "z"}, []string{"a", "z"})
	}).merged().run(t)
}

// A new key pushes a busy one out of the page. No claim on the page's names would stop its writers.
func TestQuery_KeyThatHasLeftThePageSpoilsNoRound(t *testing.T) {
	indexed(oneReplica, "rank", func(c *cluster.Cluster) {
		n := c.Node("n1")
		putOn(c, "b", inside, n.ID)
		putOn(c, "c", inside, n.ID)
		n.Intercept(hooked{
			Replica: n.Store(),
			page:    first(func() { putOn(c, "b", inside, n.ID) }),
			check: first(func() {
				putOn(c, "a", inside, n.ID)
				putOn(c, "c", inside, n.ID)
			}),
			read: func(serve func()) {
				putOn(c, "c", inside, n.ID)
				serve()
			},
		})

		ctx, cancel := context.WithTimeout(c.Context(), time.Second)
		defer cancel()
		list := coord.KeysRequest{Tenant: cluster.Tenant, Limit: 2, OneMoment: true}
		page, err := c.Engine().Keys(ctx, coord.Free{}, list)
		c.Must(err)
		expect(c, "the last key", page.Keys[len(page.Keys)-1], "b")
	}).merged().run(t)
}

// forgetful is a wrapper for Intercept whose range changes until a page claims it. The node then refuses one check.
type forgetful struct {
	coord.Replica
	change func()

	forgot, claimed atomic.Bool  // claimed is set if the last check since the refusal had a claim.
	claimedPages    atomic.Int64 // claimedPages counts the pages after such a check.
}

func (f *forgetful) Ask(ctx context.Context, header coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.IndexRequest:
		time.Sleep(100 * time.Millisecond)
		if f.claimed.Load() {
			f.claimedPages.Add(1)
		}
	case coord.CheckRequest:
		switch {
		case f.forgot.Load():
			f.claimed.Store(req.Claim.Valid())
		case req.Claim.Valid():
			f.forgot.Store(true)
			return coord.CheckResponse{Forgotten: true}, nil
		default:
			f.change()
		}
	}
	return f.Replica.Ask(ctx, header, req)
}

func TestQuery_LongScanHoldsNoClaim(t *testing.T) {
	indexed(oneReplica, "rank", func(c *cluster.Cluster) {
		keys := c.Fill("k", 60, inside)
		n := c.Node("n1")
		node := &forgetful{Replica: n.Store(), change: func() { putOn(c, keys[0], inside, n.ID) }}
		n.Intercept(node)

		count := coord.QueryRequest{Tenant: cluster.Tenant, Count: true, Where: inside}
		page, err := c.Engine().Queries.Query(c.Context(), &fakemeter.Meter{Size: coord.Work{Names: 10}}, count)
		c.Must(err)
		expect(c, "the count", page.Count, len(keys))
		expect(c, "the scan began again", node.forgot.Load(), true)
		expect(c, "parts of the scan under a claim", node.claimedPages.Load(), 0)
	}).merged().run(t)
}

// holding is a meter that adds up the memory which a request reserves.
type holding struct {
	fakemeter.Meter
	held int
}

func (h *holding) Hold(bytes int) error {
	h.held += max(bytes, 0)
	return nil
}

func TestQuery_CountForgetsTheLongValuesThatItHasRead(t *testing.T) {
	indexed(oneReplica, "rank", func(c *cluster.Cluster) {
		c.Fill("k", 300, inside+strings.Repeat(" ", coord.ShortValueBytes))
		time.Sleep(time.Second)
		for _, scan := range []bool{false, true} {
			m := new(holding)
			m.Size.Names = 2 * coord.NamesPerOperation
			count := coord.QueryRequest{Tenant: cluster.Tenant, Count: true, Where: `{"rank":1,"a":1}`, Scan: scan}
			page, err := c.Engine().Queries.Query(c.Context(), m, count)
			c.Must(err)
			if page.Cost.Reads < 300 || m.held > 32<<10 {
				c.Errorf("%d reads have held %d bytes, although no key matches", page.Cost.Reads, m.held)
			}
		}
	}).merged().run(t)
}
