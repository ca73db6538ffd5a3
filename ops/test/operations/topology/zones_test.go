//go:build soak

package topology

import (
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Three zones are 5 ms apart. One of them is cut off under load. No quorum operation
// fails, and the replicas agree afterwards.
func TestZoneIsCutOff(t *testing.T) {
	c := harness.NewCluster(t, harness.Shape{
		Coordinators: 1, Nodes: 6, Join: true, Embedded: true, Config: `zone = "a"` + harness.QuickMaintenance,
	})
	links := map[string][]*harness.Link{}
	for i, m := range c.Nodes {
		zone := string("abc"[i%3])
		l := m.AddLink()
		links[zone] = append(links[zone], l)
		m.Flags = append(m.Flags, "-zone", zone)
		if zone != "a" {
			l.Slow(5 * time.Millisecond / 2) // in each direction
		}
	}
	c.Start()
	client := c.Dial()
	resp, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
	must.Succeed(t, err)
	for _, n := range resp.GetNodes() {
		if n.GetZone() == "" || n.GetPlacedZone() != n.GetZone() {
			t.Fatalf("%v", n)
		}
	}

	median := func(operation func(i int) error) time.Duration {
		var took []time.Duration
		for i := range 50 {
			began := time.Now()
			must.Succeed(t, operation(i))
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		return took[len(took)/2]
	}
	t.Logf("median of a quorum write %v, of a quorum read %v",
		median(func(i int) error { return harness.Write(t, client, fmt.Sprint(i), "v", "quorum") }),
		median(func(i int) error { _, err := harness.Read(t, client, fmt.Sprint(i), "quorum"); return err }))

	load := harness.NewLoad(t)
	quorum := once(c.Endpoint, "quorum")
	load.Run(8, 0, load.OwnKeys(quorum))
	load.Await(125, 20*time.Second)
	for _, l := range links["b"] {
		l.Cut()
	}
	load.Await(125, 20*time.Second)
	for _, l := range links["b"] {
		l.Mend()
	}
	load.Await(125, 20*time.Second)
	load.Stop()

	// What was missed is delivered. Then a comparison of all replicas finds nothing to repair.
	c.AwaitCaughtUp(30 * time.Second)
	repair, err := client.RepairReplicas(t.Context(), &pb.RepairReplicasRequest{})
	must.Succeed(t, err)
	var last *pb.RepairReplicasResponse
	for m, err := repair.Recv(); err != io.EOF; m, err = repair.Recv() {
		must.Succeed(t, err)
		last = m
	}
	if !last.GetDone() || last.GetKeysRepaired() > 0 || last.GetCompared() == 0 {
		t.Errorf("comparison of the replicas: %v", last)
	}
	load.Check(quorum) // Reads repair, so they come last.
}

func TestZoneWithoutJoinIsReported(t *testing.T) {
	t.Parallel()
	node := harness.StartStorage(t, "storage-1", t.TempDir(), "-zone", "a")
	harness.Eventually(t, harness.StartTimeout, node.Logged("no effect without -join"))
}
