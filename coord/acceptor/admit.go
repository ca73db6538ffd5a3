// Package acceptor makes the decisions of a storage node as a Paxos acceptor
// (Lamport, "Paxos Made Simple", 2001). The package does no I/O, so real and simulated nodes share the code.
//
// Promises.Prepare is phase 1, and Admit followed by Promises.Accept is phase 2. The invariant: after a node has
// promised a ballot for a key, the node stores no uncommitted version with a lower ballot, even after a restart.
// For example, a node that has promised ballot 7 rejects a write at timestamp 5 with a *coord.PreemptedError.
//
// MultiKeyPromises has both phases for a round with several keys. Those promises are stored one by one, and keep every
// other writer away from their keys until they are released.
//
// A node also remembers for a while which named versions it has admitted, and tells in Promises.PrepareAndAnswer.
package acceptor

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// justAbove is how far a new timestamp may always exceed the highest timestamp that a replica knows for the key,
// even far ahead of the replica's clock. A key that once received a timestamp from a broken clock so stays writable.
// One second has room for a billion such writes.
const justAbove = time.Second

// Admit reports whether a replica must store an incoming version. The replica calls Admit atomically with reading
// held and storing the version. Only a version higher than held is stored.
//
// Unless the version is committed (coord.IntentRepair), Admit returns a *coord.PreemptedError if the version's
// ballot is below promised, or below the ballot of a conditional held version. The range's low-water mark (see
// coord.Call.LowWaterMark) counts as a promise too.
//
// A new write (coord.IntentWrite) more than maxOffset ahead of the replica's time, wall, fails with
// coord.ErrReplicaRejected, unless the timestamp is just above held, promised or the low-water mark. The timestamps of
// other intents have passed this check before, or follow a timestamp that has passed.
func Admit(
	held *coord.Head, lowWater int64, promised coord.Ballot, incoming *coord.Head,
	intent coord.Intent, wall time.Time, maxOffset time.Duration,
) (store bool, err error) {
	order := incoming.Compare(held)
	if order == 0 {
		return false, nil // The replica has accepted this version before, which no later promise undoes.
	}

	// A repair carries a version that a quorum has accepted, so no promise can stand against it. Any other version is
	// checked even if it is below held. Otherwise two proposals that replace the same version could both get a quorum.
	if intent != coord.IntentRepair {
		promised = effectivePromise(held, lowWater, promised)
		if incoming.Ballot().Compare(promised) < 0 {
			return false, &coord.PreemptedError{Above: promised.Timestamp}
		}
	}
	if order < 0 {
		return false, nil // The version counts as written, and at once replaced by held.
	}

	// A timestamp from a broken clock would win against the writes that follow it.
	if intent == coord.IntentWrite {
		highest := max(held.Timestamp, lowWater, promised.Timestamp)
		if err := checkAhead(incoming.Timestamp, highest, wall, maxOffset); err != nil {
			return false, err
		}
	}
	return true, nil
}

// effectivePromise returns the ballot that an uncommitted version must reach. The arguments are those of Admit.
func effectivePromise(held *coord.Head, lowWater int64, promised coord.Ballot) coord.Ballot {
	// Accepting a conditional version has promised its ballot too.
	if held.Conditional() && held.Ballot().Compare(promised) > 0 {
		promised = held.Ballot()
	}

	// The low-water mark contains the promises of the range's former replicas.
	if lowWater >= promised.Timestamp {
		return coord.Ballot{Timestamp: lowWater, Writer: lastWriter}
	}
	return promised
}
