//go:build soak

package topology

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Nodes are added, removed and killed under load, also the leading coordinator. Nothing
// is lost. With -topology.keys=100000, the logged figures are meaningful.
func TestTopologyUnderLoad(t *testing.T) {
	keys := *topologyKeys
	dir := t.TempDir()
	p := startWithSlowLeader(t, keys, func(id, listen, extra string) *harness.Process {
		return harness.StartConfiguredAt(t, id, dir, listen, extra)
	})
	f := startForeground(t, slices.Clone(p.Coordinators), keys)
	began := time.Now()
	f.fill()
	t.Logf("%d keys written in %v", keys, time.Since(began).Round(time.Millisecond))

	f.run()
	rest := time.Second
	if keys >= whole {
		rest = 5 * time.Second
	}
	f.now("warm up")
	time.Sleep(rest)
	f.now("before")
	time.Sleep(rest)

	ids, rf := []string{"storage-1", "storage-2", "storage-3"}, 3
	client := func() pb.CoordinatorServiceClient { return f.clients[f.living(0)] }
	sent := func() (n float64) {
		for i, c := range f.coordinators {
			if !f.killed[i].Load() {
				n += harness.Metric(t, c, "coordinator_repairs_triggered_total") + harness.Metric(t, c, "coordinator_migration_keys_copied_total")
			}
		}
		return n
	}
	// change waits for a migration and logs how much it copied, and the latencies of clients.
	change := func(what, migration string, nextIDs []string, nextRF int, counts float64) {
		t.Helper()
		began := time.Now()
		m := harness.AwaitMigration(t, client(), migration, "completed")
		took := time.Since(began)
		f.now("between")
		moved := sent() - counts // replicas, without those of a killed coordinator
		theory := moving(members(t, ids), rf, members(t, nextIDs), nextRF, keys)
		before, _ := f.percentile("before", 99)
		during, n := f.percentile(what, 99)
		t.Logf("%s: %v; %.0f replicas sent, %.0f in theory (%.2f), %.1f %% of all; p99 %v, before %v (%.1f times, %d operations)",
			what, took.Round(time.Millisecond), moved, theory, moved/max(theory, 1), 100*theory/float64(keys*nextRF),
			during, before, float64(during)/float64(before), n)
		if m.GetProgress().GetPercentage() != 100 {
			t.Errorf("%s: %v", what, m)
		}
		if moved > 1.1*theory+float64(keys)/100 {
			t.Errorf("%s: %.0f replicas were sent, in theory %.0f", what, moved, theory)
		}
		ids, rf = nextIDs, nextRF
		checkShares(t, client(), ids, keys+sampledKeys, rf)
		f.readAll(max(1, keys/10_000))
	}
	add := func(id string) (*harness.Process, string) {
		t.Helper()
		s := harness.StartStorage(t, id, t.TempDir(), "-sync=false")
		out, errs, code := p.Coordinators[0].Command("node", "add", "-plan", id, s.GRPC)
		if code != 0 || !strings.Contains(out, "would be copied") {
			t.Errorf("plan: exit %d, %q, %q", code, out, errs)
		}
		host, port := harness.SplitAddress(t, s.GRPC)
		f.now("add " + id)
		a, err := client().AddStorageNode(t.Context(), &pb.AddStorageNodeRequest{NodeId: id, Host: host, Port: port})
		if err != nil || a.GetMigrationId() == "" {
			t.Fatalf("add %s: %v, %v", id, a, err)
		}
		return s, a.GetMigrationId()
	}

	// The leading coordinator is killed during the copy.
	_, migration := add("storage-4")
	awaitCopying(t, client(), migration)
	f.kill(0)
	killed, sentBySurvivor := time.Now(), sent()
	harness.AwaitMigration(t, client(), migration, "in_progress")
	awaitLead(t, p.Coordinators[1])
	t.Logf("another coordinator leads %v after the leader was killed", time.Since(killed).Round(time.Millisecond))
	change("add storage-4", migration, append(slices.Clone(ids), "storage-4"), 3, sentBySurvivor)
	p.Restart[0]()
	f.back(0, p.Coordinators[0])

	counts := sent()
	fifth, migration := add("storage-5")
	change("add storage-5", migration, append(slices.Clone(ids), "storage-5"), 3, counts)

	remove := func(what, id string, force bool) {
		t.Helper()
		counts := sent()
		f.now(what)
		r, err := client().RemoveStorageNode(t.Context(), &pb.RemoveStorageNodeRequest{NodeId: id, Force: force})
		if err != nil {
			t.Fatal(err)
		}
		without := slices.DeleteFunc(slices.Clone(ids), func(i string) bool { return i == id })
		change(what, r.GetMigrationId(), without, 3, counts)
	}
	remove("remove storage-1", "storage-1", false)
	p.Storage[0].Kill()
	f.now("storage-5 dies")
	fifth.Kill()
	time.Sleep(rest)
	remove("give up storage-5", "storage-5", true)

	for _, next := range []int{2, 3} {
		what := fmt.Sprint("replication factor ", next)
		counts := sent()
		f.now(what)
		u, err := client().UpdateReplicationFactor(t.Context(), &pb.UpdateReplicationFactorRequest{TenantId: "default", NewReplicationFactor: int32(next)})
		if err != nil {
			t.Fatal(err)
		}
		change(what, u.GetMigrationId(), ids, next, counts)
		if g, err := client().GetTenant(t.Context(), &pb.GetTenantRequest{TenantId: "default"}); err != nil || int(g.GetReplicationFactor()) != next {
			t.Errorf("tenant: %v, %v", g, err)
		}
	}
	harness.Eventually(t, time.Minute, func() error {
		if f.sampled.Short() {
			return fmt.Errorf("fewer than %d operations on sampled keys", harness.MinOperations)
		}
		return nil
	})
	f.end()
	f.readAll(1)
	total := 0
	for _, took := range f.took {
		total += len(took)
	}
	t.Logf("%d operations in the meantime, %d failed; %d more were in flight in the coordinator that was killed", total, f.failed, f.inHand)
	if f.inHand > foregroundWorkers {
		t.Errorf("%d operations failed with the coordinator that was killed", f.inHand)
	}
	f.sampled.Check(t)
	out, _, code := f.coordinators[0].Command("keys", "-prefix", "bulk-")
	if n := strings.Count(out, "\n"); code != 0 || n != keys {
		t.Errorf("keys lists %d, want %d", n, keys)
	}
}
