package pebble

import (
	"bytes"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/claims"
	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
)

// batch accepts or rejects the waiting applies, drops, Paxos prepares and multi-key rounds (batch_round.go), and
// commits them together (group commit). Only the committer uses it.
type batch struct {
	records       *records
	epoch         *epochState
	catalog       *catalog
	horizon       *horizon
	promises      *promises
	multiKey      *multiKeyPromises
	lowWaterMarks *lowWaterMarks
	pins          *pins
	claims        *claims.Table
	reports       *reportLog
	space         *space.Monitor
	checker       *checker
	read          func(*coord.Call)

	wall           func() time.Time
	maxClockOffset time.Duration

	// The following fields belong to one commit, and keep their memory for the next one.
	prefetcher prefetcher
	byKey      map[coord.Position]int // byKey has the index in writer.changes of each key that a call has changed.
	waiting    []*coord.Call          // waiting has the calls that are finished after the commit.
	responses  []response             // responses[i] is what waiting[i] receives.
	inFlight   inFlight
	round      roundState

	roundValues roundValues
}

// response is what a call receives once the commit is durable.
type response struct {
	change int // change is the index in writer.changes, for a call that writes or removes a key.
	// held is the key's version. For a prepare, that includes the earlier writes of the batch, and otherwise all.
	held *entry

	// The remaining fields are set for a prepare.
	value         []byte // value is the value of held, if includesValue is set.
	includesValue bool
	admitted      bool  // admitted is the answer to coord.Call.Asks.
	undecided     int64 // undecided bounds the timestamps of earlier rounds in flight; see coord.Call.Undecided.

	reports []coord.KeyReport // reports is the whole response to the prepare of a multi-key round.
}

// commit decides on calls, commits their changes, and finishes them. No call is ahead of the node's epoch.
func (b *batch) commit(cs *criticalSection, calls []*coord.Call) {
	err := cs.commit(writes, func(w *writer) error {
		b.decideAll(w, calls, &cs.stall)
		// Once Pebble has its own copy of the values, another goroutine may finish the calls. So their deadlines
		// hold even if the disk hangs.
		w.sealed = func() { b.inFlight.set(b.waiting) }
		return nil
	})

	for i := range b.responses {
		call := b.inFlight.take(i)
		if call == nil {
			continue // The call's deadline, or the node's failure, has finished it already.
		}
		if err == nil {
			b.fillResponse(call, &b.responses[i], cs.now)
		}
		call.Finish(err)
	}

	b.inFlight.set(nil)
	clear(b.byKey)
	b.waiting = emptied(b.waiting)
	b.responses = emptied(b.responses)
}

// decideAll finishes each call, or makes it wait for the commit.
func (b *batch) decideAll(w *writer, calls []*coord.Call, stall *stallDetector) {
	now := time.Now()
	wall := b.wall()
	b.prefetcher = prefetcher{records: b.records, stall: stall, now: now}

	var size int64
	for i, call := range calls {
		b.prefetcher.remaining = calls[i:]
		switch {
		case call.Kind == coord.CallHead || call.Kind == coord.CallRead:
			// The read was queued here only to have its epoch stored, which is done. read checks the deadline itself.
			b.read(call)
		case call.Kind == coord.CallReleaseKeys:
			// Even a late release spares the keys a recovery.
			b.release(w, call)
		case expired(call, now):
			call.Finish(errLate)
		default:
			size += callBytes(call)
			if err := b.decide(w, call, wall); err != nil {
				call.Finish(err)
			}
		}
	}
	b.prefetcher = prefetcher{}
	b.roundValues.read(b.records.db, stall)

	if !w.Empty() {
		b.multiKey.removeEnded(w)
	}
	if len(b.waiting) > 0 {
		b.space.Write(size) // A burst of writes could fill the disk between two periodic measurements.
	}
	for i, call := range b.waiting {
		writes := call.Kind == coord.CallApply || call.Kind == coord.CallDrop
		if writes && b.responses[i].held == nil {
			b.responses[i].held = w.changes[b.responses[i].change].after
		}
	}
}

// decide handles an apply, a drop, a prepare or an accept. It either makes the call wait for the commit, or finishes
// it at once. If decide returns an error, the caller must finish the call.
func (b *batch) decide(w *writer, call *coord.Call, wall time.Time) error {
	if hasRound(call) {
		return b.decideRound(w, call)
	}
	if err := b.checkCall(call, w.now); err != nil {
		return err
	}
	key := coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}
	if err := b.multiKey.Guard(call, &key, w.now.Clock); err != nil {
		return err
	}
	state, err := b.stateOf(w, call, 0)
	if err != nil {
		return err
	}
	current := state.current

	var changesKey bool
	switch call.Kind {
	case coord.CallPrepare:
		return b.prepare(w, call, &key, state)
	case coord.CallDrop:
		// A version that has arrived since the caller chose the key must survive.
		changesKey = current.head.Compare(&call.Version.Head) == 0
	default:
		// An apply changes the key only if its version is higher than the current one.
		changesKey, err = b.accept(w, call, &key, state, wall)
		if err != nil {
			return err
		}
		if !changesKey {
			b.reports.pass(w, current, &call.Version, parsedOf(call))
		}
	}

	switch {
	case changesKey:
		return b.stage(w, call, state, wall)
	case state.staged:
		// The response names a version of this commit, which a crash could still lose.
		b.respondAfterCommit(call, response{change: state.change})
	default:
		// The current version is durable already. A positive age tells the caller that nothing has changed.
		call.Held = coord.Version{Head: current.head}
		call.Age = max(w.now.Clock-current.changedAt, 1)
		if call.Kind == coord.CallApply && call.Version.Named().Exists() && !w.Empty() {
			// The commit may have the bound by which the node knows after a crash that it has forgotten this vote.
			b.respondAfterCommit(call, response{held: current})
			return nil
		}
		call.Finish(nil)
	}
	return nil
}

// respondAfterCommit makes a call wait until the commit is durable.
func (b *batch) respondAfterCommit(call *coord.Call, r response) {
	b.waiting = append(b.waiting, call)
	b.responses = append(b.responses, r)
}

// checkCall makes the checks of an apply, a drop or a prepare that do not depend on the key's version.
func (b *batch) checkCall(call *coord.Call, now coord.Moment) error {
	if err := b.checkSender(call, now); err != nil {
		return err
	}
	if err := checkMutation(call); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	return b.horizon.admit(call)
}

// checkSender rejects a call that was sent under an earlier ring, or too long ago.
func (b *batch) checkSender(call *coord.Call, now coord.Moment) error {
	if err := b.epoch.check(call.Epoch); err != nil {
		return err
	}
	return checkAge(call, now)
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

// keyState is a key as the next call of a batch must see it: with the effects of the batch's earlier calls.
type keyState struct {
	current  *entry
	lowWater int64 // lowWater is the timestamp that a new version must exceed.
	staged   bool  // staged is set if the commit changes the key, so that current is not durable yet.
	change   int   // change is the index in writer.changes, if staged is set.
}

// shortValue returns the key's value for the response to a prepare, which owns the result. A proposer that needs a
// long value reads it separately.
func (s *keyState) shortValue(w *writer) (value []byte, included bool) {
	switch {
	case s.current.size > coord.ShortValueBytes:
		return nil, false
	case s.staged:
		// A staged value belongs to an earlier call of the batch, whose caller may reuse it before this call ends.
		return bytes.Clone(w.changes[s.change].value), true
	}
	return s.current.value, s.current.loaded // The lookup has made a copy for this call.
}

// changeSoFar returns the change that the key's next call continues. All calls for one key share one change.
func (s *keyState) changeSoFar(w *writer) change {
	if s.staged {
		return w.changes[s.change]
	}
	return change{before: s.current}
}

// stateOf finds a call's key number i among the staged changes, or else among the committed keys.
func (b *batch) stateOf(w *writer, call *coord.Call, i int) (keyState, error) {
	key := positionOf(call, i)
	lowWater := b.lowWaterMarks.of(key.Token)
	if at, staged := b.byKey[key]; staged {
		ch := &w.changes[at]
		// A drop in this commit has not raised the low-water mark yet, but must keep older versions out already.
		return keyState{current: ch.after, lowWater: max(lowWater, ch.lowWater), staged: true, change: at}, nil
	}

	current, err := b.prefetcher.committed(call, i)
	if err != nil {
		return keyState{}, fmt.Errorf("%w: %w", coord.ErrReplicaRejected, err)
	}
	return keyState{current: current, lowWater: lowWater}, nil
}

// accept reports whether the version of an apply replaces the key's current version. It is phase 2 of Paxos.
func (b *batch) accept(w *writer, call *coord.Call, key *coord.Position, state keyState, wall time.Time) (bool, error) {
	current := &state.current.head
	if !current.Exists() && b.catalog.deleted(w, key.Keyspace) {
		return false, errTenantDeleted // A late write would stay on the disk after the tenant's keys were pruned.
	}

	incoming := &call.Version.Head
	promised := b.promises.Of(key)
	replaces, err := acceptor.Admit(current, state.lowWater, promised, incoming, call.Intent, wall, b.maxClockOffset)
	if err != nil {
		return false, err
	}

	// A version that is not stored breaks no promise, and needs no space.
	if replaces {
		if err := b.checker.checkAccept(call, current, promised); err != nil {
			return false, err
		}
		// A call's share of the disk's reserve depends on the current version, which Node.Do did not know.
		if err := b.space.Admit(call, current); err != nil {
			return false, err
		}
	}

	b.multiKey.on(w).Cover(key, b.promises.Accept(key, incoming, replaces, w.now.Clock))
	return replaces, nil
}

// prepare promises the Paxos ballot of a call. The response waits for the commit, because the promise must be
// durable, and the response may contain a version that the commit writes.
func (b *batch) prepare(w *writer, call *coord.Call, key *coord.Position, state keyState) error {
	r := response{held: state.current}
	r.value, r.includesValue = state.shortValue(w)

	// The report precedes the promise. Otherwise this very ballot would count as an undecided earlier round.
	head := &r.held.head
	_, r.undecided = b.promises.Report(key, head, state.lowWater)

	earlier := b.promises.Of(key)
	admitted, cover, err := b.promises.PrepareAndAnswer(call, key, head, state.lowWater, w.now.Clock)
	if err != nil {
		return err
	}
	r.admitted = admitted
	b.multiKey.on(w).Cover(key, cover)
	if err := b.checker.checkPromise(call, earlier); err != nil {
		return err
	}

	b.respondAfterCommit(call, r)
	return nil
}

// stage adds an accepted apply or drop to the commit.
func (b *batch) stage(w *writer, call *coord.Call, state keyState, wall time.Time) error {
	current := state.current
	ch := state.changeSoFar(w)
	if call.Kind == coord.CallDrop {
		b.drop(&ch, current, w.now, wall)
	} else {
		b.replace(&ch, current, call, w.now)
	}
	if err := b.checker.checkChange(w, &ch); err != nil {
		return err
	}
	if call.Kind == coord.CallDrop {
		b.horizon.coverDrop(w, current, ch.lowWater)
	}
	b.respondAfterCommit(call, response{change: b.put(w, &ch, state)})

	// A transaction that unlocks the key no longer waits for it. Its claim would only hold up later transactions.
	// Unlocks are Paxos proposals. If a plain write replaces the lock instead, the transaction must lock the key again.
	oldLock := current.head.Lock
	newLock := call.Version.Lock
	unlocks := oldLock != nil && (newLock == nil || newLock.Since != oldLock.Since)
	if unlocks && call.Kind == coord.CallApply && call.Intent == coord.IntentPropose {
		b.claims.End(&current.key, oldLock.Since)
	}
	return nil
}

// put adds a change that has passed the checker to the commit, in place of an earlier change of its key.
// The result is its index in w.changes.
func (b *batch) put(w *writer, ch *change, state keyState) int {
	if state.staged {
		earlier := &w.changes[state.change]
		b.reports.pass(w, ch.after, &coord.Version{Head: earlier.after.head, Value: earlier.value}, earlier.parsed)
		*earlier = *ch
		return state.change
	}
	at := len(w.changes)
	w.changes = append(w.changes, *ch)
	b.byKey[ch.before.key] = at
	return at
}

// drop makes ch end with the removal of the key's current version.
func (b *batch) drop(ch *change, current *entry, now coord.Moment, wall time.Time) {
	ch.after = &entry{key: current.key, changedAt: now.Clock}
	ch.value = nil
	ch.lowWater = max(ch.lowWater, b.pins.lowWaterOfDrop(current, wall))
}

// replace makes ch end with the version of an apply.
func (b *batch) replace(ch *change, current *entry, call *coord.Call, now coord.Moment) {
	v := &call.Version
	var kept []byte
	var keepsValue bool
	if v.Stripped {
		kept, keepsValue = b.unstrippedValue(ch, current, v)
	}

	ch.after = &entry{key: current.key, storedVersion: b.records.retain(call), changedAt: now.Clock}
	ch.value = v.Value
	ch.parsed = parsedOf(call)
	ch.applied = true
	ch.logged = ch.logged || call.Intent.Reported() // Watches need every change, but no repair of an earlier one.

	// Paxos may propose the stored value again under a new ballot. If that reset the age, it would extend a lease.
	// Such a version has a history, which names the same change.
	reproposed := current.head.Exists() && v.History != nil && v.Change() == current.head.Change()
	if reproposed {
		ch.after.changedAt = current.changedAt
	}

	if keepsValue {
		ch.after.head.Stripped = false
		ch.after.size = len(kept)
		ch.after.loaded = false
		ch.value = kept
	}
}

// unstrippedValue returns the expired value of a stripped version, if this node holds it under a lower ballot.
// The node then keeps the value, because only Strip may remove one.
func (b *batch) unstrippedValue(ch *change, current *entry, stripped *coord.Version) (value []byte, held bool) {
	sameValue := current.head.Expires == stripped.Expires && current.head.Change() == stripped.Change()
	if !sameValue || !expiry.Indexed(&current.head) {
		return nil, false
	}
	if ch.after != nil {
		return ch.value, true // The value is from this batch.
	}

	committed := entry{key: current.key}
	err := b.records.load(&committed, new([]byte), maxValueBytes)
	return committed.value, err == nil
}

// fillResponse sets the response of a call whose commit, from the given moment, is durable.
func (b *batch) fillResponse(call *coord.Call, r *response, now coord.Moment) {
	if r.held == nil { // The call belongs to a multi-key round.
		call.Reports = r.reports
		return
	}
	call.Held = coord.Version{Head: r.held.head}
	if call.Kind != coord.CallPrepare {
		return
	}

	call.Valued = r.includesValue
	if r.includesValue {
		call.Held.Value = r.value
	}
	call.Admitted = r.admitted
	call.Undecided = r.undecided
	call.LowWaterMark = b.lowWaterMarks.of(call.Token)
	call.Age = now.Clock - r.held.changedAt
	call.OldestPriority = b.claims.Meet(&r.held.key, coord.Priority{}, 0)
}
