package pebble

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
	"github.com/pairdb/coordinator/coord/mutant"
)

// maxBatchCalls limits the calls of one commit.
const maxBatchCalls = 4 << 10

// committer decides on applies and drops, and commits those that change something. It
// takes all waiting calls as one batch.
type committer struct {
	node     *Node
	maxBytes int64 // of the calls of a batch
	inFlight inFlight
	calls    []*coord.Call

	changes       []change
	byKey         map[coord.Position]int // indexes of changes
	waiting       []*coord.Call          // for the commit
	responses     []response             // for each waiting call
	promise       int64                  // the number to store for promises; 0: as it is
	lowWaterMarks []coord.LowWaterMark   // to raise for promises
	now           moment                 // of the batch

	key, record []byte // buffers
}

// change is what a batch does to one key.
type change struct {
	before, after *entry
	value         []byte // of after; belongs to a call that is not finished yet
	lowWater      int64  // highest timestamp of a dropped deletion; 0: none
	reported      bool   // it belongs into the change log
	stored        moment // of a record that is only stripped; zero: the moment of the batch
}

// response is what a call receives once the batch is durable.
type response struct {
	change    int    // an apply or drop: index of its change
	found     *entry // a prepare: what the node holds after all earlier calls
	value     []byte // of found
	valued    bool
	undecided int64 // see coord.Call.Undecided
}

// commitStats are counters of the committer.
type commitStats struct {
	count, nanoseconds atomic.Int64
	written            atomic.Int64 // bytes, since reclaim last looked
	deleted            atomic.Int64 // bytes, since the last compaction by reclaim
}

// newCommitter makes a committer for batches of up to maxBytes, unless one call is larger.
func newCommitter(n *Node, maxBytes int64) *committer {
	return &committer{node: n, maxBytes: maxBytes, byKey: make(map[coord.Position]int), now: moment{incarnation: n.incarnation}}
}

func (c *committer) run() {
	for {
		c.calls = c.node.writes.take(c.calls[:0], maxBatchCalls, c.maxBytes)
		if len(c.calls) == 0 {
			return
		}
		for rest := c.calls; len(rest) > 0; {
			c.progress()
			rest = c.step(rest)
		}
		c.node.lastProgress.Store(0)
		clear(c.calls)
	}
}

// progress restarts the time after which the disk counts as frozen. A frozen disk may hold up a
// lookup before any commit begins.
func (c *committer) progress() { c.node.lastProgress.Store(max(int64(time.Since(c.node.opened)), 1)) }

// step processes the calls up to the first one that needs a commit of its own: a task, or
// a call of a higher epoch. It returns the calls that are left.
func (c *committer) step(calls []*coord.Call) []*coord.Call {
	n := c.node
	at := slices.IndexFunc(calls, func(call *coord.Call) bool { return call.Kind == callTask || n.epoch.behind(call.Epoch) })
	if at < 0 {
		at = len(calls)
	}
	if at > 0 {
		c.process(calls[:at])
		return calls[at:]
	}
	call := calls[0]
	if n.epoch.behind(call.Epoch) {
		b := n.newBatch()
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

// process decides on calls of the current epoch and commits the changes.
func (c *committer) process(calls []*coord.Call) {
	n := c.node
	now, wall, size := time.Now(), n.opts.Wall(), int64(0)
	c.tick()
	rejection := n.space.rejection()
	for _, call := range calls {
		var err error
		switch {
		case call.Kind == coord.CallHead || call.Kind == coord.CallRead:
			n.read(call) // it waited here for its epoch
			continue
		case rejection != nil && needsSpace(call):
			err = rejection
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
		n.space.write(size)
		n.commits.written.Add(size)
		c.commit()
	}
}

// tick gives the next batch a moment of its own.
func (c *committer) tick() { c.now.clock = max(c.node.clock(), c.now.clock+1) }

// decide finishes a call that changes nothing, and adds others to the batch. If it returns
// an error, the caller finishes the call.
func (c *committer) decide(call *coord.Call, wall time.Time) error {
	n := c.node
	if err := n.epoch.check(call.Epoch); err != nil {
		return err
	}
	if err := c.now.checkAge(call); err != nil {
		return err
	}
	if err := checkMutation(call); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	key := coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}
	at, staged := c.byKey[key]
	lowWater := n.lowWaterMarks.of(call.Token)
	var current *entry
	if staged {
		current, lowWater = c.changes[at].after, max(lowWater, c.changes[at].lowWater)
	} else {
		wanted := wantedBytes(call)
		if current = (&entry{key: n.keyOf(call)}); !n.cache.lookUp(current, wanted) {
			c.progress()
			if err := n.load(current, &c.key, wanted); err != nil {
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
			if mutant.Planted == mutant.PrepareFromDisk {
				before := &entry{key: current.key}
				_ = n.load(before, &c.key, wantedBytes(call))
				found = response{found: before, value: before.value, valued: before.known}
			}
		}
		return c.prepare(call, &key, found, lowWater)
	case coord.CallDrop:
		store = current.head.Compare(&call.Version.Head) == 0
	default:
		var err error
		if store, err = acceptor.Admit(&current.head, lowWater, n.promises.Of(&key), &call.Version.Head, call.Intent, wall, n.opts.MaxClockOffset); err != nil {
			return err
		}
		c.cover(&key, n.promises.Accept(&key, &call.Version.Head, store, c.now.clock))
	}
	if !store && !staged {
		call.Held, call.Age = coord.Version{Head: current.head}, max(c.now.clock-current.changed, 1)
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

// prepare promises the ballot of a call. The response waits for the batch, because it may
// contain what the batch writes, and the number that covers the promise.
func (c *committer) prepare(call *coord.Call, key *coord.Position, found response, lowWater int64) error {
	n := c.node
	_, found.undecided = n.promises.Report(key, &found.found.head, lowWater)
	cover, err := n.promises.Prepare(key, call.Version.Ballot(), call.Intent, call.Repeats, &found.found.head, lowWater, c.now.clock, call.Hold)
	if err != nil {
		return err
	}
	c.cover(key, cover)
	found.valued = found.valued && found.found.size <= coord.ShortValueBytes
	c.waiting = append(c.waiting, call)
	c.responses = append(c.responses, found)
	return nil
}

// cover makes a promise durable with the next commit.
func (c *committer) cover(key *coord.Position, cover acceptor.Cover) {
	c.promise = max(c.promise, cover.Stored)
	if cover.LowWaterMark != 0 {
		c.lowWaterMarks = append(c.lowWaterMarks, coord.LowWaterMark{Range: coord.RangeOf(key.Token), Timestamp: cover.LowWaterMark})
	}
}

// checkMutation returns an error if an apply or drop is malformed.
func checkMutation(call *coord.Call) error {
	if err := checkKey(call.Keyspace, call.Key); err != nil {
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

// checkAge rejects a mutation that was sent to another incarnation of the node, or too
// long ago: it may be older than a deletion that was dropped since.
func (m moment) checkAge(call *coord.Call) error {
	switch age := m.clock - call.NodeClock; {
	case call.Incarnation == 0, mutant.Planted == mutant.NoMessageBound:
		return nil
	case call.Incarnation != m.incarnation:
		return fmt.Errorf("%w, %w: the message was sent to incarnation %d of the node, this is incarnation %d",
			coord.ErrReplicaRejected, coord.ErrReplicaUnavailable, call.Incarnation, m.incarnation)
	case age > coord.MessageLifetime:
		return fmt.Errorf("%w: the message is %v old", coord.ErrReplicaRejected, age.Round(time.Millisecond))
	}
	return nil
}

// stage makes a call's effect the result of a change.
func (c *committer) stage(ch *change, current *entry, call *coord.Call, wall time.Time) {
	ch.after = &entry{key: current.key, changed: c.now.clock}
	if call.Version.History != nil && call.Version.Change() == current.head.Change() {
		ch.after.changed = current.changed // the same value was proposed again
	}
	ch.value = nil
	if mutant.Planted == mutant.DroppedTombstone && call.Version.Tombstone {
		return
	}
	if call.Kind == coord.CallApply {
		ch.after.held, ch.value = c.node.own(call), call.Version.Value
		ch.reported = ch.reported || call.Intent.Reported()
		if lock := current.head.Lock; lock != nil && call.Version.Lock == nil && call.Intent == coord.IntentPropose {
			c.node.claims.End(&current.key, lock.Since) // the transaction has unlocked the key
		}
	} else if current.head.Tombstone || current.head.Expired(wall) {
		ch.lowWater = max(ch.lowWater, current.head.Timestamp)
	}
}

// own returns what a call stores. It shares no memory with the call, unless that was owned.
func (n *Node) own(call *coord.Call) held {
	v := &call.Version
	h := held{head: v.Head, size: len(v.Value), known: len(v.Value) <= inlineBytes}
	if h.known {
		h.value = v.Value
	}
	if !call.Owned {
		h.value = slices.Clone(h.value)
		h.head.Writer.ID = n.ids.string(h.head.Writer.ID)
		h.head.Clock = slices.Clone(h.head.Clock)
		for i := range h.head.Clock {
			h.head.Clock[i].ID = n.ids.string(h.head.Clock[i].ID)
		}
	}
	return h
}

// commit writes all changes in one batch and completes the calls that waited for it.
func (c *committer) commit() {
	n := c.node
	b := n.newBatch()
	defer b.Close()
	var created int64
	for i := range c.changes {
		created += c.write(b, &c.changes[i])
	}
	n.changes.trim(b, time.Since(n.opened))
	if created != 0 {
		b.setNumber(keyCountKey, uint64(n.keys.Load()+created))
	}
	if c.promise != 0 {
		b.setNumber(promiseKey, uint64(c.promise))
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
		n.keys.Add(created)
		n.tree.committed(c.changes, c.now.clock)
		n.changes.publish()
	}
	for i, a := range c.responses {
		call := c.inFlight.take(i)
		switch {
		case call == nil:
			continue
		case mutant.Planted == mutant.DroppedTombstone && call.Kind == coord.CallApply:
			call.Held = coord.Version{Head: call.Version.Head}
		case err == nil && a.found == nil:
			call.Held = coord.Version{Head: c.changes[a.change].after.head}
		case err == nil:
			call.Held, call.Valued, call.Undecided = coord.Version{Head: a.found.head}, a.valued, a.undecided
			if a.valued {
				call.Held.Value = bytes.Clone(a.value)
			}
			call.LowWaterMark, call.Age = n.lowWaterMarks.of(call.Token), c.now.clock-a.found.changed
			call.OldestPriority = n.claims.Meet(&a.found.key, coord.Priority{}, 0)
		}
		call.Finish(err)
	}
	c.inFlight.set(nil)
	clear(c.changes)
	clear(c.waiting)
	clear(c.responses)
	clear(c.byKey)
	c.changes, c.waiting, c.responses, c.lowWaterMarks, c.promise = c.changes[:0], c.waiting[:0], c.responses[:0], c.lowWaterMarks[:0], 0
}

// makeDurable commits the batch. Its changes become visible if that succeeds.
func (c *committer) makeDurable(b *batch) error {
	n, began := c.node, time.Now()
	n.committing.Lock()
	defer n.committing.Unlock()
	position := n.synced.stage(b)
	if err := b.commit(); err != nil {
		return err
	}
	n.synced.position.Store(position)
	for i := range c.changes {
		n.cache.commit(c.changes[i].after)
	}
	n.committed.Store(int64(c.now.clock))
	n.commits.count.Add(1)
	n.commits.nanoseconds.Add(int64(time.Since(began)))
	return nil
}

// write adds a change to a batch, and returns how many keys it creates: -1 if it removes one.
func (c *committer) write(b *batch, ch *change) (created int64) {
	n, before, after := c.node, ch.before, ch.after
	key := &after.key
	c.key = appendKey(c.key[:0], nsRecord, key.Token, key.Keyspace, key.Key)
	if ch.lowWater != 0 {
		n.lowWaterMarks.raise(coord.RangeOf(key.Token), ch.lowWater, b)
	}
	if before.head.Exists() {
		created--
	}
	if after.head.Exists() {
		created++
		c.record = appendRecord(c.record[:0], &after.held, ch.value, cmp.Or(ch.stored, c.now))
		b.set(c.key, c.record)
	} else if before.head.Exists() {
		b.remove(c.key)
	}
	c.key[0] = nsValue
	if after.size > inlineBytes {
		b.set(c.key, ch.value)
	} else if before.size > inlineBytes {
		b.remove(c.key)
	}
	if created != 0 {
		if c.key = appendIndexKey(c.key[:0], key); created > 0 {
			b.set(c.key, nil)
		} else {
			b.remove(c.key)
		}
	}
	if before.head.Expires != 0 || after.head.Expires != 0 {
		c.indexExpiry(b, before, after)
	}
	if ch.reported && after.head.Exists() {
		n.changes.add(b, key, &after.head)
	}
	if before.head.Exists() && (after.head.Tombstone || after.head.Stripped || !after.head.Exists()) {
		n.commits.deleted.Add(keyBytes(key.Keyspace, key.Key, before.size))
	}
	return created
}
