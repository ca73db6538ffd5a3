package pebble

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scrub"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ring"
)

// Probe returns why the disk does not work, or nil, without waiting for the disk. Even an idle node notices
// a frozen disk, because the node periodically writes its total running time.
func (n *Node) Probe() error {
	if err := n.Unavailable(); err != nil {
		return err
	}
	if took := n.committer.stalled(); took > 0 {
		return coord.StalledError(took)
	}
	if damaged, _ := n.scrubber.Stats(); damaged > 0 {
		return fmt.Errorf("%w: %d tables are damaged; coordinator status shows whether they can be rebuilt",
			coord.ErrCorrupt, damaged)
	}
	return nil
}

// scrub checks Pebble's SSTables until the node is closed. Damage to anything but users' data is repaired at once.
func (n *Node) scrub() {
	ctx := n.background
	// Each table falls due at its own time in the period, and a tick checks those that are due since the last check.
	period := n.opts.ScrubPeriod
	every := min(period/16, time.Minute)
	tick := time.NewTicker(every)
	defer tick.Stop()

	lastCheck := n.opts.Wall()
	if stored := n.scrubbed.Load(); stored != 0 {
		lastCheck = time.Unix(stored, 0) // Tables have also fallen due while the node was down.
	}
	for {
		// The repair comes first, because a restart may have interrupted one. A node that has stopped needs no warning.
		if err := n.repairLocally(ctx); err != nil && n.Unavailable() == nil {
			n.warn(fmt.Errorf("repair damaged tables: %w", err))
			// The pause prevents a busy loop, because the failure may have triggered another check.
			backoff.Sleep(ctx, warnEvery)
		}

		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-n.scrubber.Suspected(): // A table may be damaged, and is checked before its turn.
		}

		now := n.opts.Wall()
		behind := min(max(now.Sub(lastCheck), 0), period) // One period includes every table.
		from := now.Add(-behind)
		to := from.Add(min(behind, scrubCatchUp*every))
		job := n.jobs.Begin("scrub")
		n.scrubber.Check(ctx, n.db.DB, from, to, job.Rest, func(err error) {
			line, _, _ := strings.Cut(err.Error(), "\n") // A warning is one line.
			n.opts.Warn(line)
		})
		if ctx.Err() != nil {
			return // The check is incomplete, and the next start repeats it.
		}

		lastCheck = to
		n.scrubbed.Store(to.Unix())
		job.Report(float64(to.Sub(to.Truncate(period))) / float64(period))
	}
}

// scrubCatchUp is how many times faster than usual the scrub works while it is behind its schedule.
const scrubCatchUp = 4

// saveScrubbed writes where the scrub continues after a restart. Like the ledger, that needs cluster version 4.
func (n *Node) saveScrubbed(b *layout.Batch) {
	if at := n.scrubbed.Load(); at != 0 && n.eraser.ledger.Stored() {
		b.PutNumber(layout.ScrubbedKey, uint64(at))
	}
}

// repairLocally drops the damaged ranges without records, which need no other replica.
func (n *Node) repairLocally(ctx context.Context) error {
	hasNoRecords := func(keys pebble.KeyRange) bool { return scrub.TokensOf(keys) == nil }
	if !slices.ContainsFunc(n.scrubber.Damaged(), hasNoRecords) {
		return nil
	}
	return n.calls.run(ctx, 0, func() error { return n.dropDamaged(nil) })
}

// Discard implements coord.Replica.
func (n *Node) Discard(ctx context.Context, epoch uint64, spans []ring.Span) error {
	if epoch == 0 {
		return fmt.Errorf("%w: discard damaged ranges: no epoch is given", coord.ErrReplicaRejected)
	}
	spans = ring.Union(spans, len(spans))
	drop := func() error {
		// Under another ring, the replicas that the caller has counted on may no longer have the keys.
		if err := n.epoch.check(epoch); err != nil {
			return err
		}
		return n.dropDamaged(spans)
	}
	if err := n.calls.run(ctx, epoch, drop); err != nil {
		return fmt.Errorf("discard damaged ranges: %w", err)
	}
	return nil
}

// dropDamaged removes each unreadable range of Pebble keys whose tokens all lie within the given token ranges.
// dropDamaged runs on the committer goroutine.
func (n *Node) dropDamaged(spans []ring.Span) error {
	outside := func(lost ring.Span) bool {
		return !slices.ContainsFunc(spans, func(s ring.Span) bool {
			return s.Contains(lost.First) && s.Contains(lost.Last)
		})
	}

	for _, keys := range n.scrubber.Current(n.db.DB) {
		if slices.ContainsFunc(scrub.TokensOf(keys), outside) {
			continue // Nobody is ready to rebuild these keys. Their reads must go on failing, and not find them absent.
		}
		if err := n.space.Check(); err != nil {
			return err // The disk has no room for the keys that other replicas would send back.
		}

		if err := n.deleteDependents(keys); err != nil {
			return err
		}
		err := n.excise(keys)
		n.auditor.signal() // The hash tree was emptied with the dependents, even if the excision has failed.
		if err != nil {
			return layout.Explain(err)
		}
		n.opts.Warn(fmt.Sprintf("removed a damaged range; %.2g %% of the tokens are rebuilt from other replicas",
			100*ring.Share(scrub.TokensOf(keys))))
	}
	// A failed write to disk is hidden from Pebble, so an excision may only have seemed to succeed.
	return n.db.failure()
}

// excise cuts a range of Pebble keys out of all tables. Whatever the range had of the node's own state is restored
// from memory in the same step.
func (n *Node) excise(keys pebble.KeyRange) error {
	state := &layout.Batch{Batch: n.db.NewIndexedBatch()}
	defer state.Close() // The batch only supplies keys, and is never committed.
	n.saveState(state)
	if state.Err != nil {
		return state.Err
	}
	return n.scrubber.Excise(n.db.DB, keys, state.Batch)
}

// deleteDependents deletes the records, indexes and change logs that depend on a damaged range of Pebble keys, so that
// the database is consistent with and without the range. Paxos promises and low-water marks stay.
func (n *Node) deleteDependents(keys pebble.KeyRange) error {
	n.content.Lock()
	defer n.content.Unlock()
	b := n.db.newBatch()
	defer b.Close()
	b.Sync = true // No crash may bring back the dependents once the range is cut out.
	n.invalidateBackups(b)

	// A record and its separately stored value go together, whichever of them is damaged.
	lostTokens := scrub.TokensOf(keys)
	for _, span := range lostTokens {
		n.eraser.ledger.NoteSpan(b, span)
		first, end := recordsOf(span, nil)
		b.Keep(b.DeleteRange(first, end, nil))
		first[0] = layout.Value
		end[0] += layout.Value - layout.Record // After the last token, end is the start of the next namespace.
		b.Keep(b.DeleteRange(first, end, nil))
	}

	// Indexes are rebuilt from the records in the background. Deleted records also invalidate the expiry index,
	// unless it is empty: its stale entries would later shrink tenants' sizes wrongly.
	staleExpiries := lostTokens != nil && n.expiries.Last() >= 0
	rebuildExpiries := staleExpiries || scrub.Touches(keys, layout.Expiry)
	if rebuildExpiries {
		b.RemoveAll(layout.Expiry)
	}
	if rebuildExpiries || scrub.Touches(keys, layout.Index) {
		n.keyspaces.restart(b)
	}
	if scrub.Touches(keys, layout.Name) {
		n.names.LoseEntries(b)
	}
	if lostTokens != nil {
		n.names.LoseRecords(b) // Otherwise listings would show versions that the node no longer has.
	}
	if lostTokens != nil || scrub.Touches(keys, layout.Garbage) {
		n.garbage.Clear(b) // Nothing else would remove the entries of the lost records.
	}
	n.indexer.signal()

	// A change log with a hole would hide changes. Without the log, watchers learn that changes were forgotten.
	if scrub.Touches(keys, layout.Change) || scrub.Touches(keys, layout.Watch) {
		b.RemoveAll(layout.Change, layout.Watch)
		n.changes.Clear()
	}

	// The deleted keys cannot be listed, so the hash tree and the cache start over.
	n.tree.Invalidate(b)
	if err := n.db.commit(b); err != nil {
		return err
	}
	n.records.cache.Reset(false)
	return nil
}

// saveState writes everything that loadState reads, except the logs. saveState runs on the committer goroutine.
func (n *Node) saveState(b *layout.Batch) {
	n.disk.Write(b, n.disk.State())
	b.PutNumber(layout.KeyCountKey, uint64(n.records.count.Load()))
	b.PutNumber(layout.IncarnationKey, n.clock.incarnation)
	b.PutNumber(layout.RunningKey, uint64(n.clock.now()))
	b.PutNumber(layout.DeletedKey, uint64(n.space.Deleted.Load()))
	n.saveScrubbed(b)
	n.eraser.ledger.Save(b)
	b.PutNumber(layout.EpochKey, n.epoch.current.Load())
	b.PutNumber(layout.PromiseKey, uint64(n.promises.Stored()))
	b.PutNumber(layout.HorizonKey, uint64(n.forgetter.horizon.Load()))
	n.auditor.save(b)
	n.keyspaces.save(b)
	n.garbage.Save(b)
	n.names.Save(b)
	b.PutJSON([]byte(layout.CatalogKey), n.catalog.topology)
	for _, r := range n.catalog.tenants {
		b.PutJSON(append([]byte{layout.Tenant}, r.ID...), r)
	}
	for at := range n.lowWaterMarks {
		if mark := n.lowWaterMarks[at].Load(); mark != 0 {
			b.PutNumber(string(layout.LowWaterKey(uint16(at))), uint64(mark))
		}
	}
}
