package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// A write that reached a node before its disk stalled is unsynced too. Its readers must wait without stopping virtual time.
func TestStallCoversQueuedWrites(t *testing.T) {
	stories := map[string]func(c *cluster.Cluster, n *cluster.Node, write func()){
		"behind a backup": func(c *cluster.Cluster, n *cluster.Node, write func()) {
			_, err := n.Store().HoldCommits(c.Context(), coord.HoldRequest{Snapshot: 1, Limit: time.Second, Epoch: c.Topology().Epoch})
			c.Must(err)
			write()
			n.StallDisk()
			time.Sleep(time.Second)
		},
		"behind an earlier stall": func(_ *cluster.Cluster, n *cluster.Node, write func()) {
			n.StallDisk()
			write()
			n.ResumeDisk()
			n.StallDisk()
		},
	}
	// Without a cache, the read of a long value goes to the database, which shows unsynced records.
	config := cluster.Config{Nodes: 1, ReplicationFactor: 1, KeyCacheBytes: 2 << 10}
	for name, story := range stories {
		t.Run(name, scenario{config, func(c *cluster.Cluster) {
			n, written := c.Node("n1"), make(chan struct{})
			value := strings.Repeat("v", 8<<10)
			c.Put("k", value)
			story(c, n, func() {
				go func() {
					defer close(written)
					_, _ = c.Engine().KV.Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte(value)})
				}()
				time.Sleep(200 * time.Millisecond)
			})
			_, _ = readKey(c, "k") // The read may fail or not, but it must return.
			n.ResumeDisk()
			<-written
			c.Until("the node is back", func() bool { return nodeState(c, n).Unavailable == nil })
			expect(c, "the key has its value", c.Get("k") == value, true)
		}}.run)
	}
}
