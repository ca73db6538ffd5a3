package cluster_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// In each story, something waits for a commit that hangs. A wait on a mutex would stop virtual time, and this test.
func TestHarness_TimePassesWhileADiskIsStalled(t *testing.T) {
	wipe := func(c *cluster.Cluster, n *cluster.Node) {
		_, err := coord.Ask(c.Context(), n.Store(), coord.Header{}, coord.ClearRequest{Below: 1, UUID: "wiped"})
		c.Must(err)
	}
	// start runs a call in the background, and returns once the call waits.
	stories := map[string]func(c *cluster.Cluster, n *cluster.Node, start func(call func())){
		"a scan waits for a write": func(c *cluster.Cluster, n *cluster.Node, start func(func())) {
			key := coord.Position{Keyspace: cluster.Tenant, Key: "k"}
			version := coord.Version{Head: coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c1"}}}
			n.StallDisk()
			start(func() { callDirectly(c, n, coord.CallApply, key, version) })
			start(func() { expect(c, "keys after the write", len(n.Contents()), 1) })
		},
		"a scan waits for a wipe": func(c *cluster.Cluster, n *cluster.Node, start func(func())) {
			n.StallDisk()
			start(func() { wipe(c, n) })
			start(func() { expect(c, "keys after the wipe", len(n.Contents()), 0) })
		},
	}
	for name, story := range stories {
		t.Run(name, scenario{cluster.Config{Nodes: 1, ReplicationFactor: 1}, func(c *cluster.Cluster) {
			n := c.NewNode() // The node is no member, so only the story uses it.
			var calls sync.WaitGroup
			var returned atomic.Int64
			story(c, n, func(call func()) {
				calls.Go(func() {
					call()
					returned.Add(1)
				})
				time.Sleep(time.Millisecond)
			})

			time.Sleep(10 * time.Second)
			expect(c, "calls that returned during the stall", returned.Load(), 0)
			n.ResumeDisk()
			calls.Wait()
		}}.run)
	}
}
