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
	if min(n.tree.Cutoff().At, to.At) > n.expiries.Last() {
		return // The index has no entry between the two times, even if the clock was set back.
	}

	step := func() error { return n.moveCutoff(to) }
	for n.tree.Cutoff() != to {
		if err := n.calls.run(context.Background(), 0, step); err != nil {
			return // Pebble's event listener already reports a damaged file, so the error is dropped here.
		}
	}
}

// moveCutoff moves the hash tree's cutoff one step towards a position. It runs on the committer goroutine.
func (n *Node) moveCutoff(to expiry.Position) error {
	reached, growth, err := n.expiries.Move(n.tree.Cutoff(), to)
	if err == nil {
		n.tree.MoveCutoff(reached, growth)
	}
	return err
}

// reportExpired adds the values whose expiry is due to the change logs, in commits between which writes can run.
func (c *committer) reportExpired() {
	n := c.node
	for {
		from, to := n.reporter.Due(n.opts.Wall())
		if from.At > n.expiries.Last() || from.Compare(to) >= 0 {
			return // No entry is due.
		}
		if err := n.space.CheckSmall(); err != nil {
			return // The entries stay due until the disk has room.
		}

		var more bool
		err := n.calls.run(context.Background(), 0, func() (err error) {
			more, err = c.logExpiries(from, to)
			return err
		})
		if err != nil || !more {
			return
		}
	}
}

// logExpiries logs the first entries of a range of the expiry index in one commit, and reports whether more are left.
// logExpiries runs on the committer goroutine.
func (c *committer) logExpiries(from, to expiry.Position) (more bool, err error) {
	n := c.node
	if !n.changes.Watching() {
		from = to // There is no log to add to, so the whole range is skipped.
	}

	b := n.db.newBatch()
	defer b.Close()
	// Pebble's event listener already reports a damaged file, and the other replicas log the expiry.
	more, _ = n.expiries.Visit(&from, to, func(e expiry.Position) error { return c.logExpiry(b, e.Key) })
	n.changes.Trim(b)
	if err := n.db.commit(b); err != nil {
		return false, err
	}

	n.reporter.Advance(from)
	n.changes.Publish()
	return more, nil
}

// logExpiry makes a batch log the stored version of a key again, if clients watch the keyspace.
func (c *committer) logExpiry(b *layout.Batch, key coord.Position) error {
	n := c.node
	if coord.IsInternalKey(key.Key) || !n.changes.Watches(key.Keyspace) {
		return nil
	}
	current := entry{key: key}
	if err := c.load(&current, headOnly); err != nil {
		return err
	}
	if current.head.Exists() {
		n.changes.Add(b, &key, &current.head)
	}
	return nil
}

// Strip implements coord.Replica. It strips a batch of values that have expired before the given Unix time
// in nanoseconds. more is set if the caller should call again.
func (n *Node) Strip(ctx context.Context, before int64) (more bool, err error) {
	if n.expiries.Last() < 0 {
		return false, n.Unavailable() // No value has an expiry.
	}

	// A value must have expired by the node's clock too, so that one wrong clock cannot destroy it.
	end := expiry.Position{At: min(max(before, 0), expiry.After(n.opts.Wall()).At)}
	// Dropping values frees space, and so is allowed on an almost full disk.
	if err := n.space.CheckSmall(); err != nil {
		return false, fmt.Errorf("strip expired values: %w", err)
	}

	hasMore := make(chan bool, 1) // The task may still run after ctx has ended the call.
	err = n.calls.run(ctx, 0, func() error {
		more, err := n.committer.strip(end)
		hasMore <- more
		if err != nil { // An unreadable record must not keep the caller from dropping the other values.
			n.warn(fmt.Errorf("strip expired values: %w", err))
		}
		// Only a failure of the whole node, such as a failed commit, fails the call.
		return n.db.failure()
	})
	if err != nil {
		return false, fmt.Errorf("strip expired values: %w", err)
	}
	return <-hasMore, nil
}

// strip removes some expired values, up to a position in the expiry index, in one commit. The versions' metadata stays.
func (c *committer) strip(end expiry.Position) (more bool, err error) {
	more, err = c.node.expiries.Drain(end, c.stageStrip)
	if len(c.batch.changes) > 0 {
		c.tick()
		c.commit()
	}
	return more, err
}

// stageStrip adds the removal of an expired value's bytes to the batch, given the value's entry in the expiry index.
func (c *committer) stageStrip(e expiry.Position) error {
	n := c.node
	c.key = layout.AppendKey(c.key[:0], layout.Record, &e.Key)
	rec, err := n.records.get(n.db, c.key)
	if err != nil {
		return err
	}
	if !expiry.Indexed(&rec.head) || rec.head.Expires != e.At {
		return nil // The entry is stale, and says nothing about the stored value.
	}
	if rec.head.Lock != nil {
		return nil // A value that a transaction has locked is visited again after the write that unlocks the key.
	}

	changedAt := n.clock.heldSince(rec.stored)
	before := &entry{key: e.Key, storedVersion: storedVersion{head: rec.head, size: rec.size}, changedAt: changedAt}
	after := &entry{key: e.Key, storedVersion: storedVersion{head: rec.head, loaded: true}, changedAt: changedAt}
	after.head.Stripped = true
	c.batch.changes = append(c.batch.changes, change{
		before: before,
		after:  after,
		// The record must not look new to garbage collection or to an incremental backup.
		stored: rec.stored,
		// The index entry goes with the value, so this is the last chance to tell watchers of the expiry.
		logged: !n.reporter.Passed(e),
	})
	return nil
}

// stageStripped adds to the batch a version whose sender has already dropped the expired value. If this node holds that
// value under a lower ballot, the node keeps the value, because only Strip may drop a value.
func (c *committer) stageStripped(ch *change, current *entry, call *coord.Call, wall time.Time) {
	v := &call.Version
	sameValue := current.head.Expires == v.Expires && current.head.Change() == v.Change()
	keepValue := sameValue && expiry.Indexed(&current.head)

	value := ch.value
	if keepValue && ch.after == nil { // The value is not from this batch, so it must be read.
		committed := entry{key: current.key}
		err := c.node.records.load(&committed, &c.key, maxValueBytes)
		keepValue = err == nil
		value = committed.value
	}

	c.stage(ch, current, call, wall)
	if keepValue {
		ch.after.head.Stripped = false
		ch.after.size = len(value)
		ch.after.loaded = false
		ch.value = value
	}
}
