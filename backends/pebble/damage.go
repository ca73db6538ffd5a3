package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	iofs "io/fs"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// stalledAfter is how long a commit may take before the disk counts as frozen.
const stalledAfter = 5 * time.Second

// stalled returns how long the commit in progress has taken, or 0 if that is not unusual.
func (n *Node) stalled() time.Duration {
	if began := n.lastProgress.Load(); began != 0 {
		if took := time.Since(n.opened) - time.Duration(began); took >= stalledAfter {
			return took
		}
	}
	return 0
}

// Probe returns why the disk does not work, or nil. It does not wait for the disk. Even an idle
// node notices a frozen one, because it commits its running time.
func (n *Node) Probe() error {
	if err := n.Unavailable(); err != nil {
		return err
	}
	if took := n.stalled(); took > 0 {
		return coord.StalledError(took)
	}
	if damaged, _ := n.scrubber.Stats(); damaged > 0 {
		return fmt.Errorf("%w: %d tables are damaged; coordinator status shows whether they can be rebuilt", coord.ErrCorrupt, damaged)
	}
	return nil
}

// checkDirectory stops a node whose files were removed. It could go on writing to those that
// are open, and would acknowledge what no restart finds.
func (n *Node) checkDirectory() {
	if _, err := n.opts.FS.Stat(n.opts.FS.PathJoin(n.opts.Dir, "LOCK")); errors.Is(err, iofs.ErrNotExist) {
		n.files.freeze(fmt.Errorf("the data directory %s is gone: %w", n.opts.Dir, err))
	}
}

// scrub checks the tables until the node is closed, and repairs what needs no other replica.
func (n *Node) scrub() {
	ctx, cancel := context.WithCancel(context.Background())
	n.running.Go(func() {
		<-n.stop
		cancel()
	})
	tick := time.NewTicker(min(n.opts.ScrubPeriod/16, time.Minute))
	defer tick.Stop()
	for last := n.opts.Wall(); ; {
		var err error
		if slices.ContainsFunc(n.scrubber.Damaged(), func(keys pebble.KeyRange) bool { return tokensOf(keys) == nil }) {
			err = n.run(ctx, 0, func() error { return n.discard(nil) })
		}
		for err == nil && n.unindexed.Load() {
			err = n.run(ctx, 0, n.reindex)
		}
		if err != nil && n.Unavailable() == nil {
			n.warn(fmt.Errorf("repair damaged tables: %w", err))
			select { // the failure itself may have made a table suspect
			case <-ctx.Done():
			case <-time.After(warnEvery):
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-n.scrubber.Suspected():
		}
		now := n.opts.Wall()
		n.scrubber.Check(ctx, n.db, last, now, func(err error) {
			line, _, _ := strings.Cut(err.Error(), "\n")
			n.opts.Warn(line)
		})
		last = now
	}
}

// touches reports whether a range has keys of a namespace.
func touches(keys pebble.KeyRange, ns byte) bool {
	return bytes.Compare(keys.Start, []byte{ns + 1}) < 0 && bytes.Compare(keys.End, []byte{ns}) > 0
}

// tokensOf returns the tokens whose records or values are in a range.
func tokensOf(keys pebble.KeyRange) (spans []ring.Span) {
	token := func(key []byte) ring.Token {
		var padded [8]byte
		copy(padded[:], key[1:])
		return ring.Token(binary.BigEndian.Uint64(padded[:]))
	}
	for _, ns := range []byte{nsRecord, nsValue} {
		if !touches(keys, ns) {
			continue
		}
		s := ring.Everything()
		if keys.Start[0] == ns {
			s.First = token(keys.Start)
		}
		if keys.End[0] == ns {
			s.Last = token(keys.End)
		}
		spans = append(spans, s)
	}
	return spans
}

// damagedSpans returns coord.NodeDescription.Damaged.
func (n *Node) damagedSpans() (spans []ring.Span) {
	for _, keys := range n.scrubber.Damaged() {
		spans = append(spans, tokensOf(keys)...)
	}
	return ring.Union(spans, coord.MaxDamagedSpans)
}

// DropDamaged implements coord.Replica.
func (n *Node) DropDamaged(ctx context.Context, epoch uint64, spans []ring.Span) error {
	if epoch == 0 {
		return fmt.Errorf("%w: discard damaged ranges: no epoch is given", coord.ErrReplicaRejected)
	}
	spans = ring.Union(spans, len(spans))
	if err := n.run(ctx, epoch, func() error {
		if err := n.epoch.check(epoch); err != nil {
			return err
		}
		return n.discard(spans)
	}); err != nil {
		return fmt.Errorf("discard damaged ranges: %w", err)
	}
	return nil
}

// discard removes the damage that has no tokens outside of spans. Only the committer calls it.
func (n *Node) discard(spans []ring.Span) error {
	outside := func(lost ring.Span) bool {
		return !slices.ContainsFunc(spans, func(s ring.Span) bool { return s.Contains(lost.First) && s.Contains(lost.Last) })
	}
	for _, keys := range n.scrubber.Current(n.db) {
		if slices.ContainsFunc(tokensOf(keys), outside) {
			continue
		}
		if err := n.space.rejection(); err != nil {
			return err // the node could not take the copies
		}
		if err := n.forget(keys); err != nil {
			return err
		}
		state := &batch{Batch: n.db.NewIndexedBatch(), node: n}
		n.saveState(state)
		err := state.err
		if err == nil {
			err = n.scrubber.Excise(n.db, keys, state.Batch)
		}
		_ = state.Close() // it was not committed
		n.running.Go(n.countTree)
		if err != nil {
			return explain(err)
		}
		n.opts.Warn(fmt.Sprintf("removed a damaged range; %.2g %% of the tokens are rebuilt from other replicas", 100*ring.Share(tokensOf(keys))))
	}
	return n.failure()
}

// forget deletes everything that depends on a range of keys, so that the database is consistent
// with and without the range. Promises and low-water marks stay.
func (n *Node) forget(keys pebble.KeyRange) error {
	n.content.Lock()
	defer n.content.Unlock()
	b := n.newBatch()
	defer b.Close()
	b.sync = true
	for _, span := range tokensOf(keys) {
		first, end := recordsOf(span, nil)
		b.keep(b.DeleteRange(first, end, nil))
		first[0], end[0] = nsValue, end[0]-nsRecord+nsValue
		b.keep(b.DeleteRange(first, end, nil))
	}
	// The entries of deleted records would be subtracted from the sizes of their keyspaces.
	expiries := touches(keys, nsExpiry) || tokensOf(keys) != nil && n.expiries.last.Load() >= 0
	if expiries {
		b.keep(b.DeleteRange([]byte{nsExpiry}, []byte{nsExpiry + 1}, nil))
	}
	if expiries || touches(keys, nsIndex) {
		b.setNumber(unindexedKey, 1)
		n.unindexed.Store(true)
		n.indexed = nil
	}
	if touches(keys, nsChange) || touches(keys, nsWatch) {
		b.keep(b.DeleteRange([]byte{nsChange}, []byte{nsChange + 1}, nil))
		b.keep(b.DeleteRange([]byte{nsWatch}, []byte{nsWatch + 1}, nil))
		n.changes.clear()
	}
	if err := b.commit(); err != nil {
		return err
	}
	n.cache.Reset(false)
	n.tree.begin(time.Duration(n.committed.Load()))
	return nil
}

// saveState writes all that loadState reads, except the change log. Only the committer calls it.
func (n *Node) saveState(b *batch) {
	b.setIdentity(identity{Format: dataFormat, ID: n.opts.ID, UUID: n.uuid})
	b.setNumber(keyCountKey, uint64(n.keys.Load()))
	b.setNumber(incarnationKey, n.incarnation)
	b.setNumber(runningKey, uint64(n.clock()))
	b.setNumber(deletedKey, uint64(n.commits.deleted.Load()))
	b.setNumber(epochKey, n.epoch.current.Load())
	b.setNumber(promiseKey, uint64(n.promises.Stored()))
	b.setNumber(generationKey, n.generation.disk.Load())
	b.setNumber(forfeitedKey, n.generation.forfeited.Load())
	b.setNumber(syncedKey, n.synced.position.Load())
	if n.unindexed.Load() {
		b.setNumber(unindexedKey, 1)
	}
	b.setJSON([]byte(catalogKey), n.catalog.topology)
	for _, r := range n.catalog.tenants {
		b.setJSON(append([]byte{nsTenant}, r.ID...), r)
	}
	for at := range n.lowWaterMarks {
		if mark := n.lowWaterMarks[at].Load(); mark != 0 {
			b.setNumber(string(lowWaterKey(uint16(at))), uint64(mark))
		}
	}
}

// correctKeyCount takes the number of keys from the hash tree, because discard cannot count
// what it removes. Only the committer calls it.
func (n *Node) correctKeyCount() error {
	table := checksumTable{checksums: map[string]coord.KeyspaceChecksum{}}
	if rest := n.tree.checksums(ring.Everything(), &table); len(rest) > 0 {
		return nil // it is being counted again
	}
	var keys int64
	for _, s := range table.checksums {
		keys += s.Keys
	}
	if n.keys.Swap(keys) == keys {
		return nil
	}
	b := n.newBatch()
	defer b.Close()
	b.setNumber(keyCountKey, uint64(keys))
	return b.commit()
}
