package coord

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// NamedVersion is the version that all attempts of a stamped put or delete compute from the request, so that they need
// no record to agree on one. Package write has the rules. The zero NamedVersion stands for none.
type NamedVersion struct {
	Timestamp int64
	Hash      uint64
}

// namedWriter is the writer of all named versions. No node id has parentheses.
const namedWriter = "()"

// ErrOutbid ends a plain write of a NamedVersion, because the key has a higher version or promise. No client sees it.
var ErrOutbid = errors.New("the key is ahead of the request's version")

// ErrAdmissionForgotten is how a replica refuses a prepare if it cannot tell whether it has admitted Call.Asks.
var ErrAdmissionForgotten = fmt.Errorf("%w: it may have forgotten the write", ErrReplicaRejected)

// Version returns the version that a call names, given a hash of all that identifies the call, including the stamp.
// The timestamp lies in the millisecond that begins at the stamp.
func (s Stamp) Version(hash [32]byte) NamedVersion {
	within := binary.BigEndian.Uint64(hash[8:]) % uint64(time.Millisecond)
	return NamedVersion{
		Timestamp: int64(s)*int64(time.Millisecond) + int64(within),
		Hash:      binary.BigEndian.Uint64(hash[:8]),
	}
}

// Exists reports whether v is not zero.
func (v NamedVersion) Exists() bool { return v.Timestamp != 0 }

// Ballot returns the timestamp and the writer of the version.
func (v NamedVersion) Ballot() Ballot { return Ballot{v.Timestamp, Writer{namedWriter, v.Hash}} }

// Floor returns the timestamp that all ballots of the put's transaction must exceed. Below the version, the
// transaction's value could be replaced by a late copy of that version.
func (v NamedVersion) Floor() int64 { return v.Timestamp }

// Fate returns what has become of the version, given the newest unconditional write of the key's committed state.
// answer is what a majority has said since about its admissions (see Call.Asks), or FateUnknown if it was not asked.
func (v NamedVersion) Fate(base Ballot, answer Fate) Fate {
	switch order := base.Compare(v.Ballot()); {
	case order < 0:
		return FateLost
	case order == 0:
		return FateApplied // The key holds the version, or a conditional change of it.
	}
	return answer // A higher plain write has replaced whatever was there.
}

// Named returns the key's newest unconditional write as of version h if a request has named it, and otherwise zero.
func (h *Head) Named() NamedVersion {
	plain := h.LastUnconditional()
	if plain.Writer.ID != namedWriter {
		return NamedVersion{}
	}
	return NamedVersion{plain.Timestamp, plain.Writer.Incarnation}
}

// NamesVersions reports whether the writes of one key with a stamp do without an idempotency record. For a given
// stamp, the result is the same under every lease on the topology, so all attempts of a call take the same way.
func (t *Topology) NamesVersions(stamp Stamp) bool { return stamp != 0 && stamp >= t.NamedFrom }

// FirstStampAfter returns a stamp that no coordinator serves while it misses a change of the topology. The change is
// made now, and may be missed for the time lag.
func FirstStampAfter(now time.Time, lag time.Duration) Stamp {
	// One StampLife is for this coordinator's clock, and one for the stamp or the clock that is compared with it.
	return Stamp(now.Add(lag + 2*StampLife).UnixMilli())
}
