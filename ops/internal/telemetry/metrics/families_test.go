package metrics

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
)

func TestStorageNodeOnThePage(t *testing.T) {
	var p Page
	reads := 0
	p.Storage(func() coord.NodeStats {
		reads++
		return coord.NodeStats{
			Keys: 7, DiskUsedFraction: 0.5, DiskFreeBytes: 1000, DiskFull: true, QueuedReads: 1,
			QueuedWrites: 2,
			Commits:      8, CommitTime: 1500 * time.Millisecond, FileBytes: 9, LogBytesWritten: 10,
			TableBytesWritten: 13,
			Compactions:       15, CompactionDebtBytes: 16, ReadAmplification: 17, TableBytes: 6,
			MemTableBytes: 18, BlockCacheBytes: 19, BlockCacheHits: 11, BlockCacheMisses: 12,
		}
	})
	expect(t, scrape(t, &p), map[string]float64{
		"storage_keys": 7, "storage_disk_used_ratio": 0.5, "storage_disk_free_bytes": 1000, "storage_disk_full": 1,
		`storage_queued_calls{kind="read"}`: 1, `storage_queued_calls{kind="apply"}`: 2,
		"storage_commits_total": 8, "storage_commit_seconds_total": 1.5, "storage_file_bytes": 9,
		"storage_log_written_bytes_total":    10,
		"storage_tables_written_bytes_total": 13, "storage_compactions_total": 15,
		"storage_compaction_debt_bytes": 16, "storage_read_amplification": 17,
		"storage_tree_bytes":     6,
		"storage_memtable_bytes": 18, "storage_block_cache_bytes": 19,
		"storage_block_cache_hits_total": 11, "storage_block_cache_misses_total": 12,
	})
	if reads != 1 {
		t.Errorf("the node was read %d times for one page", reads)
	}
}

func TestHealthAndEngineOnThePage(t *testing.T) {
	var p Page
	p.Health("coordinator", func() bool { return true }, func() []health.Dependency {
		return []health.Dependency{
			{Name: "metadata", State: "up", LatencyMillis: 250}, {Name: "idempotency", State: "down"},
		}
	})
	p.Engine(func() coord.Counters {
		return coord.Counters{
			HintsReplayed: 1, HintsGivenUp: 2, HintsInMemory: 3, CachedTenants: 4, EvictedTenants: 5, Watches: 6,
			WatchResyncs: 7,
		}
	})
	expect(t, scrape(t, &p), map[string]float64{
		"coordinator_ready": 1,
		`coordinator_dependency_up{dependency="metadata"}`:              1,
		`coordinator_dependency_up{dependency="idempotency"}`:           0,
		`coordinator_dependency_latency_seconds{dependency="metadata"}`: 0.25,
		"coordinator_hints_replayed_total":                              1,
		"coordinator_hints_given_up_total":                              2,
		"coordinator_hints_memory_bytes":                                3,
		`coordinator_cache_entries{cache="tenant"}`:                     4,
		`coordinator_cache_evictions_total{cache="tenant"}`:             5,
		"coordinator_watches":                                           6,
		"coordinator_watch_resyncs_total":                               7,
	})
}

func TestPoolsAndMigrationsOnThePage(t *testing.T) {
	var p Page
	p.Pool("metadata", func() coord.PoolStats {
		return coord.PoolStats{Acquired: 1, Idle: 2, Max: 4, Waits: 5, Waited: 6 * time.Second}
	})
	p.Migrations(func() (m coord.MigrationState, running bool) {
		m.ID = "m1"
		m.Kind = coord.MigrationAdd
		m.Keys = 3
		m.Total = 10
		return m, true
	})
	expect(t, scrape(t, &p), map[string]float64{
		"coordinator_metadata_pool_acquired": 1, "coordinator_metadata_pool_idle": 2,
		"coordinator_metadata_pool_max":         4,
		"coordinator_metadata_pool_waits_total": 5, "coordinator_metadata_pool_waited_seconds": 6,
		`coordinator_migration_keys_moved{migration="m1",type="node_addition"}`: 3,
		`coordinator_migration_keys{migration="m1",type="node_addition"}`:       10,
		"coordinator_migrations_running":                                        1,
	})
}

func TestSnapshotAddsUp(t *testing.T) {
	s := New("", "")
	s.Request("ReadKeyValue", codes.OK, 2*time.Millisecond)
	s.Request("WriteKeyValue", codes.Unavailable, time.Minute)
	s.Request("DeleteKeyValue", codes.NotFound, 0)
	s.Request("CreateTenant", codes.Internal, 0) // no operation on a key
	e := s.Events()
	e.ReplicaCall("storage-1", coord.CallRead, time.Millisecond, nil)
	e.ReplicaCall("storage-1", coord.CallApply, time.Millisecond, errors.New("down"))
	got := s.Snapshot()
	sum := func(l Latencies) (n uint64) {
		for _, b := range l.Buckets {
			n += b
		}
		return n
	}
	if sum(got.Reads) != 1 || sum(got.Writes) != 2 || got.Failed != 1 ||
		len(got.BoundsSeconds)+1 != len(got.Reads.Buckets) {
		t.Errorf("got %+v", got)
	}
	if last := len(got.Writes.Buckets) - 1; got.Writes.Buckets[last] != 1 {
		t.Errorf("a minute is not in the last bucket: %v", got.Writes.Buckets)
	}
	if r := got.Replicas; len(r) != 1 || r[0].Node != "storage-1" || r[0].Errors != 1 || sum(r[0].Latencies) != 2 {
		t.Errorf("replicas %+v", r)
	}
}
