package metrics

import "github.com/pairdb/coordinator/coord"

// Engine adds the engine's counters to the metrics. Each scrape calls read, which must be quick and safe for concurrent use.
func (p *Page) Engine(read func() coord.Counters) {
	p.Counter("coordinator_hints_replayed_total", "Versions sent to storage nodes that had missed them.",
		func() uint64 { return read().HintsReplayed })
	p.Counter("coordinator_hints_given_up_total",
		"Hints dropped for lack of space. Anti-entropy repairs their ranges instead.",
		func() uint64 { return read().HintsGivenUp })
	p.Gauge("coordinator_hints_memory_bytes", "Size of all hints.",
		func() float64 { return float64(read().HintsInMemory) })
	p.Gauge("coordinator_watches", "Clients that watch keys.", func() float64 { return float64(read().Watches) })
	p.Counter("coordinator_watch_resyncs_total",
		"Watches that began again with all keys, because changes may have been missed.",
		func() uint64 { return read().WatchResyncs })
	p.Counter("coordinator_watch_expiries_total", "Expired keys that were sent to watching clients.", func() uint64 {
		return read().WatchExpiries
	})
	p.Counter("coordinator_metadata_restorations_total",
		"Times that the metadata store had gone back in time, and was restored from the storage nodes.",
		func() uint64 { return read().Catalog.Restorations })
	p.Gauge("coordinator_metadata_diverged",
		"1 while the metadata store contradicts the storage nodes or is fenced, so that changes are rejected.",
		func() float64 {
			catalog := read().Catalog
			return oneIf(catalog.Diverged != nil || catalog.Fenced != nil)
		})
	p.Gauge("coordinator_stamps_offered",
		"1 while the automatic idempotency keys of clients are short-lived.",
		func() float64 { return oneIf(read().StampsOffered) })
	p.Gauge("coordinator_unrecorded_keyspaces",
		"Keyspaces on storage nodes that have neither a tenant nor a recorded deletion.",
		func() float64 { return float64(len(read().Catalog.Unrecorded)) })
	p.Gauge("coordinator_last_backup_timestamp_seconds",
		"When the last verified backup of all tenants began, in Unix time; 0 if none is known.",
		func() float64 { return float64(read().LastBackup) })
	p.Gauge("coordinator_snapshot_pause_seconds",
		"How long this coordinator's last backup has made the storage nodes hold their commits.",
		func() float64 { return read().BackupPause.Seconds() })
	p.Counter("coordinator_snapshots_lost_total",
		"Exports that have failed because too few storage nodes still had the snapshot.",
		func() uint64 { return read().LostSnapshots })
	p.add(family{"coordinator_cache_entries", "gauge", "Entries in a cache.", func(w *writer) {
		w.sample("coordinator_cache_entries", `cache="tenant"`, float64(read().CachedTenants))
	}})
	p.add(family{"coordinator_cache_evictions_total", "counter", "Entries evicted from a full cache.", func(w *writer) {
		w.count("coordinator_cache_evictions_total", `cache="tenant"`, read().EvictedTenants)
	}})
	p.Counter("coordinator_hot_key_requests_total", "Conditional operations and transactions on contended keys.",
		func() uint64 { return read().HotKeyRequests })
	p.transactions(func() coord.TransactionStats { return read().Transactions })
}

func (p *Page) transactions(read func() coord.TransactionStats) {
	const total, written = "coordinator_transactions_total", "coordinator_transaction_written_bytes_total"
	p.add(family{total, "counter", "Transactions by outcome. Unchanged ones have succeeded without changing a key.",
		func(w *writer) {
			s := read()
			w.count(total, `outcome="committed"`, s.Committed)
			w.count(total, `outcome="unchanged"`, s.Unchanged)
			w.count(total, `outcome="not_applied"`, s.NotApplied)
			w.count(total, `outcome="in_doubt"`, s.InDoubt)
		}})
	p.Gauge("coordinator_transactions_queued",
		"Transactions that wait in this coordinator for their keys or for a group.",
		func() float64 { return float64(read().Queued) })
	p.Counter("coordinator_transaction_commits_total",
		"Commits. Transactions that have waited for each other share one.",
		func() uint64 { return read().Commits })
	p.Counter("coordinator_transaction_group_commits_total", "Commits that contain more than one transaction.",
		func() uint64 { return read().Grouped })
	p.Counter("coordinator_transaction_attempts_total",
		"Attempts of transactions. One begins again if it yields to an older one, or is aborted.",
		func() uint64 { return read().Attempts })
	p.Counter("coordinator_transaction_aborts_total",
		"Transactions that this coordinator has aborted, because their locks lasted a second or their commit was in doubt.",
		func() uint64 { return read().Aborts })
	p.Counter("coordinator_transaction_waits_total",
		"Reads, conditional operations and transactions that have waited for another transaction.",
		func() uint64 { return read().Waits })
	p.Counter("coordinator_transaction_scanned_names_total",
		"Names that transactions have scanned in ranges, deleted and expired keys included.",
		func() uint64 { return read().ScannedNames })
	p.add(family{written, "counter", "Size of the commits in records, and of the receipts for idempotency keys.",
		func(w *writer) {
			s := read()
			w.count(written, `kind="record"`, s.RecordBytes)
			w.count(written, `kind="receipt"`, s.ReceiptBytes)
		}})
}
