package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Snapshot is a read-only picture of a state machine, for checkers of invariants.
// A driver does not need it.
type Snapshot struct {
	// Version is the version of a write, or the highest one that a read has found.
	Version *coord.Version
	// Wall is the time at which a read judges expiry.
	Wall time.Time

	ClocksKnown bool // enough replicas have told a write what they hold
	Duplicate   bool // a write has adopted the version of an earlier attempt
	FromRecord  bool // a write has responded from its idempotency record alone

	// Ballot belongs to the latest Paxos round. It is zero if there was none.
	Ballot         coord.Ballot
	ProposerFailed bool
	// Proposed contains the requests of an update whose latest round proposes
	// a change, and Results what they get if it is accepted.
	Proposed []*UpdateRequest
	Results  []coord.UpdateResult
}

func (s *Snapshot) addProposer(p *proposer) {
	if p != nil {
		s.Ballot, s.ProposerFailed = p.ballot.Ballot(), p.err != nil
	}
}

// Snapshot implements Machine.
func (w *Write) Snapshot() Snapshot {
	s := Snapshot{Version: &w.version, ClocksKnown: w.clocksOK, Duplicate: w.duplicate, FromRecord: w.noted == coord.RecordDone && w.sends.asked == 0}
	s.addProposer(w.proposer)
	return s
}

// Snapshot implements Machine.
func (r *Read) Snapshot() Snapshot {
	s := Snapshot{Version: &r.best, Wall: r.wall}
	s.addProposer(r.proposer)
	return s
}

// Snapshot implements Machine.
func (e *Update) Snapshot() Snapshot {
	s := Snapshot{Version: e.proposer.result()}
	s.addProposer(&e.proposer)
	if e.proposer.changes {
		s.Proposed, s.Results = e.requests, e.results
	}
	return s
}
