package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Snapshot is a read-only picture of an operation's state machine, which only checkers of invariants need.
type Snapshot struct {
	// Version is the version of a write, or the highest version that a read has found.
	Version *coord.Version
	// Wall is the time against which a read checks expiry.
	Wall time.Time

	ClocksKnown bool // ClocksKnown is set once enough replicas have reported their versions to a write.
	Duplicate   bool // Duplicate is set if a write has adopted the version of an earlier attempt.
	FromRecord  bool // FromRecord is set if a write has responded from the idempotency record alone.

	// Ballot is the ballot of the latest Paxos round, or zero if there was no round.
	Ballot         coord.Ballot
	ProposerFailed bool
	Keys           []coord.RoundKey // Keys are the keys of a multi-key operation.
	// Proposed contains the requests of an update whose latest round proposes a change. Results contains the results
	// that these requests get if the proposal is accepted.
	Proposed []*UpdateRequest
	Results  []coord.UpdateResult
}

func (s *Snapshot) addProposer(p *proposer) {
	if p != nil {
		s.Ballot = p.ballot.Ballot()
		s.ProposerFailed = p.err != nil
	}
}

// Snapshot returns the state of the write.
func (w *Write) Snapshot() Snapshot {
	s := Snapshot{
		Version: &w.version, ClocksKnown: w.clocksKnown, Duplicate: w.record.duplicate,
		FromRecord: w.record.metLevel != 0 && w.sends.asked == 0,
	}
	s.addProposer(w.proposer)
	return s
}

// Snapshot returns the state of the read.
func (r *Read) Snapshot() Snapshot {
	s := Snapshot{Version: &r.best, Wall: r.wall}
	s.addProposer(r.proposer)
	return s
}

// Snapshot returns the state of the update.
func (u *Update) Snapshot() Snapshot {
	s := Snapshot{Version: u.proposer.result()}
	s.addProposer(&u.proposer)
	if u.proposer.changes {
		s.Proposed = u.requests
		s.Results = u.results
	}
	return s
}

// Snapshot returns the state of the transaction or recovery.
func (m *MultiKey) Snapshot() Snapshot {
	return Snapshot{Ballot: m.round.ballot.Ballot(), ProposerFailed: m.err != nil, Keys: m.keys}
}
