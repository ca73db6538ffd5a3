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
	tick := time.NewTicker(min(n.opts.ScrubPeriod/16, time.Minute))
	defer tick.Stop()
	for last := n.opts.Wall(); ; {
		var err error
		lacksTokens := func(keys pebble.KeyRange) bool { return scrub.TokensOf(keys) == nil }
		if slices.ContainsFunc(n.scrubber.Damaged(), lacksTokens) {
			err = n.calls.run(ctx, 0, func() error { return n.dropDamaged(nil) })
		}
		for err == nil && n.records.unindexed.Load() {
			err = n.calls.run(ctx, 0, n.reindex)
		}
		if err != nil && n.Unavailable() == nil {
			n.warn(fmt.Errorf("repair damaged tables: %w", err))
			// The pause prevents a busy loop, because the failure may have triggered another check.
			backoff.Sleep(ctx, warnEvery)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-n.scrubber.Suspected():
		}
		now := n.opts.Wall()
		n.scrubber.Check(ctx, n.db.DB, last, now, func(err error) {
			line, _, _ := strings.Cut(err.Error(), "\n")
			n.opts.Warn(line)
		})
		last = now
	}
}

// DropDamaged implements coord.Replica.
func (n *Node) DropDamaged(ctx context.Context, epoch uint64, spans []ring.Span) error {
	if epoch == 0 {
		return fmt.Errorf("%w: discard damaged ranges: no epoch is given", coord.ErrReplicaRejected)
	}
	spans = ring.Union(spans, len(spans))
	if err := n.calls.run(ctx, epoch, func() error {
		if err := n.epoch.check(epoch); err != nil {
			return err
		}
		return n.dropDamaged(spans)
	}); err != nil {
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
			continue
		}
		if err := n.space.Check(); err != nil {
			return err // The disk has no room for the keys that other replicas would send back.
		}
		if err := n.forget(keys); err != nil {
			return err
		}
		state := &layout.Batch{Batch: n.db.NewIndexedBatch()}
		n.saveState(state)
		err := state.Err
		if err == nil {
			err = n.scrubber.Excise(n.db.DB, keys, state.Batch)
		}
		_ = state.Close() // The batch only supplied keys to Excise, and is never committed.
		n.running.Go(n.countTree)
		if err != nil {
			return layout.Explain(err)
		}
		n.opts.Warn(fmt.Sprintf("removed a damaged range; %.2g %% of the tokens are rebuilt from other replicas",
			100*ring.Share(scrub.TokensOf(keys))))
	}
	return n.db.failure()
}

// forget deletes the records, indexes and change logs that depend on a damaged range of Pebble keys, so that the
// database is consistent with and without the range. Paxos promises and the minimum timestamps for new versions stay.
func (n *Node) forget(keys pebble.KeyRange) error {
	n.content.Lock()
	defer n.content.Unlock()
	b := n.db.newBatch()
	defer b.Close()
	b.Sync = true
	n.forgetPast(b)
	for _, span := range scrub.TokensOf(keys) {
		first, end := recordsOf(span, nil)
		b.Keep(b.DeleteRange(first, end, nil))
		first[0], end[0] = layout.Value, end[0]-layout.Record+layout.Value
		b.Keep(b.DeleteRange(first, end, nil))
	}
	// If records are deleted, the expiry index is rebuilt: its stale entries would later shrink tenants' sizes wrongly.
	expiries := scrub.Touches(keys, layout.Expiry) || scrub.TokensOf(keys) != nil && n.expiries.Last() >= 0
	if expiries {
		b.RemoveAll(layout.Expiry)
	}
	if expiries || scrub.Touches(keys, layout.Index) {
		b.PutNumber(layout.UnindexedKey, 1)
		n.records.unindexed.Store(true)
		n.records.reindexFrom = nil
	}
	if scrub.Touches(keys, layout.Name) {
		n.names.Rebuild(b)
		n.names.signal()
	}
	if scrub.Touches(keys, layout.Change) || scrub.Touches(keys, layout.Watch) {
		b.RemoveAll(layout.Change, layout.Watch)
		n.changes.Clear()
	}
	if err := n.db.commit(b); err != nil {
		return err
	}
	n.records.cache.Reset(false)
	n.tree.Begin(time.Duration(n.records.committed.Load()))
	return nil
}

// saveState writes everything that loadState reads, except the change log. saveState runs on the committer goroutine.
func (n *Node) saveState(b *layout.Batch) {
	n.disk.Write(b, n.disk.State())
	b.PutNumber(layout.KeyCountKey, uint64(n.records.count.Load()))
	b.PutNumber(layout.IncarnationKey, n.clock.incarnation)
	b.PutNumber(layout.RunningKey, uint64(n.clock.now()))
	b.PutNumber(layout.DeletedKey, uint64(n.space.Deleted.Load()))
	b.PutNumber(layout.EpochKey, n.epoch.current.Load())
	b.PutNumber(layout.PromiseKey, uint64(n.promises.Stored()))
	b.PutNumber(layout.HorizonKey, uint64(n.forgetter.horizon.Load()))
	if n.records.unindexed.Load() {
		b.PutNumber(layout.UnindexedKey, 1)
	}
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

// correctCount takes the number of keys from the hash tree, because dropDamaged cannot count the keys of
// an unreadable range. Only the committer calls correctCount.
func (c *committer) correctCount() error {
	n := c.node
	totals := n.tree.Totals()
	if !totals.Counted || n.records.count.Swap(totals.Keys) == totals.Keys {
		return nil
	}
	b := n.db.newBatch()
	defer b.Close()
	b.PutNumber(layout.KeyCountKey, uint64(totals.Keys))
	return n.db.commit(b)
}

// reindexPage limits the work of one commit while the node rebuilds damaged indexes, in entries.
const reindexPage = 4096

// reindex rebuilds the next part of the indexes by keyspace and by expiry time, on the node's writing goroutine.
func (n *Node) reindex() error {
	if err := n.space.Check(); err != nil {
		return err
	}
	b := n.db.newBatch()
	defer b.Close()
	next, err := b.IndexRecords(n.db, n.records.reindexFrom, reindexPage, func(at coord.Position, stored []byte) {
		b.Put(layout.AppendIndexKey(nil, &at), nil)
		if rec, err := decodeRecord(stored, n.records.ids.bytes); err == nil {
			n.expiries.Update(b, &at, &coord.Head{}, &rec.head, rec.size)
		}
	})
	if err != nil {
		return err
	}
	if len(next) > 0 {
		n.records.reindexFrom = next
		return n.db.commit(b)
	}
	b.Remove([]byte(layout.UnindexedKey))
	if err := n.db.commit(b); err != nil {
		return err
	}
	n.running.Go(n.countTree) // The tenants' sizes are recounted, because values may have expired while the expiry index was incomplete.
	n.content.Lock()          // The lock waits for running scans, whose iterators may still see the incomplete index.
	defer n.content.Unlock()
	n.records.unindexed.Store(false)
	return nil
}
