//go:build soak

package topology

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Porcupine checks the histories of sampledKeys keys.
const workers, sampledKeys = 8, 32

// mixed reads and writes the keys of fill, each of which has one writer, and sometimes a sampled key.
func mixed(l *harness.Load, c *client.Client, keys int) harness.Step {
	return func(worker, n int) error {
		switch kind := rand.N(20); {
		case kind < 2:
			return l.Registers(c, sampledKeys)(worker, n)
		case kind < 11:
			return l.Write(c.Put, bulkKey(rand.N(keys/workers)*workers+worker), valueBytes)
		}
		return l.Read(c, bulkKey(rand.N(keys)))
	}
}

// Nodes are added, removed and killed under load, also the leading coordinator. Nothing
// is lost. With -topology.keys=100000, the logged figures are meaningful.
func TestTopologyUnderLoad(t *testing.T) {
	keys := *topologyKeys
	c := startWithSlowLeader(t, keys, harness.Shape{Coordinators: 2, Nodes: 3, Join: true, Embedded: true})
	leader := c.Coordinators[0]
	survivor := c.Coordinators[1]
	l := fill(c, keys, valueBytes)

	// The load uses the coordinators that run. Only requests in flight at the killed leader may fail.
	var dead atomic.Bool
	ofLeader := once(leader.Endpoint, client.Quorum)
	first := mixed(l, ofLeader, keys).Excusing(func(err error) bool {
		return dead.Load() && harness.ReasonOf(err) == ""
	})
	second := mixed(l, once(survivor.Endpoint, client.Quorum), keys)
	l.Run(workers, 2*time.Millisecond, func(worker, n int) error {
		if dead.Load() || rand.N(2) == 0 {
			return second(worker, n)
		}
		return first(worker, n)
	})
	rest := time.Second
	if keys >= whole {
		rest = 5 * time.Second
	}
	time.Sleep(rest)
	l.Lap(99)
	time.Sleep(rest)
	before := l.Lap(99)

	ids := []string{"storage-1", "storage-2", "storage-3"}
	placed := members(t, c.Nodes[1], ids)
	rf := 3
	api := leader.Dial()
	reader := once(survivor.Endpoint, client.All)
	sent := func() (n float64) {
		for _, m := range c.Coordinators {
			if m != leader || !dead.Load() {
				n += harness.Metric(t, m.Process, "coordinator_repairs_triggered_total")
				n += harness.Metric(t, m.Process, "coordinator_migration_keys_copied_total")
			}
		}
		return n
	}
	// change waits for a migration and logs how much it copied, and the latencies of clients.
	change := func(what, migration string, nextIDs []string, nextRF int, counts float64) {
		t.Helper()
		began := time.Now()
		m := harness.AwaitMigration(t, api, migration, "completed")
		took := time.Since(began)
		during := l.Lap(99)
		moved := sent() - counts // replicas, without those of a killed coordinator
		next := members(t, c.Nodes[1], nextIDs)
		theory := moving(placed, rf, next, nextRF, keys)
		t.Logf("%s: %v; %.0f replicas sent, %.0f in theory (%.2f), %.1f %% of all; p99 %v, before %v (%.1f times)",
			what, took.Round(time.Millisecond), moved, theory, moved/max(theory, 1), 100*theory/float64(keys*nextRF),
			during, before, float64(during)/float64(before))
		if m.GetProgress().GetPercentage() != 100 {
			t.Errorf("%s: %v", what, m)
		}
		if moved > 1.1*theory+float64(keys)/100 {
			t.Errorf("%s: %.0f replicas were sent, in theory %.0f", what, moved, theory)
		}
		ids = nextIDs
		placed = next
		rf = nextRF
		checkShares(t, api, placed, keys+sampledKeys, rf)
		l.Each(l.Keys()[:keys/max(1, keys/10_000)], func(key string) error { return l.Read(reader, key) })
	}
	add := func(id string) (*harness.Member, string) {
		t.Helper()
		s := c.Apart().AddNode(id).Start()
		out, errs, code := c.Command("node", "add", "-plan", id, s.GRPC)
		if code != 0 || !strings.Contains(out, "would be copied") {
			t.Errorf("plan: exit %d, %q, %q", code, out, errs)
		}
		host, port := harness.SplitAddress(t, s.GRPC)
		l.Lap(99)
		a, err := api.AddStorageNode(t.Context(), &pb.AddStorageNodeRequest{NodeId: id, Host: host, Port: port})
		if err != nil || a.GetMigrationId() == "" {
			t.Fatalf("add %s: %v, %v", id, a, err)
		}
		return s, a.GetMigrationId()
	}

	// The leading coordinator is killed during the copy.
	_, migration := add("storage-4")
	awaitCopying(t, api, migration)
	dead.Store(true)
	leader.Kill()
	api = survivor.Dial()
	killed := time.Now()
	sentBySurvivor := sent()
	harness.AwaitMigration(t, api, migration, "in_progress")
	awaitLead(t, survivor.Process)
	t.Logf("another coordinator leads %v after the leader was killed", time.Since(killed).Round(time.Millisecond))
	change("add storage-4", migration, append(slices.Clone(ids), "storage-4"), 3, sentBySurvivor)
	api = leader.Start().Dial()
	harness.Eventually(t, harness.StartTimeout, func() error { return l.Read(ofLeader, bulkKey(0)) })
	dead.Store(false)

	counts := sent()
	fifth, migration := add("storage-5")
	change("add storage-5", migration, append(slices.Clone(ids), "storage-5"), 3, counts)

	remove := func(what, id string, force bool) {
		t.Helper()
		counts := sent()
		l.Lap(99)
		r, err := api.RemoveStorageNode(t.Context(), &pb.RemoveStorageNodeRequest{NodeId: id, Force: force})
		if err != nil {
			t.Fatal(err)
		}
		without := slices.DeleteFunc(slices.Clone(ids), func(i string) bool { return i == id })
		change(what, r.GetMigrationId(), without, 3, counts)
	}
	remove("remove storage-1", "storage-1", false)
	c.Nodes[0].Kill()
	fifth.Kill()
	time.Sleep(rest)
	remove("give up storage-5", "storage-5", true)

	for _, next := range []int{2, 3} {
		what := fmt.Sprint("replication factor ", next)
		counts := sent()
		l.Lap(99)
		u, err := api.UpdateReplicationFactor(t.Context(), &pb.UpdateReplicationFactorRequest{
			TenantId: "default", NewReplicationFactor: int32(next),
		})
		if err != nil {
			t.Fatal(err)
		}
		change(what, u.GetMigrationId(), ids, next, counts)
		g, err := api.GetTenant(t.Context(), &pb.GetTenantRequest{TenantId: "default"})
		if err != nil || int(g.GetReplicationFactor()) != next {
			t.Errorf("tenant: %v, %v", g, err)
		}
	}
	harness.Eventually(t, time.Minute, func() error {
		if l.History.Short() {
			return fmt.Errorf("fewer than %d operations on sampled keys", harness.MinOperations)
		}
		return nil
	})
	l.Check(reader)
	if n := l.Excused.Load(); n > workers {
		t.Errorf("%d operations failed with the coordinator that was killed", n)
	}
	out, _, code := c.Command("keys", "-prefix", "bulk-")
	if n := strings.Count(out, "\n"); code != 0 || n != keys {
		t.Errorf("keys lists %d, want %d", n, keys)
	}
}
