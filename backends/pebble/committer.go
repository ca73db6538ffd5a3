package pebble

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
)

const maxBatchCalls = 4 << 10

// committer is the only goroutine that writes to the database. The committer accepts or rejects all waiting writes,
// removals of keys and Paxos prepares, and commits the resulting changes as one batch.
type committer struct {
	node     *Node
	maxBytes int64 // maxBytes limits the total size of the calls in one batch, unless a single call is larger.
	inFlight inFlight

	changes       []change
	byKey         map[coord.Position]int // byKey maps each key that the batch changes to an index in the slice changes.
	waiting       []*coord.Call          // waiting lists the calls that get their response once the current batch is committed.
	responses     []response             // responses[i] is what the call waiting[i] receives after the commit.
	promise       int64                  // promise is a timestamp that the batch must store as the upper bound of all promised Paxos ballots, or 0.
	lowWaterMarks []coord.LowWaterMark   // lowWaterMarks make Paxos promises durable, as timestamps that a range's new versions must exceed.
	now           coord.Moment           // now is the node's run number and uptime (not wall time), stored in each record of the batch.

	key, record []byte // key and record are reusable buffers.
	treeChanges []hashtree.Change

	// Other goroutines read the following fields.
	opened               time.Time
	lastProgress         atomic.Int64 // lastProgress is when the current commit or lookup began, counted from the field opened; 0 means idle.
	commits, commitNanos atomic.Int64
}

// change is what a batch does to one key.
type change struct {
	before, after *entry
	value         []byte // value is the key's new value, and points into the write call's buffer, so it is valid until that call ends.
	lowWater      int64  // lowWater is the highest timestamp of a tombstone or expired version that the batch purges for the key, or 0.
	applied       bool   // applied is set if the batch writes a version of the key, even if the batch then drops that version.
	reported      bool   // reported is set if watchers must be told of the change, through the change log.
	// stored, if not zero, is written as the record's time of storing instead of the batch's time. The field is set
	// when only an expired value is removed, which must not make the record look new.
	stored coord.Moment
}

// response is what a call receives once the batch is durable.
type response struct {
	change    int    // change is the index in committer.changes, for a call that writes or removes a key.
	found     *entry // found is the key's version that a Paxos prepare returns, including earlier writes in the same batch.
	value     []byte // value is the value that a Paxos prepare returns, if valued is set.
	valued    bool
	undecided int64 // undecided bounds the timestamps of earlier Paxos rounds still in flight; see coord.Call.Undecided.
}

func newCommitter(n *Node, maxBytes int64) *committer {
	return &committer{
		node: n, opened: time.Now(), maxBytes: maxBytes, byKey: make(map[coord.Position]int),
		now: coord.Moment{Incarnation: n.clock.incarnation},
	}
}

// run commits the queued calls. It must not recover from a panic: the versions in memory and the hash tree may then
// differ from the disk, and later commits would rest on them. A restart rebuilds both from the disk.
func (c *committer) run() {
	var calls []*coord.Call
	for {
		calls = c.node.calls.writes.take(calls[:0], maxBatchCalls, c.maxBytes)
		if len(calls) == 0 {
			return
		}
		for rest := calls; len(rest) > 0; {
			c.progress()
			rest = c.step(rest)
		}
		c.lastProgress.Store(0)
		clear(calls)
	}
}

// progress restarts the timer that detects a frozen disk. Lookups call progress too, because they can block as well.
func (c *committer) progress() { c.lastProgress.Store(max(int64(time.Since(c.opened)), 1)) }

// stalledAfter is how long a commit may take before the disk counts as frozen.
const stalledAfter = 5 * time.Second

// stalled returns how long the current commit or lookup has taken, or 0 if the time is below stalledAfter.
func (c *committer) stalled() time.Duration {
	if began := c.lastProgress.Load(); began != 0 {
		if took := time.Since(c.opened) - time.Duration(began); took >= stalledAfter {
			return took
		}
	}
	return 0
}

// step processes a prefix of the queued calls, and returns the remaining calls. A call that runs a function (a task),
// or that raises the node's epoch, is not batched with the calls before it.
func (c *committer) step(calls []*coord.Call) []*coord.Call {
	n := c.node
	at := slices.IndexFunc(calls, func(call *coord.Call) bool {
		return call.Kind == callTask || n.epoch.behind(call.Epoch)
	})
	if at < 0 {
		at = len(calls)
	}
	if at > 0 {
		c.process(calls[:at])
		return calls[at:]
	}
	call := calls[0]
	if n.epoch.behind(call.Epoch) {
		b := n.db.newBatch()
		defer b.Close()
		if err := n.adopt(call.Epoch, b); err != nil {
			call.Finish(err)
			return calls[1:]
		}
	}
	if call.Kind != callTask {
		return calls
	}
	err := call.Caller.(*task).do()
	if err == nil {
		err = n.epoch.check(call.Epoch)
	}
	call.Finish(err)
	return calls[1:]
}

// process accepts or rejects calls that do not raise the node's epoch, and commits the changes as one batch.
func (c *committer) process(calls []*coord.Call) {
	n := c.node
	now, wall, size := time.Now(), n.opts.Wall(), int64(0)
	c.tick()
	for _, call := range calls {
		var err error
		switch {
		case call.Kind == coord.CallHead || call.Kind == coord.CallRead:
			n.read(call) // The read came through the write queue only to raise the node's epoch.
			continue
		case expired(call, now):
			err = errLate
		default:
			size += callBytes(call)
			err = c.decide(call, wall)
		}
		if err != nil {
			call.Finish(err)
		}
	}
	if len(c.waiting) > 0 {
		n.space.Write(size)
		c.commit()
	}
}

// tick advances the uptime that is stored in the next batch's records, to a value above that of every earlier batch.
func (c *committer) tick() { c.now.Clock = max(c.node.clock.now(), c.now.Clock+1) }

// decide finishes a call that changes nothing, and adds any other call to the batch.
// If decide returns an error, the caller must finish the call.
func (c *committer) decide(call *coord.Call, wall time.Time) error {
	n := c.node
	if err := n.epoch.check(call.Epoch); err != nil {
		return err
	}
	if err := checkAge(call, c.now); err != nil {
		return err
	}
	if err := checkMutation(call); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	if err := n.forgetter.admit(call); err != nil {
		return err
	}
	key := coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}
	at, staged := c.byKey[key]
	lowWater := n.lowWaterMarks.of(call.Token)
	var current *entry
	if staged {
		current, lowWater = c.changes[at].after, max(lowWater, c.changes[at].lowWater)
	} else {
		wanted := wantedBytes(call)
		if current = (&entry{key: n.records.keyOf(call)}); !n.records.cache.lookUp(current, wanted) {
			c.progress()
			if err := n.records.load(current, &c.key, wanted); err != nil {
				return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
			}
		}
	}
	var store bool
	switch call.Kind {
	case coord.CallPrepare:
		found := response{found: current, value: current.value, valued: current.known}
		if staged {
			found.value, found.valued = c.changes[at].value, true
		}
		return c.prepare(call, &key, found, lowWater)
	case coord.CallDrop:
		store = current.head.Compare(&call.Version.Head) == 0
	default:
		var err error
		store, err = acceptor.Admit(&current.head, lowWater, n.promises.Of(&key),
			&call.Version.Head, call.Intent, wall, n.opts.MaxClockOffset)
		if err != nil {
			return err
		}
		if err := n.space.Admit(call, &current.head); err != nil && store {
			return err
		}
		c.cover(&key, n.promises.Accept(&key, &call.Version.Head, store, c.now.Clock))
	}
	if !store && !staged {
		call.Held, call.Age = coord.Version{Head: current.head}, max(c.now.Clock-current.changed, 1)
		call.Finish(nil)
		return nil
	}
	if !staged {
		at = len(c.changes)
		c.changes = append(c.changes, change{before: current})
		c.byKey[current.key] = at
	}
	if store && call.Version.Stripped && call.Kind == coord.CallApply {
		c.stageStripped(&c.changes[at], current, call, wall)
	} else if store {
		c.stage(&c.changes[at], current, call, wall)
	}
	c.waiting = append(c.waiting, call)
	c.responses = append(c.responses, response{change: at})
	return nil
}

// prepare promises the Paxos ballot of a call. The response waits for the commit, because the promise must be
// durable, and the response may contain a version that the batch writes.
func (c *committer) prepare(call *coord.Call, key *coord.Position, found response, lowWater int64) error {
	n := c.node
	_, found.undecided = n.promises.Report(key, &found.found.head, lowWater)
	cover, err := n.promises.Prepare(key, call.Version.Ballot(), call.Intent, call.Repeats,
		&found.found.head, lowWater, c.now.Clock, call.Hold)
	if err != nil {
		return err
	}
	c.cover(key, cover)
	found.valued = found.valued && found.found.size <= coord.ShortValueBytes
	c.waiting = append(c.waiting, call)
	c.responses = append(c.responses, found)
	return nil
}

// cover adds to the batch what must be stored so that a Paxos promise survives a restart.
func (c *committer) cover(key *coord.Position, cover acceptor.Cover) {
	c.promise = max(c.promise, cover.Stored)
	if cover.LowWaterMark != 0 {
		c.lowWaterMarks = append(c.lowWaterMarks, coord.LowWaterMark{
			Range: coord.RangeOf(key.Token), Timestamp: cover.LowWaterMark,
		})
	}
}

// checkMutation returns an error if a call that writes or removes a key is malformed.
func checkMutation(call *coord.Call) error {
	if err := layout.CheckKey(call.Keyspace, call.Key); err != nil {
		return err
	}
	if call.Kind == coord.CallApply {
		return checkVersion(&call.Version)
	}
	if !call.Version.Exists() || call.Version.Writer.ID == "" {
		return fmt.Errorf("no version to %s is given", call.Kind)
	}
	return nil
}

// checkAge rejects a mutation that was sent too long ago, or before the node's last restart. Such a
// mutation could bring back a key whose tombstone has been dropped in the meantime.
func checkAge(call *coord.Call, now coord.Moment) error {
	switch age := now.Clock - call.NodeClock; {
	case call.Incarnation == 0:
		return nil
	case call.Incarnation != now.Incarnation:
		return fmt.Errorf("%w, %w: the message was sent to incarnation %d of the node, this is incarnation %d",
			coord.ErrReplicaRejected, coord.ErrReplicaUnavailable, call.Incarnation, now.Incarnation)
	case age > coord.MessageLifetime:
		return fmt.Errorf("%w: the message is %v old", coord.ErrReplicaRejected, age.Round(time.Millisecond))
	}
	return nil
}

// stage records in ch the state that the key will have after a call that writes or removes the key.
func (c *committer) stage(ch *change, current *entry, call *coord.Call, wall time.Time) {
	ch.after = &entry{key: current.key, changed: c.now.Clock}
	if call.Version.History != nil && call.Version.Change() == current.head.Change() {
		ch.after.changed = current.changed // Paxos has only proposed the stored value again, so the key does not count as changed now.
	}
	ch.value = nil
	if call.Kind == coord.CallApply {
		ch.after.held, ch.value = c.node.records.own(call), call.Version.Value
		ch.applied = true
		ch.reported = ch.reported || call.Intent.Reported()
		lock, next := current.head.Lock, call.Version.Lock
		if lock != nil && (next == nil || next.Since != lock.Since) && call.Intent == coord.IntentPropose {
			c.node.claims.End(&current.key, lock.Since) // The transaction has unlocked the key.
		}
	} else if coord.IsPlaceholder(current.key.Key, &current.head) {
		// The promise of its ballot keeps later versions above it. A mark this recent would preempt the range's writes.
		return
	} else if current.head.Tombstone || current.head.Expired(wall) || coord.EndsByAge(current.key.Key, &current.head) {
		ch.lowWater = max(ch.lowWater, current.head.Timestamp)
	}
}

// commit writes all changes in one batch and finishes the waiting calls.
func (c *committer) commit() {
	n := c.node
	b := n.db.newBatch()
	defer b.Close()
	var created int64
	for i := range c.changes {
		created += c.write(b, &c.changes[i])
	}
	n.changes.Trim(b)
	if created != 0 {
		b.PutNumber(layout.KeyCountKey, uint64(n.records.count.Load()+created))
	}
	if c.promise != 0 {
		b.PutNumber(layout.PromiseKey, uint64(c.promise))
	}
	for _, f := range c.lowWaterMarks {
		n.lowWaterMarks.raise(f.Range, f.Timestamp, b)
	}
	c.inFlight.set(c.waiting)
	var err error
	if len(c.changes) > 0 || c.promise != 0 || len(c.lowWaterMarks) > 0 {
		err = c.makeDurable(b)
	}
	if err == nil {
		n.records.count.Add(created)
		n.tree.Apply(c.treeChanges, c.now.Clock)
		n.changes.Publish()
	}
	for i, a := range c.responses {
		call := c.inFlight.take(i)
		switch {
		case call == nil:
			continue
		case err == nil && a.found == nil:
			call.Held = coord.Version{Head: c.changes[a.change].after.head}
		case err == nil:
			call.Held, call.Valued, call.Undecided = coord.Version{Head: a.found.head}, a.valued, a.undecided
			if a.valued {
				call.Held.Value = bytes.Clone(a.value)
			}
			call.LowWaterMark, call.Age = n.lowWaterMarks.of(call.Token), c.now.Clock-a.found.changed
			call.OldestPriority = n.claims.Meet(&a.found.key, coord.Priority{}, 0)
		}
		call.Finish(err)
	}
	c.inFlight.set(nil)
	clear(c.treeChanges)
	c.treeChanges = c.treeChanges[:0]
	clear(c.changes)
	clear(c.waiting)
	clear(c.responses)
	clear(c.byKey)
	c.changes = c.changes[:0]
	c.waiting = c.waiting[:0]
	c.responses = c.responses[:0]
	c.lowWaterMarks = c.lowWaterMarks[:0]
	c.promise = 0
}

// makeDurable commits the batch. On success, makeDurable shows the changes to readers.
func (c *committer) makeDurable(b *layout.Batch) error {
	n, began := c.node, time.Now()
	n.records.committing.Lock()
	defer n.records.committing.Unlock()
	position := n.disk.State().Synced
	if n.opts.Sync { // Only synced commits are numbered, because a node that does not sync may lose commits at any time.
		position = n.disk.Stage(b)
	}
	if err := n.db.commit(b); err != nil {
		return err
	}
	n.disk.Committed(position)
	for i := range c.changes {
		n.records.cache.commit(c.changes[i].after)
	}
	n.records.committed.Store(int64(c.now.Clock))
	c.commits.Add(1)
	c.commitNanos.Add(int64(time.Since(began)))
	return nil
}

// write adds a change to a batch. The result is 1 if the change creates the key, -1 if it removes the key, else 0.
func (c *committer) write(b *layout.Batch, ch *change) (created int64) {
	n, before, after := c.node, ch.before, ch.after
	key := &after.key
	c.treeChanges = append(c.treeChanges, hashtree.Change{
		Key: key, Before: &before.head, After: &after.head, SizeBefore: before.size, SizeAfter: after.size,
	})
	c.key = layout.AppendKey(c.key[:0], layout.Record, key)
	if ch.lowWater != 0 {
		n.lowWaterMarks.raise(coord.RangeOf(key.Token), ch.lowWater, b)
		c.noteDrop(b, ch)
	}
	if before.head.Exists() {
		created--
	}
	if after.head.Exists() {
		created++
		c.record = appendRecord(c.record[:0], &after.held, ch.value, cmp.Or(ch.stored, c.now))
		b.Put(c.key, c.record)
	} else if before.head.Exists() {
		b.Remove(c.key)
	}
	c.key[0] = layout.Value
	if after.size > inlineBytes {
		b.Put(c.key, ch.value)
	} else if before.size > inlineBytes {
		b.Remove(c.key)
	}
	if created != 0 {
		n.names.Update(b, key, created > 0)
		c.key = layout.AppendIndexKey(c.key[:0], key)
		if created > 0 {
			b.Put(c.key, nil)
			n.forgetter.note(key)
		} else {
			b.Remove(c.key)
		}
	}
	if before.head.Expires != 0 || after.head.Expires != 0 {
		n.expiries.Update(b, key, &before.head, &after.head, after.size)
		// A copy that arrives after its expiry is logged now, because reportExpired does not return to the copy.
		ch.reported = ch.reported ||
			expiry.Indexed(&after.head) && n.reporter.Passed(expiry.Position{At: after.head.Expires, Key: *key})
	}
	if ch.reported && after.head.Exists() {
		n.changes.Add(b, key, &after.head)
	}
	if before.head.Exists() && (after.head.Tombstone || after.head.Stripped || !after.head.Exists()) {
		n.space.Deleted.Add(hashtree.KeyBytes(key, before.size))
	} else if after.head.Type != coord.TypeString && after.size < before.size {
		n.space.Deleted.Add(int64(before.size - after.size))
	}
	return created
}
