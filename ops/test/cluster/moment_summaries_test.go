package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
)

// The scenarios of this file show the counts for which the nodes send summaries instead of their entries.

// sending is a replica that counts the entries in its pages, and runs an event before each of them.
type sending struct {
	coord.Replica
	entries *atomic.Int64
	before  func(*coord.IndexRequest)
}

func (s sending) Ask(ctx context.Context, header coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.IndexRequest); ok {
		s.before(&req)
	}
	resp, err := s.Replica.Ask(ctx, header, req)
	if page, ok := resp.(coord.ScanPage); ok {
		s.entries.Add(int64(len(page.Items)))
	}
	return resp, err
}

// withRanks runs a script after it has stored so many keys of each rank from 0 on.
func withRanks(sizes []int, script func(c *cluster.Cluster)) scenario {
	return indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		for rank, size := range sizes {
			for i := range size {
				putOn(c, fmt.Sprint(rank, "/", i), ranked(rank), "n1", "n2", "n3")
			}
		}
		time.Sleep(time.Second)
		script(c)
	})
}

func countSentEntries(c *cluster.Cluster, before func(*coord.IndexRequest)) *atomic.Int64 {
	entries := new(atomic.Int64)
	for _, id := range []string{"n1", "n2", "n3"} {
		c.Node(id).Intercept(sending{c.Node(id).Store(), entries, before})
	}
	return entries
}

// countInSteps counts with a budget that makes the stretches short.
func countInSteps(c *cluster.Cluster, req coord.QueryRequest) (coord.QueryPage, error) {
	m := new(fakemeter.Meter)
	m.Size.Names = 200
	req.Tenant = cluster.Tenant
	req.Count = true
	return c.Engine().Queries.Query(c.Context(), m, req)
}

func expectCount(c *cluster.Cluster, req coord.QueryRequest, want int) coord.QueryPage {
	page, err := countInSteps(c, req)
	c.Must(err)
	expect(c, "the count", page.Count, want)
	return page
}

func TestQuery_CountOfQuietEntriesMovesNone(t *testing.T) {
	withRanks([]int{300, 200, 7}, func(c *cluster.Cluster) {
		sent := countSentEntries(c, func(*coord.IndexRequest) {})
		page := expectCount(c, coord.QueryRequest{}, 507)
		expect(c, "the visited entries", page.Cost.Visited, 507)
		expectCount(c, coord.QueryRequest{Where: `[["rank",">",0]]`, Reverse: true}, 207)
		expectCount(c, coord.QueryRequest{Where: `[["rank","in",[0,2]]]`}, 307)
		expectCount(c, coord.QueryRequest{MaxVisited: 507}, 507)
		_, err := countInSteps(c, coord.QueryRequest{MaxVisited: 506})
		expect(c, "one entry more is too costly", errors.Is(err, coord.ErrQueryTooCostly), true)
		expect(c, "the entries that have travelled", sent.Load(), 0)
	}).merged().run(t)
}

func TestQuery_CountOfLongRunsMovesOnlyTheirFirstEntries(t *testing.T) {
	withRanks([]int{2100, 1, 1100, 300}, func(c *cluster.Cluster) {
		sent := countSentEntries(c, func(*coord.IndexRequest) {})
		for where, want := range map[string]string{
			`[]`:               "[0]:2100 [1]:1 [2]:1100 [3]:300 ",
			`[["rank","<",3]]`: "[0]:2100 [1]:1 [2]:1100 ",
			`[["rank","=",2]]`: "[2]:1100 ",
		} {
			sent.Store(0)
			page, err := countInSteps(c, coord.QueryRequest{Where: where, GroupBy: []string{"rank"}})
			c.Must(err)
			got := ""
			for _, g := range page.Groups {
				got += fmt.Sprint(g.Values, ":", g.Count, " ")
			}
			expect(c, "the groups of "+where, got, want)
			expect(c, fmt.Sprint(sent.Load(), " entries are few enough"), sent.Load() < 500, true)
		}
	}).merged().run(t)
}

func TestQuery_KeyThatOvertakesTheSummariesCountsOnce(t *testing.T) {
	withRanks([]int{300, 200}, func(c *cluster.Cluster) {
		move := first(func() { putOn(c, "0/0", ranked(2), "n1", "n2", "n3") })
		countSentEntries(c, func(req *coord.IndexRequest) {
			if req.After != nil {
				move()
			}
		})
		expectCount(c, coord.QueryRequest{}, 500)
	}).merged().run(t)
}

// Each node lacks another key, so all have the same number of entries.
func TestQuery_CountTrustsNoSummariesThatDiffer(t *testing.T) {
	withRanks([]int{300}, func(c *cluster.Cluster) {
		putOn(c, "a", ranked(1), "n1", "n2")
		putOn(c, "b", ranked(1), "n2", "n3")
		putOn(c, "c", ranked(1), "n3", "n1")
		time.Sleep(time.Second)
		expectCount(c, coord.QueryRequest{}, 303)
	}).merged().run(t)
}

func TestQuery_SummariesCountNoExpiredValue(t *testing.T) {
	withRanks([]int{300}, func(c *cluster.Cluster) {
		brief := foreignVersion(time.Now(), 0, ranked(1))
		brief.Expires = time.Now().Add(time.Second).UnixNano()
		storeOn(c, "brief", brief, "n1", "n2", "n3")
		time.Sleep(2 * time.Second)
		expectCount(c, coord.QueryRequest{}, 300)
	}).merged().run(t)
}
