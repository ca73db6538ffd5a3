//go:build soak

package topology

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Three zones are 5 ms apart. One of them is cut off under load. No quorum operation
// fails, and the replicas agree afterwards.
func TestZoneIsCutOff(t *testing.T) {
	c := harness.StartConfigured(t, "coordinator-1", t.TempDir(), "zone = \"a\"\n"+harness.QuickMaintenance)
	client := c.Dial()
	links := map[string][]*harness.Link{}
	for i := range 6 {
		zone, l := string("abc"[i%3]), harness.StartLink(t)
		links[zone] = append(links[zone], l)
		node := harness.StartStorage(t, fmt.Sprintf("storage-%d", i+1), t.TempDir(), "-sync=false", "-join", c.GRPC, "-zone", zone, "-advertise", l.Address)
		l.LeadTo(node.GRPC)
		if zone != "a" {
			l.Slow(5 * time.Millisecond / 2) // in each direction
		}
	}
	harness.Eventually(t, harness.StartTimeout, func() error {
		resp, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		if err == nil && len(resp.GetNodes()) != 6 {
			err = fmt.Errorf("%d nodes have joined", len(resp.GetNodes()))
		}
		for _, n := range resp.GetNodes() {
			if n.GetZone() == "" || n.GetPlacedZone() != n.GetZone() {
				t.Fatalf("%v", n)
			}
		}
		return err
	})
	if _, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "default"}); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "warm", "up", "all") })

	median := func(operation func(i int) error) time.Duration {
		var took []time.Duration
		for i := range 50 {
			began := time.Now()
			must(t, operation(i))
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		return took[len(took)/2]
	}
	t.Logf("median of a quorum write %v, of a quorum read %v",
		median(func(i int) error { return harness.Write(t, client, fmt.Sprint(i), "v", "quorum") }),
		median(func(i int) error { _, err := harness.Read(t, client, fmt.Sprint(i), "quorum"); return err }))

	ctx, stop := context.WithCancel(t.Context())
	var done atomic.Int64
	var workers sync.WaitGroup
	for w := range 8 {
		workers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key, value := fmt.Sprintf("%d-%d", w, i%100), fmt.Sprint(i)
				if err := harness.Write(t, client, key, value, "quorum"); err != nil {
					t.Errorf("write %s: %v", key, err)
				}
				if got, err := harness.Read(t, client, key, "quorum"); err != nil || got != value {
					t.Errorf("read %s: %q, %v, want %q", key, got, err, value)
				}
				done.Add(2)
			}
		})
	}
	goesOn := func(what string) {
		t.Helper()
		before := done.Load()
		harness.Eventually(t, 20*time.Second, func() error {
			if n := done.Load() - before; n < 1000 {
				return fmt.Errorf("%d operations %s", n, what)
			}
			return nil
		})
	}
	goesOn("with all zones")
	for _, l := range links["b"] {
		l.Cut()
	}
	goesOn("without a zone")
	for _, l := range links["b"] {
		l.Mend()
	}
	goesOn("since the zone is back")
	stop()
	workers.Wait()

	// What was missed is delivered. Then a comparison of all replicas finds nothing to repair.
	harness.Eventually(t, 30*time.Second, func() error {
		s, err := client.GetStatus(t.Context(), &pb.GetStatusRequest{})
		for _, n := range s.GetNodes() {
			if !n.GetReachable() || n.GetHints() > 0 || n.GetDirtyRanges() > 0 {
				err = fmt.Errorf("%v", n)
			}
		}
		return err
	})
	repair, err := client.RepairReplicas(t.Context(), &pb.RepairReplicasRequest{})
	must(t, err)
	var last *pb.RepairReplicasResponse
	for m, err := repair.Recv(); err != io.EOF; m, err = repair.Recv() {
		must(t, err)
		last = m
	}
	if !last.GetDone() || last.GetKeysRepaired() > 0 || last.GetCompared() == 0 {
		t.Errorf("comparison of the replicas: %v", last)
	}
}

func TestZoneWithoutJoinIsReported(t *testing.T) {
	t.Parallel()
	node := harness.StartStorage(t, "storage-1", t.TempDir(), "-zone", "a")
	harness.Eventually(t, harness.StartTimeout, func() error {
		if log := node.Output(); !strings.Contains(log, "no effect without -join") {
			return fmt.Errorf("no warning in the log:\n%s", log)
		}
		return nil
	})
}
