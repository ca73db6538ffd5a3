package pebble

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Stats returns the node's figures for metrics. After Close, all figures are zero.
func (n *Node) Stats() coord.NodeStats {
	n.db.closing.RLock()
	defer n.db.closing.RUnlock()
	if n.closed.Load() || n.db.files.inconsistent.Load() {
		return coord.NodeStats{}
	}
	m := n.db.Metrics()
	total := m.Total()
	s := coord.NodeStats{
		Keys: n.records.count.Load(), DiskUsedFraction: n.space.UsedFraction(),
		DiskFreeBytes: n.space.Free(), DiskFull: n.space.Check() != nil,

		Commits: uint64(n.committer.commits.Load()), CommitTime: time.Duration(n.committer.commitNanos.Load()),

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
	cached := n.records.cache.Stats()
	s.KeyCacheBytes, s.KeyCacheComplete, s.KeyCacheHits, s.KeyCacheMisses = cached.Bytes, cached.Complete, n.records.cache.hits.Load(), n.records.cache.misses.Load()
	s.DiskStalled = n.committer.stalled()
	s.DamagedTables, s.CheckedTables = n.scrubber.Stats()
	var bytes int64
	s.QueuedReads, bytes = n.calls.reads.length()
	s.QueuedWrites, s.QueuedBytes = n.calls.writes.length()
	s.QueuedBytes += bytes
	return s
}
