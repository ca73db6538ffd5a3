package txn

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/receipt"
)

// maxDecideTime is how long a batch runs functions before leaving the remaining members for a later batch.
const maxDecideTime = 100 * time.Millisecond

// decision is the result of running the functions of a batch's members, one after another.
type decision struct {
	b          *batch
	now        time.Time     // now is the moment of the check, by the cluster's clock.
	commitTime time.Duration // commitTime is the time that a member must have left for the commit.

	outcomes []outcome
	changes  map[string]coord.Mutation // changes has the last change of each key.
	size     int                       // size is at least the size of the commit.
	// readyNext counts the members without an outcome that will probably have one in the next batch.
	readyNext int

	rehearsal rehearsal
}

func newDecision(b *batch, now time.Time) *decision {
	for _, k := range b.keys {
		k.use = keyUse{}
	}
	return &decision{
		b:          b,
		now:        now,
		outcomes:   make([]outcome, 0, len(b.members)),
		changes:    make(map[string]coord.Mutation, len(b.attempt.tried)),
		commitTime: b.commitTime(),
	}
}

// commitTime estimates how long the commit takes, from the check or the promises. These take one round trip, but may
// have been delayed.
func (b *batch) commitTime() time.Duration {
	if b.attempt.record == nil {
		return b.took.check + min(b.took.check, b.trip()) // The accept of a round takes one round trip.
	}

	// That of a record takes two, and waits for the disks, which the check has not done.
	trips := b.m.store.Trips(b.tenant, b.anyName())
	disks := b.trip() - trips.Read
	return b.took.check + min(2*b.took.check, commitTrips*trips.Read) + max(disks, 0)
}

// outcome is what one member gets once the changes before it are committed.
type outcome struct {
	member  *member
	result  coord.TransactionResult
	err     error
	changes map[string]coord.Mutation
	// expected has the changes that the function has returned with a coord.Prerequisite.
	expected map[string]coord.Mutation
	// sharedBytes is the size of the values that were fetched, and charged, for an earlier member too.
	sharedBytes int

	// The run of the function counts only if all of these are zero.
	lacksValue  bool   // lacksValue is set if the function needs a value that the round has not fetched.
	missing     keySet // missing has the keys that the function needs and the batch has not read or locked.
	shortRanges ranges // shortRanges has the ranges in which the function has read beyond the span.
}

// decide runs the members' functions, each on the changes of those before it. The result is nil if the batch must
// collect or check again. A member that needs further keys, or does not fit into the commit, gets no outcome and is
// left for a later batch. The first member is never passed over like that, so no member starves.
func (b *batch) decide(now time.Time) *decision {
	d := newDecision(b, now)
	began := time.Now()
	writer := rand.Uint32() // A random writer keeps the provisional versions apart from real ones.

	for _, tx := range b.members {
		first := len(d.outcomes) == 0 && len(d.rehearsal.outcomes) == 0
		// The keys are locked meanwhile, and other requests abort a transaction that keeps them waiting for long.
		if b.expired() || (!first && time.Since(began) > maxDecideTime) {
			break
		}

		o := outcome{member: tx}
		d.rehearsal.running = d.rehearsal.precedes(tx)
		alive := d.evaluate(&o)
		if !alive {
			continue
		}

		switch {
		case len(o.shortRanges) > 0:
			// The function has read beyond a scan, and may have taken the end of the scan for the end of the range.
			o.shortRanges.lengthen()
			return nil
		case o.lacksValue:
			b.rounds.fetchesAll = true
			return nil
		case tx.needs.previews:
			d.rehearse(o.asPreview(), writer)
		case len(o.missing) > 0:
			// The run does not count. The batch collects the missing keys only for its first member.
			declared := len(tx.Reads) + len(tx.Writes)
			alive = tx.do(func() error { return tx.discover(o.missing, first) })
			if alive && first {
				b.adoptDiscoveredKeys(tx)
				return nil
			}
			if len(tx.Reads)+len(tx.Writes) > declared {
				d.readyNext++ // The next batch collects the new keys from the start.
			}
		case d.rehearsal.running || lacks(o.err) != nil:
			d.rehearse(o, writer)
		case first || d.fits(&o):
			d.add(o, coord.ChangeID{Timestamp: now.UnixNano(), Writer: writer, Part: uint32(len(d.outcomes))})
		case sizeOf(o.changes) <= coord.MaxChangedBytes/maxMembers:
			d.readyNext++ // Even a full batch of such small changes fits into one commit.
		}
	}

	ready := d.markCommitting()
	if !ready {
		b.markDelayed() // This undoes markCommitting, because no commit follows.
		return nil
	}
	return d
}

// evaluate fills in the outcome of o.member, and reports whether the member goes on.
func (d *decision) evaluate(o *outcome) (alive bool) {
	tx := o.member
	began := time.Now()
	tx.grow(0) // The limits have not yet seen the values that were collected before the member joined.

	alive = tx.do(func() error {
		d.run(o)
		d.b.checkLimits(o)
		if o.result.Committed && len(o.missing) == 0 {
			// A member that fails only in markCommitting makes the whole batch check and decide again.
			return tx.checkTimeLeft(d.commitTime)
		}
		return nil
	})
	if alive {
		tx.slow = time.Since(began) > maxDecideTime
	}
	return alive
}

// adoptDiscoveredKeys adds a member's new keys to the batch. If the member writes, and conflicts with another running
// batch now, all members return to the queue. Otherwise the two batches would compete on the storage nodes.
func (b *batch) adoptDiscoveredKeys(tx *member) {
	b.index()
	if !tx.MayWrite() {
		return
	}

	extended := b.queue.extend(b, tx)
	if !extended {
		b.postpone(everyMember, tx.batchLimit)
	}
}

// markCommitting marks the members with changes as committing, so that they can no longer leave without doubt.
// The result reports whether the decision has outcomes, and all of them still hold.
func (d *decision) markCommitting() (ready bool) {
	ready = len(d.outcomes) > 0 || len(d.rehearsal.outcomes) > 0
	for _, o := range d.outcomes {
		if !o.result.Committed {
			continue
		}

		tx := o.member
		alive := tx.do(func() error {
			err := tx.checkTimeLeft(d.commitTime)
			tx.committing = err == nil
			return err
		})
		if !alive {
			// The client is told that nothing was applied, but later members may have seen this member's changes.
			ready = false
		}
	}
	return ready
}

// get returns the state of a collected key after the changes so far, as of d.now, by when a value may have expired.
func (d *decision) get(k *key) coord.State {
	found := k.state
	if change, changed := d.changes[k.name]; changed {
		found = change.State()
		found.Change = k.use.provisional
	}
	if expected, changed := d.rehearsal.states[k.name]; changed && d.rehearsal.running {
		found = expected
	}

	visible := coord.State{Change: found.Change, Age: found.Age, Base: k.state.Base, Clock: k.state.Clock}
	expired := found.Expires != 0 && found.Expires <= d.now.UnixNano()
	if found.Exists && !expired {
		visible.Exists = true
		visible.Value = found.Value
		visible.Unfetched = found.Unfetched
		visible.Type = found.Type
		visible.Expires = found.Expires
	}
	return visible
}

// run runs a member's function, unless the response is already stored under the idempotency key. o gets the result,
// the error, or what the batch must collect before the next run. The caller holds the member's mutex.
func (d *decision) run(o *outcome) {
	tx := o.member

	// The receipt is the internal key that stores the response of a request with an idempotency key.
	for _, name := range [...]string{tx.receipt, tx.marker} {
		if name == "" {
			continue
		}
		k := d.b.key(name)
		lifetime := d.b.m.options.Receipts.Of(tx.Stamp)
		stored := d.get(k)
		if !k.writable && lifetime.MayHaveEnded(&stored, d.now) {
			o.missing.put(name, true) // Locking the receipt shows its age, which a read does not.
			return
		}
		if lifetime.Holds(&stored) { // The request is a retry, and must not take effect again.
			o.result, o.err = tx.answerRetry(name, &stored, d.now)
			return
		}
	}

	returned, response, err := d.call(o)
	o.err = cmp.Or(o.err, err) // The function cannot see that a scan has failed, so that error comes first.
	if lacks(o.err) != nil {
		o.expected = returned
		o.err = cmp.Or(tx.refusal, o.err) // Only a run with changes lacks anything.
	}
	lacksData := o.lacksValue || len(o.missing) > 0 || len(o.shortRanges) > 0
	if o.err != nil || lacksData {
		return
	}

	changes, err := tx.validChanges(returned)
	if err == nil && len(changes) > 0 {
		err = cmp.Or(tx.refusal, tx.hold(&tx.memory.changed, sizeOf(changes)))
	}
	if err != nil {
		o.err = err
		return
	}
	if tx.receipt != "" {
		// The receipt is a part of the same commit. If it were written later, a retry in between would run again.
		changes[tx.receipt], o.err = tx.encodeReceipt(response)
		if o.err != nil {
			return
		}
	}
	if tx.marker != "" {
		changes[tx.marker] = receipt.Set(bytes.Clone(tx.Fingerprint[:]))
	}

	if size := sizeOf(changes); size > coord.MaxCommitBytes {
		o.err = fmt.Errorf("%w: its keys, values and response have %d bytes, want at most %d",
			coord.ErrTransactionLimit, size, coord.MaxCommitBytes)
		return
	}

	// Unless the batch commits in one round, only an unlock applies a change. So each changed key must be writable.
	for name := range changes {
		// A key that only other members use must become this member's too. k is nil until the batch indexes the key.
		_, known := tx.keys[name]
		if k := d.b.key(name); !known || k == nil || !k.writable {
			o.missing.put(name, true)
		}
	}
	o.changes = changes
	o.result = coord.TransactionResult{Response: response, Committed: len(changes) > 0}
}

// validChanges copies the mutations that a function has returned, except for those that change nothing. It fails if
// they name an internal key other than a guard, or are too large.
func (tx *member) validChanges(returned map[string]coord.Mutation) (map[string]coord.Mutation, error) {
	changes := make(map[string]coord.Mutation, len(returned)+1) // The caller may add a receipt.
	size := 0
	for name, change := range returned {
		if change.Kind == coord.MutationNone {
			continue
		}
		if coord.IsInternalKey(name) && !slices.Contains(tx.guards, name) {
			return nil, errInternalKey
		}
		changes[name] = change
		// A key name that escaping has made longer than MaxKeyBytes counts towards the size limit with its excess.
		size += len(change.Value) + max(len(name)-coord.MaxKeyBytes, 0)
	}

	if size > coord.MaxChangedBytes {
		return nil, fmt.Errorf("%w: it stores %d bytes, want at most %d (%d MiB)",
			coord.ErrTransactionLimit, size, coord.MaxChangedBytes, coord.MaxChangedBytes>>20)
	}
	return changes, nil
}

// call calls a member's function, and notes in o what the function has missed.
func (d *decision) call(o *outcome) (map[string]coord.Mutation, any, error) {
	tx := o.member
	b := d.b

	// A key that an earlier run has found in a range stays with the member only if this run uses it too.
	var used keySet
	defer func() { tx.forgetUnused(used) }()

	head := func(name string) (coord.State, bool) {
		if tx.inRanges[name] {
			used.put(name, true)
		}
		// The function sees only its member's keys, and not the receipt, which is an internal key.
		// The batch lacks a key that the member has discovered since the batch last indexed its keys.
		_, known := tx.keys[name]
		if k := b.key(name); known && !tx.remembersIn(name) && k != nil {
			return d.get(k), true
		}
		// The entry marks the key as missing, and false asks for a read without a lock. If the function has named the
		// receipt, discoverKey then rejects it like any other internal key.
		o.missing.put(name, false)
		return coord.State{}, false
	}

	get := func(name string) (coord.State, bool) {
		found, known := head(name)
		if found.Unfetched > 0 {
			o.lacksValue = true
			return coord.State{}, false
		}
		return found, known
	}

	// Token may be called only for the request's Leases. Those are declared keys, so the batch always has them.
	return tx.Run(coord.ReadView{
		Now:   d.now,
		Get:   get,
		Head:  head,
		Scan:  func(access *coord.RangeAccess) iter.Seq[*coord.Entry] { return b.ranges.scan(access, o) },
		Token: func(lease string) int64 { return tokenOf(&b.key(coord.LeaseKey(lease)).state) },

		InRound: b.attempt.record == nil && b.needsLocks(),
		Place:   d.place(),
		// Later members cannot run during the wait, and need the rest of the time to fail for the same cause.
		WaitUntil: tx.Deadline.Add(-tx.Deadline.Sub(tx.began) / 5),

		Ballot: func(name string) coord.Ballot { return b.ballotOf(b.key(name)) },
		Stored: func(name string) coord.ChangeID { return b.key(name).state.Change },
	})
}

// place is coord.ReadView.Place for the next member.
func (d *decision) place() int { return len(d.outcomes) + len(d.rehearsal.outcomes) }

// ballotOf returns the ballot after which the change of a writable key is named. With locks, no round has it.
// Its timestamp lies between those of the key's lock and its unlock, and its writer belongs to this attempt alone.
func (b *batch) ballotOf(k *key) coord.Ballot {
	r := b.attempt.record
	switch {
	case r == nil:
		return b.rounds.ballot
	case !b.attempt.named:
		return coord.Ballot{}
	}
	return coord.Ballot{Timestamp: k.state.Ballot.Timestamp + 1, Writer: writerOf(r.owner, r.id)}
}

// fits reports whether an outcome can be a part of the decision.
func (d *decision) fits(o *outcome) bool {
	if d.size+sizeOf(o.changes) > coord.MaxChangedBytes {
		return false
	}

	// The response must not reveal the provisional version of a key that may end with that version, because a later
	// comparison with the real version would fail.
	revealsProvisional := slices.ContainsFunc(o.member.Versions, func(name string) bool {
		_, changed := d.changes[name]
		_, replaced := o.changes[name]
		return changed && !replaced
	})
	return !revealsProvisional
}

func sizeOf(changes map[string]coord.Mutation) (size int) {
	for name, change := range changes {
		size += len(name) + len(change.Value)
	}
	return size
}

// add makes an outcome a part of the decision. Later members see its changes with the provisional version.
func (d *decision) add(o outcome, version coord.ChangeID) {
	// The batch fetches a value once, but the tenant is charged for each member that uses the value.
	for name := range o.member.keys {
		if k := d.b.key(name); k != nil {
			if k.use.read {
				o.sharedBytes += len(d.get(k).Value)
			}
			k.use.read = true
		}
	}

	for name, change := range o.changes {
		k := d.b.key(name)
		if d.b.attempt.named && !coord.IsGuardKey(name) {
			// A receipt is named too. An undo recognizes it by having the time of its keys.
			change.Name = d.b.ballotOf(k)
			change.Part = uint32(d.place() + 1)
		}
		d.changes[name] = change
		k.use.provisional = version
		k.meter = o.member.meter
	}
	d.outcomes = append(d.outcomes, o)
	d.size += sizeOf(o.changes)
}

// addsData reports whether the changes store new data, which full disks reject. The responses that are stored for
// idempotency keys count only if they exceed what the changes remove by more than coord.ShortValueBytes.
func (d *decision) addsData() bool {
	growth := 0
	for name, change := range d.changes {
		before := &d.b.key(name).state
		if !coord.IsInternalKey(name) && change.Adds(before) {
			return true
		}
		growth += len(change.Value) - before.Len()
	}
	return growth > coord.ShortValueBytes
}

// A receipt makes a transaction with an idempotency key take effect at most once. The receipt is one more key of the
// transaction, and so is committed together with the changes. The receipt's value is the fingerprint of the request,
// followed by the response. A marker is committed likewise, and has only the fingerprint.

// answerRetry returns the result of a request that has found its receipt, or else its marker, under a name.
func (tx *member) answerRetry(name string, stored *coord.State, now time.Time) (coord.TransactionResult, error) {
	if tx.undone.Covers(time.Unix(0, stored.Change.Timestamp), now) {
		return coord.TransactionResult{}, coord.ErrUndone // The response would acknowledge changes that are gone.
	}
	if name == tx.marker {
		return coord.TransactionResult{}, coord.ErrOtherGrant
	}
	return tx.decodeReceipt(stored.Value)
}

// encodeReceipt returns the change that stores the response under the member's idempotency key.
func (tx *member) encodeReceipt(response any) (coord.Mutation, error) {
	encoded := tx.Encode(response)
	if len(encoded) > coord.MaxReceiptBytes {
		return coord.Mutation{}, fmt.Errorf("%w: its response has %d bytes, want at most %d with an idempotency key",
			coord.ErrTransactionLimit, len(encoded), coord.MaxReceiptBytes)
	}
	if tx.Record.Key != "" {
		return coord.Mutation{Kind: coord.MutationSet, Value: encoded, Type: tx.Record.Type}, nil
	}
	return receipt.Set(append(bytes.Clone(tx.Fingerprint[:]), encoded...)), nil
}

// decodeReceipt decodes the response that an earlier request with the same idempotency key has stored.
func (tx *member) decodeReceipt(stored []byte) (coord.TransactionResult, error) {
	if tx.Record.Key == "" {
		var fingerprint coord.Fingerprint
		stored = stored[copy(fingerprint[:], stored):]
		same := fingerprint == tx.Fingerprint || (tx.Recognizes != nil && tx.Recognizes(fingerprint))
		if !same {
			return coord.TransactionResult{}, coord.ErrIdempotencyConflict
		}
	}
	response, err := tx.Decode(stored)
	if err != nil {
		return coord.TransactionResult{}, fmt.Errorf("response in the receipt of a transaction: %w", err)
	}
	return coord.TransactionResult{Response: response, Duplicate: true}, nil
}
