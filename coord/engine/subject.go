package engine

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
	"github.com/pairdb/coordinator/ring"
)

// target is one replica of an operation's key. Targets are in order of
// preference.
type target struct {
	node string
	down error // why it should not be asked, or nil
}

// subject is the key of an operation, with the replicas that it may ask.
type subject struct {
	tenant  string
	key     string
	token   ring.Token
	epoch   uint64
	level   coord.Level
	rf      int
	targets []target
	// hedge is how long to wait for an answer before one more replica is asked.
	hedge time.Duration
	// sides contains the key's replicas and, while a topology change moves the
	// key, its future replicas. Otherwise the second side is empty.
	sides [2]side
	// outdated is set when a replica knows a newer ring. Nothing new is asked
	// until the operation continues with that ring.
	outdated bool
	patience patience
}

// awaits reports whether the operation waits for absent replicas, because an
// inquiry has too few others. If not, the operation must fail.
func (s *subject) awaits(q *inquiry, now instant) bool {
	return q.hopeful() && s.patience.lasts(now)
}

// counts reports whether the answer to a call counts. The call was made with
// ring number made, and the operation now uses ring number now. A phase counts
// answers of one ring only.
func (s *subject) counts(made, now uint32) bool {
	if mutant.Planted == mutant.MixedEpochs {
		return true
	}
	return made == now && !s.outdated
}

// joint reports whether the key's replicas are changing.
func (s *subject) joint() bool { return s.sides[1].members != 0 }

// at returns what a phase needs at a level. At one, a single answer from the
// current replicas is enough. At other levels, both sides must answer.
func (s *subject) at(level coord.Level) (g groups) {
	for i := range s.sides {
		side := &s.sides[i]
		if side.members == 0 || s.joint() && (mutant.Planted == mutant.OldSideOnly && i == 1 || mutant.Planted == mutant.NewSideOnly && i == 0) {
			continue
		}
		g[i] = group{voters: side.members, need: side.quorum}
		switch {
		case level == coord.All:
			g[i].need = side.all
		case level == coord.One && i == 0:
			g[i].need = 1
		case level == coord.One:
			g[i].need = 0
		}
	}
	return g
}
