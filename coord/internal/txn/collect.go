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
// in flight. A key's error ends the members that use the key. gather stops waiting for a key that has no member left,
// and the result is dropped. The error is that of the group's deadline.
//
// When results stop arriving, the members with silent keys are separated from all others, including those in the queue.
func (g *group) gather(keys []*key, window int, start func(*key, chan<- finding), take func(*finding)) error {
	most, inFlight := max(window, maxWindow), 0
	findings := make(chan finding, len(keys))
	for _, k := range keys {
		k.pending, k.sent = true, false
	}
	patience := g.tolerance()
	slow := time.NewTimer(patience)
	defer slow.Stop()
	for started, awaited := 0, len(keys); awaited > 0; {
		for ; started < len(keys) && inFlight < window; started++ {
			if keys[started].pending {
				inFlight, keys[started].sent = inFlight+1, true
				start(keys[started], findings)
			}
		}
		select {
		case f := <-findings:
			window = min(window+2, most)
			if len(f.state.Value) > largeValue {
				window = max(window/2, minWindow)
			}
			slow.Reset(patience)
			if f.key.pending {
				f.key.pending, awaited, inFlight = false, awaited-1, inFlight-1
				take(&f)
			}
			continue
		case <-g.left:
			g.prune()
		case <-slow.C:
			slow.Reset(patience)
			if !g.separate(func(k *key) bool { return k.pending && k.sent }) {
				g.stepAside()
			}
		case <-g.ctx.Done():
			return cluster.AbandonError(g.ctx)
		}
		for _, k := range keys {
			if k.pending && (len(g.members) == 0 || len(k.users) == 0 && !coord.IsRecordKey(k.name)) {
				k.pending, awaited = false, awaited-1
				if k.sent {
					inFlight--
				}
			}
		}
	}
	return nil
}

// failKey ends the members that use a key which cannot be read or locked. An error at the group's deadline is left to
// member.await, because a member's deadline may be later, and the error depends on whose deadline it is.
func (g *group) failKey(k *key, err error) {
	k.collected = false
	for _, r := range k.users {
		if time.Now().Before(g.deadline) {
			r.fail(err)
		}
	}
}

// collect locks the writable keys, reads the others and scans the ranges, unless already done. A key that another
// request holds is left for a later call.
func (g *group) collect() error {
	began := time.Now()
	defer func() { g.collectTook = time.Since(began) }()

	// The window depends on the spans, so it must be known before the scans replace them.
	window := g.initialWindow()
	if g.ranges.collected() && !g.claims.ranges { // A scan also renews the claim on its span.
		return g.collectKeys(window)
	}
	options := g.claiming(g.claims.ranges, protocol.ReadOptions{})
	return g.scanBeside(options, func() error { return g.collectKeys(window) })
}

func (g *group) collectKeys(window int) error {
	options := g.claiming(g.claimsKeys(), protocol.ReadOptions{})
	missing := slices.DeleteFunc(slices.Clone(g.keys), func(k *key) bool { return k.collected })
	for _, k := range missing {
		for _, r := range k.users {
			r.size -= len(k.state.Value)
		}
		k.state = coord.State{}
	}
	return g.gather(missing, window, func(k *key, to chan<- finding) {
		if k.writable {
			g.startLock(k, to)
		} else {
			g.startRead(k, g.deadline, options, to)
		}
	}, func(f *finding) {
		k := f.key
		if f.err != nil {
			g.failKey(k, f.err)
			return
		}
		k.collected = g.notice(k, &f.state)
		// The value under another transaction's lock does not count, because it may have been replaced already.
		if k.collected || f.state.Lock == nil {
			k.measure(&f.state)
		}
	})
}

// startLock locks a key, unless the key has another lock or an earlier request has claimed it (coord.Priority).
// A value above key.lockableBytes is only read. The channel receives the key's state after the operation.
func (g *group) startLock(k *key, to chan<- finding) {
	g.tried[k.name] = true
	lock := g.record.lock
	lockable := k.lockableBytes()
	g.m.store.StartUpdate(g.queue.ctx, coord.UpdateRequest{
		Tenant: g.tenant, Key: k.name, Locking: true, NeedsValue: true, Fence: coord.StampOf(k.name).End(),
		Joins: anyLock(),
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			if found.Lock != nil || found.Priority.Before(lock.Since) || len(found.Value) > lockable {
				return coord.Mutation{}, found
			}
			found.Lock = lock
			return coord.Mutation{Lock: lock}, found
		},
	}, func(r coord.UpdateResult, err error) {
		state, _ := r.Response.(coord.State)
		to <- finding{k, state, err}
	})
}

func (g *group) startRead(k *key, deadline time.Time, options protocol.ReadOptions, to chan<- finding) {
	if coord.IsLeaseKey(k.name) {
		options = protocol.ReadOptions{} // The token is in the value, and a claim would hold back the renewals.
	}
	if options.PriorityFor > 0 && !k.writable {
		g.claims.unlocked[k.name] = false
	}
	g.m.store.StartRead(g.queue.ctx, coord.ReadRequest{
		Tenant: g.tenant, Key: k.name, Level: coord.Quorum, Deadline: deadline,
	}, options, &finder{k, to})
}

// finder receives the result of a read.
type finder struct {
	key *key
	to  chan<- finding
}

// Written implements coord.Waiter, and is never called.
func (*finder) Written(coord.WriteResult, error) {}

// Found implements coord.Waiter.
func (f *finder) Found(r coord.ReadResult, err error) {
	f.to <- finding{f.key, r.State(err == nil), unlessAbsent(err)}
}

// unlessAbsent returns the error of a read, or nil if the error only says that the key was not found.
func unlessAbsent(err error) error {
	if errors.Is(err, coord.ErrKeyNotFound) {
		return nil
	}
	return err
}

// notice records any lock, and any other request's claim, that was found on a key. The result reports whether the
// transaction can use the key: a writable key must have the transaction's own lock, and any other key no lock.
func (g *group) notice(k *key, found *coord.State) bool {
	lock := found.Lock
	k.locked, k.obstacle = g.owns(lock), 0
	if k.locked || !k.writable && lock == nil {
		return true
	}
	if lock != nil {
		k.obstacle = lock.Since
		g.m.Follow(g.tenant, k.name, lock.ID)
	}
	if k.writable && found.Priority.Before(g.since) && found.Priority.Before(k.obstacle) {
		k.obstacle = found.Priority.Since
	}
	return false
}

// owns reports whether a lock, which may be nil, belongs to the current attempt.
func (g *group) owns(lock *coord.Lock) bool {
	return lock != nil && g.record != nil && lock.ID == g.record.lock.ID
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

// check reads the versions of the keys, the ranges and the transaction record again, and checks expiry at now.
// Changed keys must be locked or read anew. If the record shows that the transaction was aborted, the attempt ends.
func (g *group) check(now time.Time) error {
	began := time.Now()
	defer func() { g.checkTook = time.Since(began) }()
	heads := protocol.ReadOptions{HeadOnly: true, At: now}
	return g.scanBeside(g.claiming(g.claims.ranges, heads), func() error { return g.checkKeys(heads) })
}

func (g *group) checkKeys(heads protocol.ReadOptions) error {
	claiming := g.claiming(g.claimsKeys(), heads)
	keys, record := g.keys, finding{}
	if g.record != nil {
		record.key = &key{name: g.record.key}
		keys = append(slices.Clip(keys), record.key)
	}
	err := g.gather(keys, len(keys), func(k *key, to chan<- finding) {
		if k == record.key {
			g.startRead(k, g.recordDeadline(), heads, to)
		} else {
			g.startRead(k, g.deadline, claiming, to)
		}
	}, func(f *finding) {
		switch k := f.key; {
		case k == record.key:
			record = *f
		case f.err != nil:
			g.failKey(k, f.err)
		default:
			same := k.unchanged(&f.state)
			k.collected = g.notice(k, &f.state) && same && k.collected
		}
	})
	g.prune()
	switch {
	case err != nil || g.record == nil || len(g.members) == 0:
		return err
	case record.err != nil:
		return g.distrustRecord(record.err)
	case record.state.Change != g.record.change:
		g.release(nil)
	}
	return nil
}
