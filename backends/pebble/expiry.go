package pebble

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

const countExpiredEvery = time.Second

// countExpired subtracts the values that have expired by now from the keyspace sizes that the hash tree keeps.
func (n *Node) countExpired() {
	to := expiry.After(n.opts.Wall())
	if min(n.tree.Horizon().At, to.At) > n.expiries.Last() {
		return
	}
	step := func() error {
		reached, growth, err := n.expiries.Move(n.tree.Horizon(), to)
		if err == nil {
			n.tree.MoveHorizon(reached, growth)
		}
		return err
	}
	for n.tree.Horizon() != to {
		if n.calls.run(context.Background(), 0, step) != nil {
			return // Pebble's event listener already reports a damaged file, so the error is dropped here.
		}
	}
}

// reportExpired adds the values whose expiry is due to the change logs, in commits between which writes can run.
func (c *committer) reportExpired() {
	n := c.node
	for more := true; more; {
		from, to := n.reporter.Due(n.opts.Wall())
		if from.At > n.expiries.Last() || from.Compare(to) >= 0 || n.space.CheckSmall() != nil {
			return
		}
		step := func() error {
			if !n.changes.Watching() {
				from = to
			}
			b := n.db.newBatch()
			defer b.Close()
			// Pebble's event listener already reports a damaged file, and the other replicas log the expiry.
			more, _ = n.expiries.Visit(&from, to, func(e expiry.Position) error { return c.logExpiry(b, e.Key) })
			n.changes.Trim(b)
			err := n.db.commit(b)
			if err == nil {
				n.reporter.Advance(from)
				n.changes.Publish()
			}
			return err
		}
		if n.calls.run(context.Background(), 0, step) != nil {
			return
		}
	}
}

// logExpiry makes a batch log the stored version of a key again, if clients watch the keyspace.
func (c *committer) logExpiry(b *layout.Batch, key coord.Position) (err error) {
	n, current := c.node, entry{key: key}
	if coord.IsInternalKey(key.Key) || !n.changes.Watches(key.Keyspace) {
		return nil
	}
	if !n.records.cache.lookUp(&current, headOnly) {
		c.progress()
		err = n.records.load(&current, &c.key, headOnly)
	}
	if err == nil && current.head.Exists() {
		n.changes.Add(b, &key, &current.head)
	}
	return err
}

// DropExpiredValues implements coord.Replica.
func (n *Node) DropExpiredValues(ctx context.Context, before int64) (more bool, err error) {
	if n.expiries.Last() < 0 {
		return false, n.Unavailable()
	}
	end, left := expiry.Position{At: min(max(before, 0), expiry.After(n.opts.Wall()).At)}, make(chan bool, 1)
	if err = n.space.CheckSmall(); err == nil { // Dropping values frees space, and so is allowed on an almost full disk.
		err = n.calls.run(ctx, 0, func() error {
			more, err := n.committer.strip(end)
			left <- more
			if err != nil {
				n.warn(fmt.Errorf("strip expired values: %w", err))
			}
			return n.db.failure()
		})
	}
	if err != nil {
		return false, fmt.Errorf("strip expired values: %w", err)
	}
	return <-left, nil
}

// strip removes some expired values, up to a position in the expiry index, in one commit. The versions' metadata stays.
func (c *committer) strip(end expiry.Position) (more bool, err error) {
	more, err = c.node.expiries.Drain(end, c.stageStrip)
	if len(c.changes) > 0 {
		c.tick()
		c.commit()
	}
	return more, err
}

// stageStrip adds the removal of an expired value's bytes to the batch. The key's record keeps the time at which it
// was stored, so the record does not look new to garbage collection or to an incremental backup. The removal also
// deletes the index entry, and so logs an expiry that reportExpired has not reached.
func (c *committer) stageStrip(e expiry.Position) error {
	n := c.node
	c.key = layout.AppendKey(c.key[:0], layout.Record, &e.Key)
	rec, err := n.records.get(n.db, c.key)
	if err != nil || !expiry.Indexed(&rec.head) || rec.head.Expires != e.At || rec.head.Lock != nil {
		return err // A value that a transaction has locked is visited again after the write that unlocks the key.
	}
	before := &entry{key: e.Key, held: held{head: rec.head, size: rec.size}, changed: n.clock.heldSince(rec.stored)}
	stripped := &entry{key: e.Key, held: held{head: rec.head, known: true}, changed: before.changed}
	stripped.head.Stripped = true
	c.changes = append(c.changes, change{
		before: before, after: stripped, stored: rec.stored, reported: !n.reporter.Passed(e),
	})
	return nil
}

// stageStripped adds to the batch a version whose sender has already dropped the expired value. If this node holds that
// value under a lower ballot, the node keeps the value, because only DropExpiredValues may drop a value.
func (c *committer) stageStripped(ch *change, current *entry, call *coord.Call, wall time.Time) {
	v, value := &call.Version, ch.value
	keep := expiry.Indexed(&current.head) && current.head.Expires == v.Expires && current.head.Change() == v.Change()
	if keep && ch.after == nil {
		whole := entry{key: current.key}
		keep = c.node.records.load(&whole, &c.key, maxValueBytes) == nil
		value = whole.value
	}
	c.stage(ch, current, call, wall)
	if keep {
		ch.after.head.Stripped, ch.after.size, ch.after.known, ch.value = false, len(value), false, value
	}
}
