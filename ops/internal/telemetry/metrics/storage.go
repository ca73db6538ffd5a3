package metrics

import (
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Node adds the ID and the start time of a storage node. If another node later uses the same address,
// the later start time identifies the current node.
func (p *Page) Node(id string) {
	started := float64(time.Now().Unix())
	p.add(family{"storage_node_start_time_seconds", "gauge",
		"Start of the process in Unix seconds. The label is the node's ID.", func(w *writer) {
			w.sample("storage_node_start_time_seconds", label("node", id), started)
		}})
}

// Storage adds a storage node's metrics. Each scrape calls read once, from any goroutine, so read must be quick.
func (p *Page) Storage(read func() coord.NodeStats) {
	each := func(name, kind, help string, write func(w *writer, name string, s coord.NodeStats)) {
		p.add(family{name, kind, help, func(w *writer) { write(w, name, w.store(read)) }})
	}
	gauge := func(name, help string, of func(coord.NodeStats) float64) {
		each(name, "gauge", help, func(w *writer, name string, s coord.NodeStats) { w.sample(name, "", of(s)) })
	}
	counter := func(name, help string, of func(coord.NodeStats) uint64) {
		each(name, "counter", help, func(w *writer, name string, s coord.NodeStats) { w.count(name, "", of(s)) })
	}
	gauge(
		"storage_keys",
		"Keys, including tombstones, expired values, leases, and the records and receipts of transactions.",
		func(s coord.NodeStats) float64 {
			return float64(s.Keys)
		})
	gauge("storage_disk_used_ratio", "Used part of the file system, 0 to 1.", func(s coord.NodeStats) float64 {
		return s.DiskUsedFraction
	})
	gauge("storage_disk_free_bytes", "Free space of the file system.", func(s coord.NodeStats) float64 {
		return float64(s.DiskFreeBytes)
	})
	gauge("storage_disk_full", "1 while new data is rejected because the disk is full, else 0.",
		func(s coord.NodeStats) float64 { return oneIf(s.DiskFull) })
	gauge("storage_disk_stalled_seconds", "How long a commit has been waiting for a frozen disk, or 0.",
		func(s coord.NodeStats) float64 { return s.DiskStalled.Seconds() })
	gauge("storage_damaged_tables", "Tables that cannot be read completely.", func(s coord.NodeStats) float64 {
		return float64(s.DamagedTables)
	})
	counter("storage_checked_tables_total", "Tables that were read and checked in the background.",
		func(s coord.NodeStats) uint64 { return s.CheckedTables })
	each("storage_queued_calls", "gauge",
		"Waiting calls, by kind. The kind apply includes prepares, drops and the node's own tasks.",
		func(w *writer, name string, s coord.NodeStats) {
			w.sample(name, label("kind", "apply"), float64(s.QueuedWrites))
			w.sample(name, label("kind", "read"), float64(s.QueuedReads))
		})
	gauge("storage_queued_bytes", "Size of the waiting calls.", func(s coord.NodeStats) float64 {
		return float64(s.QueuedBytes)
	})
	counter("storage_commits_total",
		"Group commits of keys and promises. Commits of the node's own state do not count.",
		func(s coord.NodeStats) uint64 { return s.Commits })
	each("storage_commit_seconds_total", "counter", "Time that group commits took.",
		func(w *writer, name string, s coord.NodeStats) { w.sample(name, "", s.CommitTime.Seconds()) })
	gauge("storage_file_bytes",
		"Size of the tables, closed logs and manifest, including obsolete files. The ballast file and the growth of the current log do not count.",
		func(s coord.NodeStats) float64 {
			return float64(s.FileBytes)
		})
	counter("storage_log_written_bytes_total", "Bytes written to the log.", func(s coord.NodeStats) uint64 {
		return s.LogBytesWritten
	})
	counter("storage_tables_written_bytes_total", "Bytes written by flushes and compactions.",
		func(s coord.NodeStats) uint64 { return s.TableBytesWritten })
	counter("storage_flushes_total", "Flushes. Each flush writes one or more memtables to disk.",
		func(s coord.NodeStats) uint64 { return s.Flushes })
	counter("storage_compactions_total", "Compactions.", func(s coord.NodeStats) uint64 { return s.Compactions })
	gauge("storage_compaction_debt_bytes", "Estimate of the bytes that compactions have to process.",
		func(s coord.NodeStats) float64 { return float64(s.CompactionDebtBytes) })
	gauge("storage_read_amplification",
		"Sorted runs that a read may have to search. It grows while compaction falls behind.",
		func(s coord.NodeStats) float64 { return float64(s.ReadAmplification) })
	each("storage_tables", "gauge", "Tables, by level.", func(w *writer, name string, s coord.NodeStats) {
		for level, n := range s.Tables {
			w.sample(name, label("level", strconv.Itoa(level)), float64(n))
		}
	})
	gauge("storage_tree_bytes", "Size of the tables in use.", func(s coord.NodeStats) float64 {
		return float64(s.TableBytes)
	})
	gauge("storage_name_index_complete", "1 once the node can list keys in the order of their names, else 0.",
		func(s coord.NodeStats) float64 { return oneIf(s.IndexedByName) })
	gauge("storage_snapshots_open", "Snapshots that backups are reading.", func(s coord.NodeStats) float64 {
		return float64(s.Snapshots.Open)
	})
	counter("storage_snapshots_total", "Snapshots taken for backups.", func(s coord.NodeStats) uint64 {
		return s.Snapshots.Taken
	})
	each("storage_snapshot_pause_seconds_total", "counter",
		"Time for which writes have waited while snapshots were taken.",
		func(w *writer, name string, s coord.NodeStats) { w.sample(name, "", s.Snapshots.Paused.Seconds()) })
	counter("storage_snapshots_lost_total", "Snapshots that the node has ended before their backup did.",
		func(s coord.NodeStats) uint64 { return s.Snapshots.Lost })
	gauge("storage_key_cache_bytes", "Memory of cached heads and short values.", func(s coord.NodeStats) float64 {
		return float64(s.KeyCache.Bytes)
	})
	gauge("storage_key_cache_complete_ratio",
		"Part of the key cache that has all its heads, 0 to 1. Below 1, writes read from tables.",
		func(s coord.NodeStats) float64 { return s.KeyCache.Complete })
	counter("storage_key_cache_hits_total", "Lookups of keys that the key cache answered.",
		func(s coord.NodeStats) uint64 { return s.KeyCache.Hits })
	counter("storage_key_cache_misses_total", "Lookups of keys that went to the memtables and tables.",
		func(s coord.NodeStats) uint64 { return s.KeyCache.Misses })
	gauge("storage_memtable_bytes", "Memory of the memtables that are not flushed yet.",
		func(s coord.NodeStats) float64 { return float64(s.MemTableBytes) })
	gauge("storage_block_cache_bytes", "Memory of cached blocks.", func(s coord.NodeStats) float64 {
		return float64(s.BlockCacheBytes)
	})
	counter("storage_block_cache_hits_total", "Blocks found in memory.", func(s coord.NodeStats) uint64 {
		return s.BlockCacheHits
	})
	counter("storage_block_cache_misses_total", "Blocks read from disk.", func(s coord.NodeStats) uint64 {
		return s.BlockCacheMisses
	})
}

// store reads the node's statistics once per scrape.
func (w *writer) store(read func() coord.NodeStats) coord.NodeStats {
	if w.stored == nil {
		s := read()
		w.stored = &s
	}
	return *w.stored
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
