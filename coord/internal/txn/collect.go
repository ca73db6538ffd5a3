package txn

import (
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// The window is the number of keys that a transaction locks or reads at once. A value's size is unknown until the
// value has arrived, so the window starts small, grows with each small value, and shrinks with each large value.
const (
	minWindow   = 4
	firstWindow = 32
	maxWindow   = 256
	largeValue  = coord.MaxCollectedBytes / maxWindow
)

// finding is the result of locking or reading one key of a transaction.
type finding struct {
	key   *key
	state coord.State
	err   error
}

// gather starts an operation for each key, and passes each result to take. window is the initial number of operations
// in flight. gather stops waiting for a key that has no member left, and drops that key's result.
// The only error is that of the batch's deadline.
func (b *batch) gather(keys []*key, window int, start func(*key, chan<- finding), take func(*finding)) error {
	findings := make(chan finding, len(keys)) // There is room for all results, so that a late one blocks nobody.
	for _, k := range keys {
		k.op = keyOperation{pending: true}
	}
	flow := flowControl{window: window, limit: max(window, maxWindow), pending: len(keys)}

	tolerance := b.tolerance()
	stalled := time.NewTimer(tolerance)
	defer stalled.Stop()

	unsent := keys
	for flow.pending > 0 {
		for len(unsent) > 0 && flow.inFlight < flow.window {
			k := unsent[0]
			unsent = unsent[1:]
			if k.op.pending { // The key may have lost its members while it waited for the window.
				flow.begin(k)
				start(k, findings)
			}
		}

		select {
		case f := <-findings:
			flow.resize(len(f.state.Value))
			stalled.Reset(tolerance)
			if f.key.op.pending {
				flow.end(f.key)
				take(&f)
			}
		case <-b.memberEnded:
			b.removeEnded()
			b.abandonUnused(keys, &flow)
		case <-stalled.C:
			// Silent replicas must not delay the transactions on other keys. The members that need those replicas move
			// to a batch of their own. If the batch cannot be split that way, the queue stops waiting for it.
			stalled.Reset(tolerance)
			separated := b.separate((*key).inFlight)
			if !separated {
				b.leaveQueue()
			}
			b.abandonUnused(keys, &flow)
		case <-b.ctx.Done():
			return cluster.AbandonError(b.ctx)
		}
	}
	return nil
}

// abandonUnused stops waiting for the keys that no member needs any more.
func (b *batch) abandonUnused(keys []*key, flow *flowControl) {
	for _, k := range keys {
		// The transaction record has no users of its own, but every member needs it.
		needed := len(b.members) > 0 && (len(k.users) > 0 || coord.IsRecordKey(k.name))
		if k.op.pending && !needed {
			flow.end(k)
		}
	}
}

// flowControl counts the operations of one call of batch.gather.
type flowControl struct {
	window   int // window is how many operations may be in flight.
	limit    int // limit is the largest window.
	pending  int // pending counts the keys whose results are still needed.
	inFlight int // inFlight counts the pending keys whose operations have started.
}

// begin notes that the operation on a pending key starts.
func (c *flowControl) begin(k *key) {
	k.op.sent = true
	c.inFlight++
}

// end notes that the result for a pending key has arrived, or is no longer needed.
func (c *flowControl) end(k *key) {
	k.op.pending = false
	c.pending--
	if k.op.sent {
		c.inFlight--
	}
}

// resize adapts the window to the size of a value that has arrived.
func (c *flowControl) resize(valueBytes int) {
	c.window = min(c.window+2, c.limit)
	if valueBytes > largeValue {
		c.window = max(c.window/2, minWindow)
	}
}

// failKey ends the members that use a key which cannot be read or locked. An error at the batch's deadline is left to
// member.await, because a member's deadline may be later, and the error depends on whose deadline it is.
func (b *batch) failKey(k *key, err error) {
	k.collected = false
	for _, tx := range k.users {
		if !b.expired() {
			tx.fail(err)
		}
	}
}

// collect locks the writable keys, reads the others and scans the ranges, unless already done. A key that another
// request holds is left for a later call.
func (b *batch) collect() error {
	began := time.Now()
	defer func() { b.took.collect = time.Since(began) }()

	// The window depends on the spans, so it must be known before the scans replace them.
	window := b.initialWindow()
	if b.ranges.collected() && !b.claims.ranges { // A scan also renews the claim on its span.
		return b.collectKeys(window)
	}
	options := b.withClaim(b.claims.ranges, protocol.ReadOptions{})
	return b.scanDuring(options, func() error { return b.collectKeys(window) })
}

// collectKeys locks or reads the keys that are not collected. window is the initial number of operations in flight.
func (b *batch) collectKeys(window int) error {
	b.claimKeysIfSlow()
	options := b.withClaim(b.claims.keys, protocol.ReadOptions{})

	missing := slices.DeleteFunc(slices.Clone(b.keys), func(k *key) bool { return k.collected })
	for _, k := range missing {
		k.forget()
	}

	start := func(k *key, to chan<- finding) {
		if k.writable {
			b.startLock(k, to)
		} else {
			b.startRead(k, b.deadline, options, to)
		}
	}
	return b.gather(missing, window, start, b.takeCollected)
}

// takeCollected records what a collect has found on one key.
func (b *batch) takeCollected(f *finding) {
	k := f.key
	if f.err != nil {
		b.failKey(k, f.err)
		return
	}

	k.collected = b.observeLock(k, &f.state)
	// The value under another transaction's lock does not count, because it may have been replaced already.
	if k.collected || f.state.Lock == nil {
		k.measure(&f.state)
	}
}

// startLock locks a key, unless the key has another lock or an earlier request has claimed it (coord.Priority).
// A value above key.lockableBytes is only read. The channel receives the key's state after the operation.
func (b *batch) startLock(k *key, to chan<- finding) {
	b.attempt.noteTried(k) // Even an operation that fails may set the lock, so the key needs an unlock.
	lock := b.attempt.record.lock
	lockable := k.lockableBytes()
	frees := slices.ContainsFunc(k.users, onlyDeletes)

	req := coord.UpdateRequest{
		Tenant:     b.tenant,
		Key:        k.name,
		Locking:    true,
		NeedsValue: true,
		// Nodes forget a stamped receipt after its end. A later lock must fail, or a retry would take effect again.
		Fence: coord.StampOf(k.name).End(),
		Above: b.above,
		Joins: anyLock(),
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			taken := found.Lock != nil || found.Priority.Before(lock.Since)
			// A lock writes the value again, which is in vain if the transaction turns out to be too large.
			tooLarge := len(found.Value) > lockable
			if taken || tooLarge {
				return coord.Mutation{}, found
			}
			found.Lock = lock
			return coord.Mutation{Lock: lock, Frees: frees}, found
		},
	}
	b.m.store.StartUpdate(b.queue.ctx, k.meter, req, func(result coord.UpdateResult, err error) {
		state, _ := result.Response.(coord.State)
		state.Clock = result.Clock // It also counts a change that has shared the lock's round of Paxos.
		to <- finding{k, state, err}
	})
}

// startRead reads a key at quorum, without waiting for a lock. The channel receives the key's state.
func (b *batch) startRead(k *key, deadline time.Time, options protocol.ReadOptions, to chan<- finding) {
	if coord.IsLeaseKey(k.name) {
		options = protocol.ReadOptions{} // The token is in the value, and a claim would hold back the renewals.
	}
	if options.PriorityFor > 0 && !k.writable {
		b.claims.unlocked.put(k.name, false) // No unlock will end this claim, so it is left to endClaims.
	}

	options.Urgent = true // The batch may hold locks.
	req := coord.ReadRequest{Tenant: b.tenant, Key: k.name, Level: coord.Quorum, Deadline: deadline}
	b.m.store.StartRead(b.queue.ctx, k.meter, req, options, &finder{k, to})
}

// finder receives the result of a read.
type finder struct {
	key *key
	to  chan<- finding
}

// Written implements coord.Waiter, and is never called.
func (*finder) Written(coord.WriteResult, error) {}

// Found implements coord.Waiter.
func (f *finder) Found(result coord.ReadResult, err error) {
	f.to <- finding{f.key, result.State(err == nil), unlessAbsent(err)}
}

// unlessAbsent returns the error of a read, or nil if the error only says that the key was not found.
func unlessAbsent(err error) error {
	if errors.Is(err, coord.ErrKeyNotFound) {
		return nil
	}
	return err
}

// observeLock records any lock, and any other request's claim, that was found on a key. The result reports whether the
// transaction can use the key: a writable key must have the transaction's own lock, and any other key no lock.
func (b *batch) observeLock(k *key, found *coord.State) (usable bool) {
	lock := found.Lock
	k.locked = b.owns(lock)
	k.blocker = 0
	if k.locked || (!k.writable && lock == nil) {
		return true
	}

	k.noteBusy()
	if lock != nil {
		k.blocker = lock.Since
		b.m.Follow(k.meter, b.tenant, k.name, lock.ID) // The owner may have died, and would then never unlock the key.
	}

	// A claim holds back only the writers that are younger than its request.
	yieldsToClaim := k.writable && found.Priority.Before(b.since)
	if yieldsToClaim && found.Priority.Before(k.blocker) {
		k.blocker = found.Priority.Since
	}
	return false
}

// noteBusy tells the key's users that another request holds the key, or has changed it.
func (k *key) noteBusy() {
	for _, tx := range k.users {
		tx.noteBusy(k.name)
	}
}

// owns reports whether a lock, which may be nil, belongs to the current attempt.
func (b *batch) owns(lock *coord.Lock) bool {
	return lock != nil && b.attempt.record != nil && lock.ID == b.attempt.record.lock.ID
}

// unchanged reports whether a key has stayed as it was collected. The renewal of a lease is no change.
func (k *key) unchanged(found *coord.State) bool {
	if coord.IsLeaseKey(k.name) {
		return tokenOf(found) == tokenOf(&k.state)
	}
	return found.Change == k.state.Change
}

// tokenOf returns the fencing token of a lease, which is never used again. A lease that is absent or cannot be decoded
// has the token 0, so that no comparison holds.
func tokenOf(lease *coord.State) int64 {
	held, _ := coord.LeaseIn(lease)
	return held.Token
}

// notBefore returns a time, or the expiry of a value that the batch has found expired, if that is later.
func (b *batch) notBefore(now time.Time) time.Time {
	ended := int64(0)
	for _, k := range b.keys {
		ended = max(ended, k.state.EndedAhead)
	}
	for _, s := range b.ranges {
		if s.span != nil {
			ended = max(ended, s.span.From)
		}
	}

	if ended > now.UnixNano() {
		return time.Unix(0, ended)
	}
	return now
}

// checkAt is the check of a transaction that judges expiry at now. It returns the time at which the result holds.
//
// A check that finds a value newly expired is repeated. Another transaction may have found that value live just before
// the expiry was stored, and so comes first, but the reads of the other keys may have missed its locks.
//
// A stored expiry may be later than now. The time then advances, so that all earlier expiries count too. It does so
// only once, or values that expire one after another would fail every check. That is enough, because no value that the
// first check has found live was reported as expired before the transaction had all its keys.
//
// If a value in a span has expired by now, all ranges are read again. The transaction has all its keys meanwhile, and
// so can take place at the time of those spans, however many values expire before the check.
func (b *batch) checkAt(now time.Time) (time.Time, error) {
	defer func() { b.repeatsCheck = false }()
	for {
		if b.ranges.endBy(now) {
			b.repeatsCheck = false
			b.ranges.forget()
			if err := b.scanDuring(protocol.ReadOptions{At: now}, noKeys); err != nil || len(b.members) == 0 {
				return now, err
			}
			now = b.notBefore(now)
			continue
		}

		err := b.check(now)
		passed := err == nil && b.complete() && b.ranges.confirmed()
		if !passed || b.foundExpiry == 0 {
			return now, err
		}
		now = time.Unix(0, max(now.UnixNano(), b.foundExpiry))
		b.repeatsCheck = true
	}
}

func noKeys() error { return nil }

// check reads the versions of the keys, the ranges and the transaction record again, and checks expiry at now.
// Changed keys must be locked or read anew. If the record shows that the transaction was aborted, the attempt ends.
func (b *batch) check(now time.Time) error {
	began := time.Now()
	defer func() { b.took.check = time.Since(began) }()
	b.foundExpiry = 0
	heads := protocol.ReadOptions{HeadOnly: true, At: now}
	return b.scanDuring(b.withClaim(b.claims.ranges, heads), func() error { return b.checkKeys(heads) })
}

// checkKeys reads the versions of all keys and of the transaction record. A key that has changed is no longer
// collected afterwards. If the record has changed or cannot be read, the attempt ends.
func (b *batch) checkKeys(heads protocol.ReadOptions) error {
	b.claimKeysIfSlow()
	headsWithClaim := b.withClaim(b.claims.keys, heads)

	// The record is read too. If only the commit found the record without a quorum, the outcome could be in doubt.
	keys := b.keys
	var record finding
	if b.attempt.record != nil {
		record.key = &key{name: b.attempt.record.key, meter: coord.Free{}}
		keys = append(slices.Clip(keys), record.key)
	}

	start := func(k *key, to chan<- finding) {
		if k == record.key {
			b.startRead(k, b.recordDeadline(), heads, to)
		} else {
			b.startRead(k, b.deadline, headsWithClaim, to)
		}
	}
	take := func(f *finding) {
		if f.key == record.key {
			record = *f
		} else {
			b.takeChecked(f, heads.At)
		}
	}
	err := b.gather(keys, len(keys), start, take) // Versions are small, so all reads start at once.
	b.removeEnded()
	if err != nil {
		return err
	}

	switch {
	case b.attempt.record == nil || len(b.members) == 0:
		// There is no record, or nobody has waited for its read.
	case record.err != nil:
		return b.abandonRecord(record.err)
	case record.state.Change != b.attempt.record.change:
		b.release(nil) // Another request has aborted the attempt, so its commit would fail.
	}
	return nil
}

// takeChecked records what a check has found on one key, with expiry judged at now.
func (b *batch) takeChecked(f *finding, now time.Time) {
	k := f.key
	if f.err != nil {
		b.failKey(k, f.err)
		return
	}

	// A key that the batch has locked needs the check too, because a plain write replaces a lock.
	unchanged := k.unchanged(&f.state)
	usable := b.observeLock(k, &f.state)
	switch {
	case !unchanged || !usable:
		k.noteBusy()
		k.collected = false
	case b.repeatsCheck && k.state.Expires > now.UnixNano():
		// The value counts as live, even if its expiry has been stored since the first check.
	case k.state.Exists && !f.state.Exists:
		k.state.Exists = false
		b.foundExpiry = max(b.foundExpiry, k.state.Expires)
	}
}
