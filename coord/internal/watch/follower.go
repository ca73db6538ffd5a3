package watch

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// follower decides which keys a watch must look at, and what it may forget. Like the state
// machines of operations it does no I/O.
//
// Each storage node has a log of the keys that it has stored new versions of. A committed
// version was stored by a quorum, so it is in most logs of its replicas. The follower reads all
// logs. For each change it wants a read of the key that finds this version or a higher one:
// then the client has seen the change, or its successor. What a quorum read returns is
// committed, and never older than what was returned before.
type follower struct {
	epoch   uint64                   // of the ring whose logs are followed
	logs    map[uint64]*followedLog  // by diskKey
	alone   bool                     // each key has one replica
	pending map[string]pendingKey    // keys to look at
	sent    [2]map[string]coord.Head // versions that were sent last, newest in the first map
	locked  map[string]*lockedKey    // keys that were locked when they were read last
	settled []byte                   // the token when no key was pending last
	token   []byte                   // everything before it was sent; nil: there is no such position yet
}

// lockedKey holds the token back. Its transaction may have committed a change, which no log reports
// until somebody finds the lock. So a watch that resumes must look at the key again.
type lockedKey struct {
	id              coord.TransactionID
	token           []byte // before a report of the key; nil if only a listing has found it
	found, followed time.Time
}

// pendingKey is what is known of a key that a watch must look at.
type pendingKey struct {
	least    coord.Ballot // the version that must be found at least
	reports  int          // logs that contain it
	reported time.Time    // when a log last reported any version that was not sent
}

type followedLog struct {
	at uint64 // the position up to which it was read
	// leaving is set while a change of the ring removes the node. Done is set once everything that
	// only this log reports was read: later versions are also on nodes that stay.
	leaving, done bool
	// joining is set while a change of the ring adds the node.
	joining bool
}

// maxSent limits how many versions a follower remembers in each of two maps. It only saves
// work, because each change is in the logs of several nodes.
const maxSent = 512

// diskRole is what a storage node's disk does while the ring changes.
type diskRole uint8

const (
	diskStays diskRole = iota + 1
	diskJoins          // it stores new versions, but no version depends on it yet
	diskLeaves
)

// followedRing is what a follower must know about a ring.
type followedRing struct {
	epoch  uint64
	disks  map[uint64]diskRole // by diskKey
	quorum int                 // the least number of replicas that store a committed version
}

// follow continues with the logs of a ring. Ends are the ends of logs that are new to the
// follower, from nodes that responded. It reports false if changes may have been missed. Then
// the watch must begin again. It may begin while some nodes do not respond, but begins again when
// they do.
func (f *follower) follow(r *followedRing, ends map[uint64]coord.ChangesPage) bool {
	begins := f.logs == nil
	if begins {
		f.logs = make(map[uint64]*followedLog, len(r.disks))
	}
	f.alone = r.quorum == 1
	for id, l := range f.logs {
		role, known := r.disks[id]
		if l.joining && role != diskJoins && f.alone {
			return false // a version that it stored before its log was followed can be committed without another
		}
		l.joining = role == diskJoins
		if !known && !l.done && mutant.Planted != mutant.GapsIgnored {
			return false // it may have reported changes that no other log has
		}
		l.leaving = role == diskLeaves
		l.done = l.done && l.leaving
		if !known {
			delete(f.logs, id)
		}
	}
	absent := 0
	for id, role := range r.disks {
		if f.logs[id] != nil {
			continue
		}
		end, responded := ends[id]
		switch {
		case responded && !begins && role != diskJoins && mutant.Planted != mutant.GapsIgnored:
			return false // what it has reported before may be in no other log after their positions
		case responded:
			f.logs[id] = &followedLog{at: end.Next, leaving: role == diskLeaves, joining: role == diskJoins}
		case role != diskJoins:
			absent++
		}
	}
	f.epoch = r.epoch
	return !begins || absent < r.quorum
}

// read takes a page of a log into account. Wanted tells which keys the client watches.
func (f *follower) read(id uint64, page *coord.ChangesPage, wanted func(key string) bool, now time.Time) {
	l := f.logs[id]
	for i := range page.Changes {
		if c := &page.Changes[i]; wanted(c.Key) {
			f.markPending(c.Key, c.Version, now)
		}
	}
	l.at = page.Next
	if l.leaving && !page.More && page.Epoch >= f.epoch {
		l.done = true
	}
}

// markPending notes that a version of a key, or a higher one, must be sent.
func (f *follower) markPending(key string, least coord.Ballot, now time.Time) {
	for _, sent := range f.sent {
		if head, ok := sent[key]; ok && head.Ballot().Compare(least) >= 0 {
			return
		}
	}
	if f.pending == nil {
		f.pending = map[string]pendingKey{}
	}
	pending := f.pending[key]
	switch order := least.Compare(pending.least); {
	case order > 0:
		pending.least, pending.reports = least, 1
	case order == 0:
		pending.reports++
	}
	pending.reported = now
	f.pending[key] = pending
}

// found ends the wait for a pending key, and reports whether the version that was read must be sent.
func (f *follower) found(key string, version *coord.Head, now time.Time) (send bool) {
	f.noteLock(key, version.Lock, now)
	delete(f.pending, key)
	// A key that was locked but never written has a tombstone without a change.
	send = !version.Exists() || version.Change() != coord.ChangeID{}
	for _, sent := range f.sent {
		if head, ok := sent[key]; ok && head.Change() == version.Change() {
			send = false
		}
	}
	if len(f.sent[0]) >= maxSent || f.sent[0] == nil {
		f.sent[0], f.sent[1] = map[string]coord.Head{}, f.sent[0]
	}
	f.sent[0][key] = *version
	delete(f.sent[1], key)
	return send
}

// noteLock records the lock of a pending key, which may be nil.
func (f *follower) noteLock(key string, lock *coord.Lock, now time.Time) {
	switch known := f.locked[key]; {
	case lock == nil:
		delete(f.locked, key)
	case known == nil || known.id != lock.ID:
		l := &lockedKey{id: lock.ID, found: now}
		if f.pending[key].least != (coord.Ballot{}) {
			l.token = f.settled
		}
		if f.locked == nil {
			f.locked = map[string]*lockedKey{}
		}
		f.locked[key] = l
	}
}

// settle moves the token if everything that was read has been sent, but not past a lock.
func (f *follower) settle(keyspace string) {
	if len(f.pending) == 0 || mutant.Planted == mutant.TokenAhead {
		f.settled = f.appendToken(nil, keyspace)
	}
	var oldest *lockedKey
	for _, l := range f.locked {
		if oldest == nil || l.token == nil || oldest.token != nil && l.found.Before(oldest.found) {
			oldest = l
		}
	}
	if f.token = f.settled; oldest != nil && mutant.Planted != mutant.TokenPassesLock {
		f.token = oldest.token
	}
}
