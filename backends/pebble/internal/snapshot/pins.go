package snapshot

import (
	"hash/maphash"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxPins limits the memory of Pins.
const maxPins = 1 << 14

// Pins knows which placeholders (see coord.IsPlaceholder) must stay as long as other tombstones, for backups.
//
// A backup includes writes and commits that are still in doubt. If such a request was to create a key and fails, only
// the key's placeholder can tell the next incremental backup that the key is gone. So a placeholder is pinned if a
// snapshot may hold an earlier version of its key. One node's pin is enough, because a drop needs all replicas.
//
// Pins are kept in memory. After a restart or an overflow, all older placeholders count as pinned.
// All times are the node's running time. Pins is safe for concurrent use.
type Pins struct {
	seed maphash.Seed

	mu          sync.Mutex
	keys        map[uint64]bool // keys has the hashes of the pinned keys.
	snapshotAt  time.Duration   // snapshotAt is the time of the last snapshot.
	forgottenAt time.Duration   // forgottenAt is when keys was last emptied.
}

// NewPins returns the Pins of a node that starts now.
func NewPins(now time.Duration) *Pins {
	return &Pins{seed: maphash.MakeSeed(), keys: map[uint64]bool{}, forgottenAt: now}
}

// NoteSnapshot records that the node takes a snapshot now.
func (p *Pins) NoteSnapshot(now time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.snapshotAt = now
}

// NoteChange records that the version after replaces the version before, which the node has held since storedAt.
// A zero version means that the node has no record of the key.
func (p *Pins) NoteChange(key *coord.Position, before, after *coord.Head, storedAt, now time.Duration) {
	concernsPlaceholder := isUnwritten(before) || isUnwritten(after)
	if !concernsPlaceholder || !before.Exists() || coord.IsInternalKey(key.Key) {
		return
	}

	hash := maphash.Comparable(p.seed, *key)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !isUnwritten(after) {
		delete(p.keys, hash)
		return
	}

	// A failed write pins its key however young it is, because it may have replaced a version in a snapshot.
	hidesFailedWrite := !isUnwritten(before)
	mayBeInSnapshot := storedAt <= max(p.snapshotAt, p.forgottenAt)
	if hidesFailedWrite || mayBeInSnapshot {
		p.keys[hash] = true
	}
	if len(p.keys) > maxPins {
		clear(p.keys)
		p.forgottenAt = now
	}
}

// MayDropEarly reports whether a version, which the node has held since storedAt, is a placeholder without a pin.
func (p *Pins) MayDropEarly(key *coord.Position, version *coord.Head, storedAt time.Duration) bool {
	if !coord.IsPlaceholder(key.Key, version) {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return storedAt > p.forgottenAt && !p.keys[maphash.Comparable(p.seed, *key)]
}

// isUnwritten reports whether a version is a placeholder, or the lock of a key that was never written.
func isUnwritten(version *coord.Head) bool {
	return version.Tombstone && version.Change() == coord.ChangeID{}
}
