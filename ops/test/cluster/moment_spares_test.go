package cluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// afterTheWalk runs a query over 100 ranks, of which the lowest ones leave between its walk and its first check.
func afterTheWalk(t *testing.T, req coord.QueryRequest, verify func(*cluster.Cluster, coord.QueryPage, int)) {
	for _, leaving := range []int{1, 80} { // The second is more than any spares.
		t.Run(fmt.Sprint(leaving), onTwoNodes(func(c *cluster.Cluster, x, y lone) {
			for i := range 100 {
				c.Put(fmt.Sprintf("d/%02d", i), fmt.Sprintf(`{"rank":1,"n":%d.5}`, i))
			}
			time.Sleep(time.Second)

			// The page of y is not quiet, so the query checks both nodes.
			y.node.Intercept(hooked{Replica: y.node.Store(), page: late(func() {
				for i := range 100 {
					c.Put(fmt.Sprintf("d/%02d", i), fmt.Sprintf(`{"rank":1,"n":%d}`, i))
				}
			}), check: first(func() {
				for i := range leaving {
					c.Put(fmt.Sprintf("d/%02d", i), outside)
				}
			})})
			req := req // The subtests run in parallel.
			req.Tenant = cluster.Tenant
			req.Where = `[["rank","=",1],["n",">=",0]]`
			req.MaxVisited = 1000
			page, err := c.Engine().Queries.Query(c.Context(), coord.Free{}, req)
			c.Must(err)
			verify(c, page, leaving)
		}).merged().run)
	}
}

func TestQuery_SortStaysRightWhenItsBestKeysLeave(t *testing.T) {
	req := coord.QueryRequest{OrderBy: []string{"n"}, Limit: 1, Offset: 1, Values: true}
	afterTheWalk(t, req, func(c *cluster.Cluster, page coord.QueryPage, left int) {
		expect(c, "keys", fmt.Sprint(page.Keys), fmt.Sprintf("[d/%02d]", left+1))
		expect(c, "value", string(page.Values[0].Value), fmt.Sprintf(`{"rank":1,"n":%d}`, left+1))
	})
}

func TestQuery_TotalStaysRightWhenTheKeysOfItsPageLeave(t *testing.T) {
	req := coord.QueryRequest{ByKey: true, Limit: 1, CountUpTo: 1000}
	afterTheWalk(t, req, func(c *cluster.Cluster, page coord.QueryPage, left int) {
		expect(c, "keys and total", fmt.Sprint(page.Keys, page.Total), fmt.Sprintf("[d/%02d] %d", left, 100-left))
	})
}

func TestQuery_AggregateStaysRightWhenItsMinimumLeaves(t *testing.T) {
	req := coord.QueryRequest{Count: true, Sum: []string{"n"}, Min: []string{"n"}}
	afterTheWalk(t, req, func(c *cluster.Cluster, page coord.QueryPage, left int) {
		expect(c, "minimum", page.Groups[0].Min["n"], fmt.Sprint(left))
		expect(c, "sum", page.Groups[0].Sum["n"], fmt.Sprint((left+99)*(100-left)/2))
	})
}

func TestQuery_GroupsStayRightWhenTheFirstKeyOfARunMoves(t *testing.T) {
	onTwoNodes(func(c *cluster.Cluster, x, y lone) {
		for i := range 410 {
			c.Put(fmt.Sprintf("d/%03d", i), ranked(3+i/400))
		}
		time.Sleep(time.Second)

		// The key moves after its entry has come, and before its value is fetched.
		const moving = "d/400"
		moved := make(chan struct{})
		node := replicasOf(c, moving)[0]
		move := first(func() {
			node.Intercept(node.Store())
			c.Put(moving, ranked(3))
			close(moved)
		})
		node.Intercept(hooked{Replica: node.Store(), key: moving, read: func(serve func()) {
			go func() {
				move()
				<-moved
				serve()
			}()
		}})

		count := coord.QueryRequest{Tenant: cluster.Tenant, Count: true, GroupBy: []string{"rank"}}
		page, err := c.Query(count)
		c.Must(err)
		got := ""
		for _, g := range page.Groups {
			got += fmt.Sprint(g.Values, g.Count)
		}
		expect(c, "groups", got, "[2]2[3]401[4]9")
	}).merged().run(t)
}
