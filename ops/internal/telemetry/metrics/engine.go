package metrics

import "github.com/pairdb/coordinator/coord"

// Engine adds the engine's counters to the metrics.
// Each scrape calls read, which must be quick and safe for concurrent use.
func (p *Page) Engine(read func() coord.Counters) {
	p.Collect(func(w *Writer) { w.engine(read()) })
}

func (w *Writer) engine(s coord.Counters) {
	w.Counter("coordinator_hints_replayed_total", "Versions sent to storage nodes that had missed them.",
		s.HintsReplayed)
	w.Counter("coordinator_hints_given_up_total",
		"Hints dropped for their age, or for lack of space. Anti-entropy repairs their ranges instead.", s.HintsGivenUp)
	w.Gauge("coordinator_hints_memory_bytes", "Size of all hints.", float64(s.HintsInMemory))
	w.Gauge("coordinator_watches",
		"Open watches. A watch over many tenants counts once for each tenant, and each error of such a tenant as a "+
			"failed request of WatchTenants.", float64(s.Watches))
	w.Counter("coordinator_watch_resyncs_total",
		"Watches that began again with all keys, because changes may have been missed.", s.WatchResyncs)
	w.Counter("coordinator_query_visited_entries_total",
		"Entries of indexes, and names in scans, that queries have visited.", s.QueryVisits)
	w.Counter("coordinator_query_reads_total",
		"Keys that queries have read at quorum, because they were large, locked, crowded or changing.", s.QueryReads)
	w.Counter("coordinator_query_advice_total",
		"Pages and counts with advice, because they were wasteful, or have met an array that lacks its [].",
		s.QueryAdvice)
	w.Counter("coordinator_page_claims_total",
		"Pages, counts and batch reads that have held back writers, because their keys never rested.", s.PageClaims)
	w.Counter("coordinator_metadata_restorations_total",
		"Times that the metadata store had gone back in time, and was restored from the storage nodes.",
		s.Catalog.Restorations)
	w.Gauge("coordinator_metadata_diverged",
		"1 while tenants and nodes cannot be changed, because the metadata store contradicts the storage nodes, or is "+
			"not this cluster's.", oneIf(s.Catalog.Diverged != nil || s.Catalog.Fenced != nil))
	w.Gauge("coordinator_stamps_offered",
		"1 while the records of the clients' automatic idempotency keys are removed early, which saves space.",
		oneIf(s.StampsOffered))
	w.Gauge("coordinator_unrecorded_keyspaces",
		"Tenants whose keys are on storage nodes, although neither they nor their deletion is recorded.",
		float64(len(s.Catalog.Unrecorded)))
	w.Gauge("coordinator_last_backup_timestamp_seconds",
		"When the last verified backup of all tenants began, in Unix time; 0 if none is known.", float64(s.LastBackup))
	w.Gauge("coordinator_backup_interval_seconds",
		"The -every of the job that last backed up all tenants, or 0. Once that job is overdue by a day, a backup "+
			"without -every resets it.", s.BackupInterval.Seconds())
	w.Gauge("coordinator_erased_before_timestamp_seconds",
		"Values that were deleted, overwritten or expired before this Unix time are in no node's files; 0 if unknown.",
		float64(s.ErasedBefore))
	w.Gauge("coordinator_erasure_deadline_seconds", "How long a dead value may stay in the files of a storage node.",
		s.ErasureDeadline.Seconds())
	w.Gauge("coordinator_snapshot_pause_seconds",
		"How long this coordinator's last backup has made the storage nodes hold their commits.",
		s.BackupPause.Seconds())
	w.Counter("coordinator_snapshots_lost_total",
		"Exports that have failed because too few storage nodes still had the snapshot.", s.LostSnapshots)
	w.Gauge("coordinator_cache_entries",
		"Tenants whose settings are in the cache.", float64(s.CachedTenants), tenantCache)
	w.Counter("coordinator_cache_evictions_total",
		"Tenants evicted from the full cache.", s.EvictedTenants, tenantCache)
	w.Counter("coordinator_hot_key_requests_total", "Conditional operations and transactions on contended keys.",
		s.HotKeyRequests)
	w.transactions(s.Transactions)
}

func (w *Writer) transactions(s coord.TransactionStats) {
	total := w.family("coordinator_transactions_total", "counter",
		"Transactions by outcome. Unchanged ones have succeeded without changing a key.")
	total.sample("", s.Committed, `outcome="committed"`)
	total.sample("", s.Unchanged, `outcome="unchanged"`)
	total.sample("", s.NotApplied, `outcome="not_applied"`)
	total.sample("", s.InDoubt, `outcome="in_doubt"`)

	paths := w.family("coordinator_transaction_paths_total", "counter",
		"Successful transactions that may write: those in one round, and those with locks by their reason.")
	for path, count := range s.Paths {
		paths.sample("", count, `path="`+coord.CommitPath(path).String()+`"`)
	}
	recoveries := w.family("coordinator_transaction_recoveries_total", "counter",
		"Recoveries of transactions that were interrupted in their one round. A failed one is tried again.")
	recoveries.sample("", s.Recoveries, `result="succeeded"`)
	recoveries.sample("", s.FailedRecoveries, `result="failed"`)

	w.Gauge("coordinator_transactions_queued",
		"Transactions that wait in this coordinator for their keys or for a batch.", float64(s.Queued))
	w.Counter("coordinator_transaction_commits_total",
		"Commits. Transactions that have waited for each other share one.", s.Commits)
	w.Counter("coordinator_transaction_group_commits_total", "Commits that contain more than one transaction.",
		s.Batched)
	w.Counter("coordinator_transaction_attempts_total",
		"Attempts of transactions. One begins again if it yields to an older one, or is aborted.", s.Attempts)
	w.Counter("coordinator_transaction_aborts_total",
		"Transactions that this coordinator has aborted, because their locks lasted a second or their commit was "+
			"in doubt.",
		s.Aborts)
	w.Counter("coordinator_transaction_waits_total",
		"Reads, conditional operations and transactions that have waited for another transaction.", s.Waits)
	w.Counter("coordinator_transaction_scanned_names_total",
		"Names that transactions have scanned in ranges, deleted and expired keys included.", s.ScannedNames)
	written := w.family("coordinator_transaction_written_bytes_total", "counter",
		"Bytes that transactions write besides the data: the record of a commit, and the receipt for retries.")
	written.sample("", s.RecordBytes, `kind="record"`)
	written.sample("", s.ReceiptBytes, `kind="receipt"`)
}
