package pebble

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Stats returns the state of the node. After Close it is zero.
func (n *Node) Stats() coord.NodeStats {
	n.metrics.RLock()
	defer n.metrics.RUnlock()
	if n.closed.Load() || n.files.inconsistent.Load() {
		return coord.NodeStats{}
	}
	m := n.db.Metrics()
	total := m.Total()
	s := coord.NodeStats{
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
