package acceptor

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	// A replica remembers a named version for at least coord.StampLife, unless it admits maxAdmitted others meanwhile.
	maxAdmitted = 1 << 20
	// What a replica has stored for its promises is at least admittedLead above each named version that it has
	// admitted. So that mark tells within 10 ms which versions a restart or a migration may have lost, although it is
	// promiseLead ahead. Nodes read each other's marks, so admittedLead must never grow.
	admittedLead = int64(promiseLead - 10*time.Millisecond)
)

// admissions are the named versions that a replica has admitted lately, in memory. The invariant: the replica either
// knows that it has admitted a version, or knows that it may have forgotten that version, or has not admitted it.
type admissions struct {
	recent, older generation
	rotatedAt     time.Duration // rotatedAt is the replica's running time at the last rotation.

	// forgotten is the highest timestamp of the versions that were evicted, or that were admitted before the start.
	forgotten int64
	// forgottenByRange has the highest timestamp of the versions that were far ahead, which are not remembered.
	forgottenByRange map[uint16]int64
}

// generation has the hashes of some named versions, which are evicted together.
type generation struct {
	hashes  map[uint64]struct{}
	highest int64 // highest is the highest of their timestamps.
}

func (g *generation) has(v coord.NamedVersion) bool {
	_, found := g.hashes[v.Hash]
	return found
}

// noteAdmitted remembers the named version from which a version descends that has passed Admit. That counts even if
// the replica keeps a higher version, because its vote may complete a quorum. The result is as for Accept.
func (p *Promises) noteAdmitted(key *coord.Position, h *coord.Head, now time.Duration) Cover {
	named := h.Named()
	if !named.Exists() {
		return Cover{}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	a := &p.admissions
	if named.Timestamp <= a.forgotten {
		return Cover{} // The replica refuses the question anyway. Most conditional changes end here.
	}

	// The eviction of such a version would make the replica refuse all questions until its clock had caught up.
	covered := named.Timestamp + admittedLead
	if p.farAhead(named.Timestamp) {
		at := coord.RangeOf(key.Token)
		a.forgottenByRange[at] = max(a.forgottenByRange[at], named.Timestamp)
		return Cover{LowWaterMark: covered}
	}

	a.add(named, now)
	if covered <= p.bound {
		return Cover{}
	}
	p.bound = named.Timestamp + int64(promiseLead)
	return Cover{Stored: p.bound}
}

// add remembers a version at a running time, and evicts the older generation if that is due.
func (a *admissions) add(v coord.NamedVersion, now time.Duration) {
	if a.recent.hashes == nil || now-a.rotatedAt > coord.StampLife || len(a.recent.hashes) >= maxAdmitted {
		a.forgotten = max(a.forgotten, a.older.highest)
		a.older = a.recent
		a.recent = generation{hashes: map[uint64]struct{}{}}
		a.rotatedAt = now
	}
	a.recent.hashes[v.Hash] = struct{}{}
	a.recent.highest = max(a.recent.highest, v.Timestamp)
}

// PrepareAndAnswer is Prepare for a coord.CallPrepare, and also returns coord.Call.Admitted.
func (p *Promises) PrepareAndAnswer(
	call *coord.Call, key *coord.Position, held *coord.Head, lowWater int64, now time.Duration,
) (admitted bool, cover Cover, err error) {
	admitted, err = p.hasAdmitted(key, call.Asks, lowWater)
	if err != nil {
		return false, Cover{}, err
	}

	// Without the promise, the replica could admit the version after it has said no.
	cover, err = p.Prepare(key, call.Version.Ballot(), call.Intent, call.Repeats, held, lowWater, now, call.Hold)
	return admitted, cover, err
}

// hasAdmitted answers coord.Call.Asks, or fails with coord.ErrAdmissionForgotten. The answer for the zero version is
// no. lowWater is the low-water mark of the key's range, which covers what the range's former replicas have admitted.
func (p *Promises) hasAdmitted(key *coord.Position, v coord.NamedVersion, lowWater int64) (bool, error) {
	if !v.Exists() {
		return false, nil
	}

	p.mu.RLock()
	defer p.mu.RUnlock()
	a := &p.admissions
	if a.recent.has(v) || a.older.has(v) {
		return true, nil
	}
	forgotten := max(a.forgotten, a.forgottenByRange[coord.RangeOf(key.Token)], lowWater-admittedLead)
	if v.Timestamp <= forgotten {
		return false, coord.ErrAdmissionForgotten
	}
	return false, nil
}
