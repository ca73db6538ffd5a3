package console

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
)

// cluster returns the facts of a healthy cluster, with a change.
func cluster(nodes int, change func(*facts)) facts {
	f := facts{Ready: true, Running: true, Factors: []int{3}, Stores: map[string]string{"metadata": "Postgres", "idempotency": "Redis"},
		Dependencies: []health.Dependency{{Name: "metadata", State: "up"}, {Name: "idempotency", State: "up"}}}
	for i := range nodes {
		f.Status.Nodes = append(f.Status.Nodes, coord.NodeState{ClockKnown: true, StorageNode: coord.StorageNode{
			ID: fmt.Sprintf("storage-%d", i+1), Host: "h", Port: 1, VirtualNodes: 150, Status: coord.NodeActive}})
	}
	if change != nil {
		change(&f)
	}
	return f
}

func stop(nodes ...int) func(*facts) {
	return func(f *facts) {
		for _, i := range nodes {
			f.Status.Nodes[i-1].Unavailable = errors.New("connection refused")
			f.Status.Nodes[i-1].Backlog.Hints = 998
		}
	}
}

func storeDown(i int) func(*facts) {
	return func(f *facts) { f.Dependencies[i].State, f.Dependencies[i].Error = "down", "no route to host `h`" }
}

func moving(kind coord.MigrationKind, node string) func(*facts) {
	return func(f *facts) {
		f.Migration = &coord.MigrationState{Migration: coord.Migration{ID: "m", Kind: kind, Status: coord.MigrationInProgress, Node: node, Tenant: "shop", From: 3, To: 2}}
	}
}

func TestVerdict(t *testing.T) {
	for _, c := range []struct {
		name     string
		facts    facts
		severity severity
		says     []string // in the first finding
	}{
		{"healthy", cluster(3, nil), good, []string{"All is well.", "3 storage nodes are up", "All keys can be read and written"}},
		{"one of three down", cluster(3, stop(2)), warning,
			[]string{"1 of 3 storage nodes is down: storage-2.", "All keys can be read and written, except at level all.", "998 writes wait for it.", "Start it again"}},
		{"two of three down", cluster(3, stop(1, 3)), bad, []string{"2 of 3 storage nodes are down: storage-1, storage-3.", "No key can be read or written at quorum.", "1,996 writes wait for them."}},
		{"two of ten down", cluster(10, stop(1, 2)), bad, []string{"2 of 10", "% of the keys cannot be read or written at quorum"}},
		{"a zone down", cluster(6, func(f *facts) {
			for i := range f.Status.Nodes {
				f.Status.Nodes[i].PlacedZone = string("abc"[i%3])
			}
			stop(2, 5)(f)
		}), warning, []string{"2 of 6 storage nodes are down: storage-2, storage-5. Nothing is left in zone b. All keys can be read and written"}},
		{"a tenant without replicas", cluster(3, func(f *facts) { stop(2)(f); f.Factors = []int{3, 1} }), bad, []string{"% of the keys of tenants with 1 replica cannot"}},
		{"Postgres down", cluster(3, storeDown(0)), warning, []string{"Postgres (metadata store) does not respond.", "Keys of known tenants can be read and written", "no route to host 'h'"}},
		{"Redis down", cluster(3, storeDown(1)), bad, []string{"Redis (idempotency store) does not respond.", "Writes with an idempotency key are rejected. All other requests work."}},
		{"joining", cluster(3, moving(coord.MigrationAdd, "storage-4")), warning, []string{"Data is moving: storage-4 joins.", "All keys can be read and written."}},
		{"leaving", cluster(3, moving(coord.MigrationRemove, "storage-1")), warning, []string{"storage-1 leaves"}},
		{"resized", cluster(3, moving(coord.MigrationResize, "")), warning, []string{"tenant shop gets 2 replicas instead of 3"}},
		// The node whose disk is rebuilt responds, but has no vote.
		{"rebuilt and down", cluster(3, func(f *facts) { stop(1)(f); moving(coord.MigrationReplace, "storage-2")(f) }), bad, []string{"No key can be read or written"}},
		{"clock of the coordinator", cluster(3, func(f *facts) { f.Status.ClockCorrection = -2 * time.Hour }), warning,
			[]string{"The clock of this coordinator is 2h0m0s ahead of most storage nodes.", "Reads and writes work", "NTP"}},
		{"clock of a node", cluster(3, func(f *facts) { f.Status.Nodes[2].ClockOffset = -time.Hour }), warning, []string{"The clock of storage-3 is 1h0m0s behind the others.", "rejects new writes"}},
		{"older disk", cluster(3, func(f *facts) {
			f.Status.Nodes[0].Unavailable = fmt.Errorf("rejected: %w", &coord.OlderDiskError{Generation: 1, Known: 2})
		}), warning, []string{"The disk of storage-1 is an older copy", "All keys can be read", "coordinator node accept-older storage-1"}},
		{"full disk", cluster(3, func(f *facts) { f.Status.Nodes[0].DiskUsedFraction = 0.93 }), warning, []string{"The disk of storage-1 (93 %) is filling up."}},
		{"isolated", cluster(3, func(f *facts) { f.Ready, f.Reason = false, "isolated: no majority" }), bad, []string{"cut off", "not ready"}},
		{"draining", cluster(3, func(f *facts) { f.Ready, f.Reason = false, "draining: the process is shutting down" }), warning, []string{"shutting down", "rejects new ones"}},
		{"starting", facts{Reason: "starting: the ring is not loaded yet"}, warning, []string{"This coordinator is starting.", "Wait: the ring is not loaded yet"}},
		{"cannot start", facts{Reason: "starting: cannot open the metadata store yet", Dependencies: []health.Dependency{{Name: "metadata", State: "down", Error: "no route to host"}}},
			bad, []string{"cannot start, because the metadata store does not respond", "rejects all requests", "no route to host"}},
		{"insecure", cluster(3, func(f *facts) { f.Insecure = true }), warning, []string{"open to everybody", "read and change all data"}},
		{"empty", cluster(0, nil), warning, []string{"There are no storage nodes yet.", "coordinator storage"}},
		{"failures", cluster(3, func(f *facts) { f.Failed = 12 }), warning, []string{"12 requests failed in the last 10 seconds.", "listed under"}},
		{"failures with hidden reasons", cluster(3, func(f *facts) { f.Failed, f.HidesErrors = 12, true }), warning, []string{"The log has the reasons."}},
	} {
		t.Run(c.name, func(t *testing.T) {
			all := verdict(c.facts)
			text := all[0].What + " " + all[0].Means + " " + all[0].Do
			if all[0].Severity != c.severity {
				t.Errorf("severity %d, want %d: %s", all[0].Severity, c.severity, text)
			}
			for _, part := range c.says {
				if !strings.Contains(text, part) {
					t.Errorf("%q\nlacks %q", text, part)
				}
			}
		})
	}
}

// The worst comes first, and nothing is left out.
func TestVerdictOnSeveralFaults(t *testing.T) {
	all := verdict(cluster(3, func(f *facts) { stop(2)(f); storeDown(0)(f); storeDown(1)(f); f.Insecure = true }))
	if len(all) != 4 || !strings.HasPrefix(all[0].What, "Redis") || all[0].Severity != bad || all[3].Severity != warning {
		t.Errorf("got %+v", all)
	}
}
