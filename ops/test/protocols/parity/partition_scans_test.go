package parity

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
)

// withOnePartition writes 42 keys with the prefix "{p}", and then cuts off all nodes but their replicas.
func withOnePartition(t *testing.T, rule ring.PartitionRule, test func(c *redisClient, keys []string)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{Nodes: 6, Latency: 100 * time.Microsecond, PartitionBy: rule}, 1)
		twins := []string{"{p}87cfed9f395c", "{p}701cee2164b2"}
		if c.Token(twins[0]) != c.Token(twins[1]) {
			t.Fatal("invalid test: the keys do not share a token")
		}
		for _, key := range twins {
			c.Put(key, "v")
		}
		keys := append(c.Fill("{p}", 40, "v"), twins...)
		slices.Sort(keys)

		placed, err := c.Engine().KV.Explain(c.Context(), cluster.Tenant, keys[0], coord.Quorum)
		must.Succeed(t, err)
		for _, n := range c.Nodes() {
			if !slices.ContainsFunc(placed.Replicas, func(r coord.ExplainedReplica) bool { return r.Node.ID == n.ID }) {
				n.SetReach(cluster.Rejected)
			}
		}
		test(connectRedis(newSite(t, c, c.Engine(), settings{}), "").(*redisClient), keys)
	})
}

// expectScanned checks that SCAN lists each of the sorted keys once, in the smallest pages.
func (c *redisClient) expectScanned(pattern string, want []string) {
	var got []string
	for cursor := "0"; ; {
		reply := c.do("SCAN", cursor, "MATCH", pattern, "COUNT", "1")
		page, ok := reply.([]any)
		if !ok {
			c.site.t.Fatalf("SCAN of %s: %v", pattern, reply)
		}
		for _, key := range page[1].([]any) {
			got = append(got, key.(string))
		}
		cursor = page[0].(string)
		if cursor == "0" {
			break
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		c.site.t.Errorf("SCAN of %s lists %v, want %v", pattern, got, want)
	}
}

func TestPatternsWithinATag(t *testing.T) {
	withOnePartition(t, ring.ByTag, func(c *redisClient, keys []string) {
		c.expectScanned("{p}*", keys)
		c.expect("KEYS {p}39* -> [{p}39]")
		if _, failed := c.do("KEYS", "{*}39").(error); !failed {
			c.site.t.Error("a pattern with a wildcard in its tag has not needed the other nodes")
		}

		c.site.Heal()
		for _, pattern := range []string{"*", "{*}*", "{?}*", "{[pq]}*", `{\p}*`} {
			c.expectScanned(pattern, keys)
		}
	})
}

func TestKeyspaceOfOnePartition(t *testing.T) {
	withOnePartition(t, ring.ByTenant, func(c *redisClient, keys []string) {
		c.expectScanned("*", keys)
		picked := map[string]bool{}
		for range 200 {
			picked[fmt.Sprint(c.do("RANDOMKEY"))] = true
		}
		if len(picked) < len(keys)/2 {
			c.site.t.Errorf("RANDOMKEY picks only %v", picked)
		}
		c.expect("DBSIZE -> 42", "FLUSHALL -> OK", "DBSIZE -> 0")
	})
}
