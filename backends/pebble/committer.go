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

	// now is the node's incarnation and running time, which each record of the batch stores. It rises with each batch.
	now   coord.Moment
	batch batch

	prefetcher prefetcher

	key, record []byte // key and record are reusable buffers.

	// Other goroutines read the following fields.
	opened time.Time
	// lastProgress is when the current commit or lookup began, counted from the field opened. 0 means idle.
	lastProgress         atomic.Int64
	commits, commitNanos atomic.Int64
}

// batch is the state of one group commit, from the first accepted call to the responses.
type batch struct {
	changes     []change
	byKey       map[coord.Position]int // byKey has the index in changes of each key that a call has changed.
	treeChanges []hashtree.Change      // treeChanges go to the hash tree and its log.

	waiting   []*coord.Call // waiting has the calls that are finished after the commit.
	responses []response    // responses[i] is what waiting[i] receives.

	// These fields make the batch's Paxos promises survive a restart (see acceptor.Cover).
	promiseBound  int64 // promiseBound is the new upper bound of the promised timestamps, or 0 if the bound stays.
	lowWaterMarks []coord.LowWaterMark
}

// reset empties the batch, and keeps its memory for the next one.
func (b *batch) reset() {
	clear(b.byKey)
	*b = batch{
		changes:       emptied(b.changes),
		byKey:         b.byKey,
		treeChanges:   emptied(b.treeChanges),
		waiting:       emptied(b.waiting),
		responses:     emptied(b.responses),
		lowWaterMarks: emptied(b.lowWaterMarks),
	}
}

// emptied returns s with length 0. The elements are zeroed, so that they keep no values alive.
func emptied[T any](s []T) []T {
	clear(s)
	return s[:0]
}

// respondAfterCommit makes a call wait until the batch is durable.
func (b *batch) respondAfterCommit(call *coord.Call, r response) {
	b.waiting = append(b.waiting, call)
	b.responses = append(b.responses, r)
}

// persistPromise adds what must be stored so that a Paxos promise for a key survives a restart.
func (b *batch) persistPromise(key *coord.Position, cover acceptor.Cover) {
	b.promiseBound = max(b.promiseBound, cover.Stored)
	if cover.LowWaterMark != 0 {
		b.lowWaterMarks = append(b.lowWaterMarks, coord.LowWaterMark{
			Range: coord.RangeOf(key.Token), Timestamp: cover.LowWaterMark,
		})
	}
}

// change is what a batch does to one key.
type change struct {
	before, after *entry
	// beforeStored, if not zero, is when the node stored the version before. That saves a drop the read of the record.
	beforeStored coord.Moment
	// value is the key's new value. It points into the call's buffer, so it is valid only until that call ends.
	value []byte
	// lowWater is the highest timestamp of a tombstone or expired version that the batch drops for the key, or 0.
	lowWater int64
	// applied is set if the batch writes a version of the key, even if the batch then drops that version.
	applied bool
	// logged is set if the change enters the change log, from which watchers learn of it.
	logged bool
	// stored, if not zero, is written as the record's time of storing instead of the batch's time. The field is set
	// when only an expired value is removed, which must not make the record look new.
	stored coord.Moment
}

// response is what a call receives once the batch is durable.
type response struct {
	change int // change is the index in batch.changes, for a call that writes or removes a key.

	// The remaining fields are set for a Paxos prepare.
	current       *entry // current is the key's version, including earlier writes in the same batch.
	value         []byte // value is the value of current, if includesValue is set.
	includesValue bool
	undecided     int64 // undecided bounds the timestamps of earlier rounds in flight; see coord.Call.Undecided.
}

func newCommitter(n *Node, maxBytes int64) *committer {
	return &committer{
		node:     n,
		maxBytes: maxBytes,
		now:      coord.Moment{Incarnation: n.clock.incarnation},
		batch:    batch{byKey: make(map[coord.Position]int)},
		opened:   time.Now(),
	}
}

// run commits the queued calls. It must not recover from a panic: the versions in memory and the hash tree may then
// differ from the disk, and later commits would rest on them. A restart rebuilds both from the disk.
func (c *committer) run() {
	var calls []*coord.Call
	for {
		calls = c.node.calls.writes.take(calls[:0], maxBatchCalls, c.maxBytes)
		if len(calls) == 0 {
			return // The queue is closed.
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

	// A disk on which every commit takes that long would otherwise seem to recover between any two commits.
	commits := c.node.db.latency
	if took := commits.Last(); took >= stalledAfter && commits.Slow() > 0 {
		return took
	}
	return 0
}

// step processes a prefix of the queued calls, and returns the remaining calls.
func (c *committer) step(calls []*coord.Call) []*coord.Call {
	n := c.node

	// A task or a new epoch ends the batch. Whoever sent it relies on all earlier writes being committed.
	end := slices.IndexFunc(calls, func(call *coord.Call) bool {
		return call.Kind == callTask || n.epoch.behind(call.Epoch)
	})
	if end < 0 {
		end = len(calls)
	}
	if end > 0 {
		c.process(calls[:end])
		return calls[end:]
	}

	// A new epoch is stored before its first call runs. Otherwise a restart would admit older epochs again.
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
		return calls // The call now has the node's epoch, and begins the next batch.
	}

	// A task runs even with a stale epoch, and its caller is told afterwards. One that must not run checks for itself.
	err := call.Caller.(*task).do()
	if err == nil {
		err = n.epoch.check(call.Epoch)
	}
	call.Finish(err)
	return calls[1:]
}

// process accepts or rejects calls, and commits the changes as one batch. No call is ahead of the node's epoch, because
// step has stored any newer epoch before.
func (c *committer) process(calls []*coord.Call) {
	n := c.node
	now := time.Now()
	wall := n.opts.Wall()
	c.tick()

	var size int64
	c.prefetcher.now = now
	for i, call := range calls {
		c.prefetcher.remaining = calls[i:]
		switch {
		case call.Kind == coord.CallHead || call.Kind == coord.CallRead:
			// The read was queued here only to have its epoch stored, which is done. read checks the deadline itself.
			n.read(call)
		case expired(call, now):
			call.Finish(errLate)
		default:
			size += callBytes(call)
			if err := c.decide(call, wall); err != nil {
				call.Finish(err)
			}
		}
	}
	c.prefetcher = prefetcher{}

	if len(c.batch.waiting) > 0 {
		n.space.Write(size) // A burst of writes could fill the disk between two periodic measurements.
		c.commit()
	}
}

// tick advances the running time that the next batch's records store, to a value above that of every earlier batch.
func (c *committer) tick() { c.now.Clock = max(c.node.clock.now(), c.now.Clock+1) }

// decide handles an apply, a drop or a prepare. It either adds the call to the batch, or finishes the call at once.
// If decide returns an error, the caller must finish the call.
func (c *committer) decide(call *coord.Call, wall time.Time) error {
	if err := c.checkCall(call); err != nil {
		return err
	}
	key := coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}
	state, err := c.stateOf(call, &key)
	if err != nil {
		return err
	}
	current := state.current

	var changesKey bool
	switch call.Kind {
	case coord.CallPrepare:
		return c.prepare(call, &key, state)
	case coord.CallDrop:
		// A version that has arrived since the caller chose the key must survive.
		changesKey = current.head.Compare(&call.Version.Head) == 0
	default:
		// An apply changes the key only if its version is higher than the current one.
		changesKey, err = c.accept(call, &key, state, wall)
		if err != nil {
			return err
		}
	}

	switch {
	case changesKey:
		c.stageCall(call, state, wall)
	case state.staged:
		// The response names a version of this batch, which a crash could still lose.
		c.batch.respondAfterCommit(call, response{change: state.change})
	default:
		// The current version is durable already. A positive age tells the caller that nothing has changed.
		call.Held = coord.Version{Head: current.head}
		call.Age = max(c.now.Clock-current.changedAt, 1)
		call.Finish(nil)
	}
	return nil
}

// checkCall makes the checks of an apply, a drop or a prepare that do not depend on the key's version.
func (c *committer) checkCall(call *coord.Call) error {
	if err := c.node.epoch.check(call.Epoch); err != nil {
		return err
	}
	if err := checkAge(call, c.now); err != nil {
		return err
	}
	if err := checkMutation(call); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	return c.node.forgetter.admit(call)
}

// keyState is a key as the next call of a batch must see it: with the effects of the batch's earlier calls.
type keyState struct {
	current  *entry
	lowWater int64 // lowWater is the timestamp that a new version must exceed.
	staged   bool  // staged is set if the batch changes the key, so that current is not durable yet.
	change   int   // change is the index in batch.changes, if staged is set.
}

// stateOf finds the key of a call in the batch, or else among the committed keys.
func (c *committer) stateOf(call *coord.Call, key *coord.Position) (keyState, error) {
	lowWater := c.node.lowWaterMarks.of(call.Token)
	if at, staged := c.batch.byKey[*key]; staged {
		ch := &c.batch.changes[at]
		// A drop in this batch has not raised the range's mark yet, but must keep older versions out already.
		return keyState{current: ch.after, lowWater: max(lowWater, ch.lowWater), staged: true, change: at}, nil
	}

	current, err := c.prefetcher.committed(c, call)
	if err != nil {
		return keyState{}, fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	return keyState{current: current, lowWater: lowWater}, nil
}

// load fills in e with the committed version of e.key, and with the value if that has at most valueLimit bytes.
func (c *committer) load(e *entry, valueLimit int) error {
	if c.node.records.cache.lookUp(e, valueLimit) {
		return nil
	}
	c.progress()
	return c.node.records.load(e, &c.key, valueLimit)
}

// accept reports whether the version of an apply replaces the key's current version. It is phase 2 of Paxos.
func (c *committer) accept(call *coord.Call, key *coord.Position, state keyState, wall time.Time) (bool, error) {
	n := c.node
	current := &state.current.head
	if !current.Exists() && n.refusesNewKeys(key.Keyspace) {
		return false, errTenantDeleted // A late write would stay on the disk after the tenant's keys were pruned.
	}

	incoming := &call.Version.Head
	replaces, err := acceptor.Admit(
		current, state.lowWater, n.promises.Of(key), incoming, call.Intent, wall, n.opts.MaxClockOffset)
	if err != nil {
		return false, err
	}

	// A call's share of the disk's reserve depends on the current version, which Node.Do did not know.
	// A version that is not stored needs no space.
	if err := n.space.Admit(call, current); err != nil && replaces {
		return false, err
	}

	cover := n.promises.Accept(key, incoming, replaces, c.now.Clock)
	c.batch.persistPromise(key, cover)
	return replaces, nil
}

// prepare promises the Paxos ballot of a call. The response waits for the commit, because the promise must be
// durable, and the response may contain a version that the batch writes.
func (c *committer) prepare(call *coord.Call, key *coord.Position, state keyState) error {
	n := c.node
	r := response{current: state.current, value: state.current.value, includesValue: state.current.loaded}
	if state.staged {
		// A staged entry lacks a value above inlineBytes, but the change always has the value.
		r.value = c.batch.changes[state.change].value
		r.includesValue = true
	}
	if r.current.size > coord.ShortValueBytes {
		r.includesValue = false // A proposer that needs a long value reads it separately.
	}
	if r.includesValue {
		// A staged value belongs to an earlier call of the batch, whose caller may reuse it before this call ends.
		r.value = bytes.Clone(r.value)
	}

	// The report precedes the promise. Otherwise this very ballot would count as an undecided earlier round.
	head := &r.current.head
	_, r.undecided = n.promises.Report(key, head, state.lowWater)
	cover, err := n.promises.Prepare(
		key, call.Version.Ballot(), call.Intent, call.Repeats, head, state.lowWater, c.now.Clock, call.Hold)
	if err != nil {
		return err
	}

	c.batch.persistPromise(key, cover)
	c.batch.respondAfterCommit(call, r)
	return nil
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
	if call.Incarnation == 0 {
		return nil // The call names no heartbeat from which to count its age.
	}
	if call.Incarnation != now.Incarnation {
		return fmt.Errorf("%w, %w: the message was sent to incarnation %d of the node, this is incarnation %d",
			coord.ErrReplicaRejected, coord.ErrReplicaUnavailable, call.Incarnation, now.Incarnation)
	}
	if age := now.Clock - call.NodeClock; age > coord.MessageLifetime {
		return fmt.Errorf("%w: the message is %v old", coord.ErrReplicaRejected, age.Round(time.Millisecond))
	}
	return nil
}

// stageCall adds an accepted apply or drop to the batch. All calls for one key share one change.
func (c *committer) stageCall(call *coord.Call, state keyState, wall time.Time) {
	at := state.change
	if !state.staged {
		at = len(c.batch.changes)
		c.batch.changes = append(c.batch.changes, change{before: state.current})
		c.batch.byKey[state.current.key] = at
	}

	ch := &c.batch.changes[at]
	if call.Kind == coord.CallApply && call.Version.Stripped {
		c.stageStripped(ch, state.current, call, wall)
	} else {
		c.stage(ch, state.current, call, wall)
	}
	c.batch.respondAfterCommit(call, response{change: at})
}

// stage records in ch the state that the key will have after an apply or a drop.
func (c *committer) stage(ch *change, current *entry, call *coord.Call, wall time.Time) {
	ch.after = &entry{key: current.key, changedAt: c.now.Clock}
	ch.value = nil

	// Paxos may propose the stored value again under a new ballot. If that reset the age, it would extend a lease.
	// Such a version has a history, which names the same change.
	reproposed := current.head.Exists() && call.Version.History != nil && call.Version.Change() == current.head.Change()
	if reproposed {
		ch.after.changedAt = current.changedAt
	}

	if call.Kind == coord.CallDrop {
		if c.dropRaisesLowWater(current, wall) {
			// A new write must still get a higher timestamp than the tombstone, which other replicas may hold.
			ch.lowWater = max(ch.lowWater, current.head.Timestamp)
		}
		return
	}

	ch.after.storedVersion = c.node.records.retain(call)
	ch.value = call.Version.Value
	ch.applied = true
	ch.logged = ch.logged || call.Intent.Reported() // Watches need every change, but no repair of an earlier one.

	// A transaction that unlocks the key no longer waits for it. Its claim would only hold up later transactions.
	// Unlocks are Paxos proposals. If a plain write replaces the lock instead, the transaction must lock the key again.
	oldLock := current.head.Lock
	newLock := call.Version.Lock
	unlocks := oldLock != nil && (newLock == nil || newLock.Since != oldLock.Since)
	if unlocks && call.Intent == coord.IntentPropose {
		c.node.claims.End(&current.key, oldLock.Since)
	}
}

// dropRaisesLowWater reports whether the low-water mark must take over the timestamp of a version that is dropped.
// Without the mark, a new write could get a lower timestamp, and lose against a tombstone on another replica.
func (c *committer) dropRaisesLowWater(e *entry, wall time.Time) bool {
	if c.node.pins.MayDropEarly(&e.key, &e.head, e.changedAt) {
		// The promise of a placeholder's ballot keeps later versions above it.
		// A mark this recent would preempt the range's writes.
		return false
	}
	return e.head.Tombstone || e.head.Expired(wall) || coord.EndsByAge(e.key.Key, &e.head)
}

// commit writes the batch to the database, finishes the waiting calls, and begins the next batch.
func (c *committer) commit() {
	n := c.node
	b := n.db.newBatch()
	defer b.Close()

	// Prepares below the stored bound of all promises need no write. Then nothing may be added to b either:
	// a change log that was trimmed only in memory would come back with a hole after a restart.
	needsWrite := len(c.batch.changes) > 0 || c.batch.promiseBound != 0 || len(c.batch.lowWaterMarks) > 0
	var created int64
	if needsWrite {
		created = c.writeBatch(b)
	}

	// From here on, another goroutine may finish the calls, so that their deadlines hold even if the disk hangs.
	c.inFlight.set(c.batch.waiting)

	var err error
	if needsWrite {
		err = c.makeDurable(b)
	}
	if err == nil { // Repair and watchers must see only what a crash cannot take back.
		n.records.count.Add(created)
		n.tree.Apply(c.batch.treeChanges)
		n.changes.Publish()
	}

	for i := range c.batch.responses {
		call := c.inFlight.take(i)
		if call == nil {
			continue // The call's deadline, or the node's failure, has finished it already.
		}
		if err == nil {
			c.fillResponse(call, &c.batch.responses[i])
		}
		call.Finish(err)
	}

	c.inFlight.set(nil)
	c.batch.reset()
}

// writeBatch adds the batch's changes and promises to b, and trims the change logs. The caller must commit b.
// The result is by how much the number of keys grows.
func (c *committer) writeBatch(b *layout.Batch) (created int64) {
	n := c.node
	for i := range c.batch.changes {
		created += c.writeChange(b, &c.batch.changes[i])
	}
	n.tree.Log(b, c.batch.treeChanges)
	n.changes.Trim(b)
	if created != 0 {
		b.PutNumber(layout.KeyCountKey, uint64(n.records.count.Load()+created))
	}

	if c.batch.promiseBound != 0 {
		b.PutNumber(layout.PromiseKey, uint64(c.batch.promiseBound))
	}
	for _, mark := range c.batch.lowWaterMarks {
		n.lowWaterMarks.raise(mark.Range, mark.Timestamp, b)
	}
	return created
}

// fillResponse sets the response of a call whose batch is durable.
func (c *committer) fillResponse(call *coord.Call, r *response) {
	if call.Kind != coord.CallPrepare {
		call.Held = coord.Version{Head: c.batch.changes[r.change].after.head}
		return
	}

	call.Held = coord.Version{Head: r.current.head}
	call.Valued = r.includesValue
	if r.includesValue {
		call.Held.Value = r.value
	}
	call.Undecided = r.undecided
	call.LowWaterMark = c.node.lowWaterMarks.of(call.Token)
	call.Age = c.now.Clock - r.current.changedAt
	call.OldestPriority = c.node.claims.Meet(&r.current.key, coord.Priority{}, 0)
}

// makeDurable commits b. On success, makeDurable shows the batch's changes to readers.
func (c *committer) makeDurable(b *layout.Batch) error {
	n := c.node
	began := time.Now()

	// Pebble shows records before they are synced. A reader that meets such a record waits for this lock.
	n.records.committing.Lock()
	defer n.records.committing.Unlock()

	// By a commit's number, coordinators detect a disk that has lost the commit. Only synced commits are numbered,
	// because a node that does not sync may lose commits at any time.
	position := n.disk.State().Synced
	if n.opts.Sync {
		position = n.disk.Stage(b)
	}
	if err := n.db.commit(b); err != nil {
		return err
	}
	n.disk.Committed(position)

	for i := range c.batch.changes {
		n.records.cache.commit(c.batch.changes[i].after)
	}
	n.records.committed.Store(int64(c.now.Clock))

	c.commits.Add(1)
	c.commitNanos.Add(int64(time.Since(began)))
	return nil
}

// writeChange adds a key's record to b, with everything that is derived from the record.
// The result is 1 if the change creates the key, -1 if it removes the key, and otherwise 0.
func (c *committer) writeChange(b *layout.Batch, ch *change) (created int64) {
	n := c.node
	before, after := ch.before, ch.after
	key := &after.key
	c.batch.treeChanges = append(c.batch.treeChanges, hashtree.Change{
		Key: key, Before: &before.head, After: &after.head, SizeBefore: before.size, SizeAfter: after.size,
	})

	// The low-water mark replaces a dropped tombstone in the same commit, so that no crash leaves neither.
	if ch.lowWater != 0 {
		n.lowWaterMarks.raise(coord.RangeOf(key.Token), ch.lowWater, b)
		c.noteDrop(b, ch)
	}
	n.pins.NoteChange(key, &before.head, &after.head, before.changedAt, c.now.Clock)
	n.journal.note(ch, c.now)
	c.writeRecord(b, ch)
	created = c.writeKeyIndexes(b, ch)
	n.garbage.Update(b, key, &before.head, &after.head)

	if before.head.Expires != 0 || after.head.Expires != 0 {
		n.expiries.Update(b, key, &before.head, &after.head, after.size)
		// A copy that arrives after its expiry is logged now, because reportExpired does not return to the copy.
		if !ch.logged && expiry.Indexed(&after.head) {
			ch.logged = n.reporter.Passed(expiry.Position{At: after.head.Expires, Key: *key})
		}
	}
	if ch.logged && after.head.Exists() { // A key that the batch has dropped again has no version to log.
		n.changes.Add(b, key, &after.head)
	}

	if freed := ch.freedBytes(); freed != 0 {
		n.space.Deleted.Add(freed) // The eraser frees the space when enough has added up.
	}
	n.eraser.noteChange(b, ch)
	return created
}

// writeRecord stores or removes a key's record, and the value that is stored apart if it is above inlineBytes.
func (c *committer) writeRecord(b *layout.Batch, ch *change) {
	before, after := ch.before, ch.after
	c.key = layout.AppendKey(c.key[:0], layout.Record, &after.key)
	if after.head.Exists() {
		c.record = appendRecord(c.record[:0], &after.storedVersion, ch.value, cmp.Or(ch.stored, c.now))
		b.Put(c.key, c.record)
	} else if before.head.Exists() {
		b.Remove(c.key)
	}

	c.key[0] = layout.Value // The two Pebble keys differ only in their namespace.
	if after.size > inlineBytes {
		b.Put(c.key, ch.value)
	} else if before.size > inlineBytes {
		b.Remove(c.key)
	}
}

// writeKeyIndexes updates the indexes by name and by keyspace, and returns by how much the number of keys grows.
func (c *committer) writeKeyIndexes(b *layout.Batch, ch *change) (created int64) {
	names := &c.node.names
	key := &ch.after.key
	existed := ch.before.head.Exists()
	exists := ch.after.head.Exists()
	if exists && (!existed || names.Heads.Begun()) { // An entry without a head is the same after an overwrite.
		names.add(b, key, &record{ch.after.storedVersion, cmp.Or(ch.stored, c.now)})
	}
	if exists == existed {
		return 0 // The index by keyspace holds no versions.
	}

	c.key = layout.AppendIndexKey(c.key[:0], key)
	if !exists {
		names.Remove(b, key)
		b.Remove(c.key)
		return -1
	}
	b.Put(c.key, nil)
	c.node.forgetter.note(key)
	return 1
}

// freedBytes estimates how much the change deletes: a whole value, or elements of a collection.
func (ch *change) freedBytes() int64 {
	before, after := ch.before, ch.after
	valueGone := after.head.Tombstone || after.head.Stripped || !after.head.Exists()
	if before.head.Exists() && valueGone {
		return hashtree.KeyBytes(&after.key, before.size)
	}
	if after.head.Type != coord.TypeString && after.size < before.size {
		return int64(before.size - after.size)
	}
	return 0
}
