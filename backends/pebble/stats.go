package pebble

import "time"

// NodeStats is the state of a storage node, for metrics. Counters start with the node.
type NodeStats struct {
	Keys             int64         // tombstones included
	DiskUsedFraction float64       // of the file system, 0 to 1
	DiskFreeBytes    uint64        // on the file system
	DiskFull         bool          // writes are rejected
	DiskStalled      time.Duration // as coord.NodeDescription.Stalled
	DamagedTables    int
	CheckedTables    uint64

	QueuedReads, QueuedWrites int   // waiting calls
	QueuedBytes               int64 // of both

	Commits    uint64        // each commits all writes that waited
	CommitTime time.Duration // total

	FileBytes           uint64 // size of all files
	LogBytesWritten     uint64
	TableBytesWritten   uint64 // by flushes and compactions
	Flushes             uint64
	Compactions         uint64
	CompactionDebtBytes uint64  // estimate of what has to be compacted
	ReadAmplification   int     // sorted runs that a read may have to search
	Tables              []int64 // by level
	TableBytes          int64

	MemTableBytes                    uint64
	BlockCacheBytes                  int64
	BlockCacheHits, BlockCacheMisses uint64

	KeyCacheBytes                int64
	KeyCacheHits, KeyCacheMisses uint64
	KeyCacheComplete             float64 // share of all possible keys whose heads are in memory, 0 to 1
}

// Stats returns the state of the node. After Close it is zero.
func (n *Node) Stats() NodeStats {
	n.metrics.RLock()
	defer n.metrics.RUnlock()
	if n.closed.Load() || n.files.inconsistent.Load() {
		return NodeStats{}
	}
	m := n.db.Metrics()
	total := m.Total()
	s := NodeStats{
		Keys: n.keys.Load(), DiskUsedFraction: n.space.usedFraction(),
		DiskFreeBytes: n.space.free.Load(), DiskFull: n.space.rejection() != nil,

		Commits: uint64(n.commits.count.Load()), CommitTime: time.Duration(n.commits.nanoseconds.Load()),

		FileBytes: m.DiskSpaceUsage(), LogBytesWritten: m.WAL.BytesWritten,
		TableBytesWritten: total.TableBytesFlushed + total.TableBytesCompacted,
		Flushes:           uint64(m.Flush.Count), Compactions: uint64(m.Compact.Count), CompactionDebtBytes: m.Compact.EstimatedDebt,
		ReadAmplification: m.ReadAmp(),

		MemTableBytes: m.MemTable.Size, BlockCacheBytes: m.BlockCache.Size,
		BlockCacheHits: uint64(m.BlockCache.Hits), BlockCacheMisses: uint64(m.BlockCache.Misses),
	}
	for _, level := range m.Levels {
		s.Tables = append(s.Tables, level.TablesCount)
		s.TableBytes += level.TablesSize
	}
	cached := n.cache.Stats()
	s.KeyCacheBytes, s.KeyCacheComplete, s.KeyCacheHits, s.KeyCacheMisses = cached.Bytes, cached.Complete, n.cache.hits.Load(), n.cache.misses.Load()
	s.DiskStalled = n.stalled()
	s.DamagedTables, s.CheckedTables = n.scrubber.Stats()
	var bytes int64
	s.QueuedReads, bytes = n.reads.length()
	s.QueuedWrites, s.QueuedBytes = n.writes.length()
	s.QueuedBytes += bytes
	return s
}
