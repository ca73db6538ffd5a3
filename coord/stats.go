package coord

import "time"

// NodeStats is the state of a storage node's store, for metrics. Counters begin at 0 when the node starts.
type NodeStats struct {
	Keys             int64   // Keys includes tombstones.
	DiskUsedFraction float64 // DiskUsedFraction is the used part of the file system, from 0 to 1.
	DiskFreeBytes    uint64
	DiskFull         bool          // DiskFull is set while the node rejects writes for lack of space.
	DiskStalled      time.Duration // DiskStalled is how long a commit has waited for a hanging disk, or 0.
	SlowCommit       time.Duration // SlowCommit is Heartbeat.SlowCommit.
	DamagedTables    int
	CheckedTables    uint64

	QueuedReads, QueuedWrites int
	QueuedBytes               int64 // QueuedBytes is the size of the waiting reads and writes together.
	QueuedScans               int

	OpenPromises int // OpenPromises counts the multi-key promises.
	Gaps         GapStats

	Commits    uint64        // Commits counts group commits, each of which contains all waiting writes.
	CommitTime time.Duration // CommitTime is the total duration of all commits.
	// WriteStalls counts how often commits had to wait, because flushes or compactions had fallen behind.
	WriteStalls uint64

	Snapshots SnapshotStats

	FileBytes           uint64 // FileBytes is the size of all files of the store.
	LogBytesWritten     uint64
	TableBytesWritten   uint64 // TableBytesWritten is the output of flushes and compactions.
	Flushes             uint64
	Compactions         uint64
	CompactionDebtBytes uint64  // CompactionDebtBytes estimates how much data still has to be compacted.
	ReadAmplification   int     // ReadAmplification is the number of sorted runs that a read may have to search.
	Tables              []int64 // Tables is the number of tables in each level of the LSM tree.
	TableBytes          int64

	MemTableBytes                    uint64
	BlockCacheBytes                  int64
	BlockCacheHits, BlockCacheMisses uint64

	KeyCache      KeyCacheStats
	IndexedByName bool // IndexedByName is set once the node can list keys by name.

	Jobs JobProgress
}

// JobProgress has, by the name of a background job, the part of its current pass that is done, from 0 to 1.
// A job whose last pass is finished has 1.
type JobProgress map[string]float64

// KeyCacheStats describes a storage node's cache of versions and short values.
type KeyCacheStats struct {
	Bytes        int64
	Hits, Misses uint64
	// Complete is the share of the key space, from 0 to 1, in which the cache has the metadata of every key.
	Complete float64
}

// PoolStats describes the use of a pool of database connections. Counters begin at 0 when the pool opens.
type PoolStats struct {
	Acquired, Idle, Max int
	Waits               int64 // Waits counts the calls that found no idle connection.
	Waited              time.Duration
	Cancelled           int64 // Cancelled counts the calls that ended while waiting for a connection.
}
