package cluster

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestHarness_LinkConformsToReplica(t *testing.T) {
	connect := func(t *testing.T, n *Node) coord.Replica {
		must.Succeed(t, n.running.Swap(nil).store.Close()) // The suite reopens after a shutdown, and not a crash.
		n.Start()
		l := newLink(newProcess(), newRoute(n.cluster, "c1", n.ID), n, coord.StorageNode{})
		t.Cleanup(l.close)
		return l
	}
	open := func(t *testing.T, maxCalls int) coord.Replica {
		// The suite counts epochs from 1.
		supports := coord.ClusterVersions{Oldest: 1, Newest: coord.NewestClusterVersion}
		c := newCluster(t.Context(), Config{Latency: time.Microsecond, Supports: supports}, t.FailNow)
		t.Cleanup(c.close)
		n := c.NewNode()
		n.maxCalls = maxCalls
		return connect(t, n)
	}
	conformance.Replica(t, conformance.ReplicaSuite{
		Around:     InVirtualTime,
		Open:       func(t *testing.T) coord.Replica { return open(t, 0) },
		OpenNarrow: func(t *testing.T) coord.Replica { return open(t, 4) },
		Reopen:     func(t *testing.T, r coord.Replica) coord.Replica { return connect(t, r.(*link).node) },
	})
}
