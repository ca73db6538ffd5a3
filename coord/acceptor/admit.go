// Package acceptor makes the decisions of a storage node in its role as a Paxos acceptor
// (Lamport, "Paxos Made Simple", 2001). The package does no I/O, so real and simulated nodes share the code.
//
// Promises.Prepare is phase 1, and Admit followed by Promises.Accept is phase 2. The invariant: after a node has
// promised a ballot for a key, the node stores no uncommitted version with a lower ballot, even after a restart.
// For example, a node that has promised ballot 7 rejects a write at timestamp 5 with a *coord.PreemptedError.
package acceptor

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// justAbove is how far a new version may always be above what a replica holds
// or has dropped, no matter how far both are ahead of the replica's clock. A
// key that once received a timestamp from a broken clock is written just above
// it from then on, and must stay writable. One second has room for a billion
// such writes.
const justAbove = time.Second

// Admit reports whether a replica must store an incoming version. A replica
// calls it in the transaction that reads what it holds and writes what it
// keeps.
//
// Only a version higher than held is stored. Unless the version is known to be
// committed (IntentRepair), the replica rejects it with a *PreemptedError if its ballot is
// below promised (see Promises) or below that of a conditional version which it holds.
// The low-water mark counts as a promise, because it contains those of the range's former replicas.
// Far ahead of the clock it also covers the replica's own, so there the promised ballot passes.
//
// A new write (IntentWrite) whose timestamp is more than maxOffset ahead of wall, the
// replica's own time, fails with ErrReplicaRejected, unless it is just above held or the low-water mark
// (see Call.LowWaterMark). The timestamps of other versions have passed this check before, or
// follow one that has.
func Admit(held *coord.Head, mark int64, promised coord.Ballot, incoming *coord.Head, intent coord.Intent, wall time.Time, maxOffset time.Duration) (store bool, err error) {
	if mutant.Planted == mutant.BlindApply || mutant.Planted == mutant.TombstoneAbsent && held.Tombstone {
		return true, nil
	}
	order := incoming.Compare(held)
	if order == 0 || order < 0 && mutant.Planted == mutant.AckBelowHeld {
		return false, nil
	}
	if intent != coord.IntentRepair && !(intent == coord.IntentWrite && mutant.Planted == mutant.PlainPasses) {
		if held.Conditional() && held.Ballot().Compare(promised) > 0 {
			promised = held.Ballot()
		}
		own := incoming.Ballot() == promised && mark > wall.Add(maxOffset).UnixNano()
		if mark >= promised.Timestamp && !own && mutant.Planted != mutant.BallotBelowLowWaterMark {
			promised = coord.Ballot{Timestamp: mark, Writer: lastWriter}
		}
		if incoming.Ballot().Compare(promised) < 0 {
			return false, &coord.PreemptedError{Above: promised.Timestamp}
		}
	}
	if order < 0 {
		return false, nil
	}
	if intent == coord.IntentWrite {
		if err := checkAhead(incoming.Timestamp, max(held.Timestamp, mark, promised.Timestamp), wall, maxOffset); err != nil {
			return false, err
		}
	}
	return true, nil
}
