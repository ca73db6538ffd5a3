package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Target is one replica of an operation's key. Targets are in order of preference.
type Target struct {
	Node string
	Down error // Down is why the replica should not be asked, or nil.
	// Lag is how long a recent read has waited for the replica without success (see Read.WaitedInVain), or 0.
	Lag time.Duration
}

// ReplicaPlan is the key of an operation, with the replicas that the operation may ask.
type ReplicaPlan struct {
	keyspace string
	key      string
	token    ring.Token
	Epoch    uint64
	level    coord.Level
	rf       int
	Targets  []Target
	// hedgeAfter is how long to wait for a response before one more replica is asked.
	hedgeAfter time.Duration
	// sets[0] holds the key's current replicas. sets[1] holds the future replicas while a topology change moves the
	// key, and is empty otherwise.
	sets     [2]ReplicaSet
	outdated bool // outdated is set if a replica knows a newer ring.
	retry    retryWindow
	// priority is sent with reads, and asks requests that began later to leave the key alone for priorityFor.
	priority    coord.Priority
	priorityFor time.Duration
}

// NewReplicaPlan returns a ReplicaPlan that has a key but no replicas yet. The operation may wait for unreachable
// replicas, but not beyond due, the time at which the caller wants the response.
func NewReplicaPlan(keyspace, key string, token ring.Token, level coord.Level, due Instant) ReplicaPlan {
	return ReplicaPlan{keyspace: keyspace, key: key, token: token, level: level, retry: retryWindow{due: due}}
}

// Place sets the replicas that the ring of an epoch has chosen. The sets contain indexes of targets.
// One more replica is asked if a response takes longer than hedgeAfter.
func (s *ReplicaPlan) Place(epoch uint64, rf int, targets []Target, sets [2]ReplicaSet, hedgeAfter time.Duration) {
	s.Epoch, s.rf, s.Targets, s.sets, s.hedgeAfter, s.outdated = epoch, rf, targets, sets, hedgeAfter, false
	s.retry.pollAt = 0 // The operation stops waiting for the former ring's unreachable replicas.
}

// Outdate records that a replica knows a newer ring. The operation asks nothing new until the caller has called Place
// and Machine.Restart.
func (s *ReplicaPlan) Outdate() { s.outdated = true }

// Waiting reports whether the operation waits for unreachable replicas. The caller must then update Targets before
// waking the operation.
func (s *ReplicaPlan) Waiting() bool { return s.retry.waits() && !s.outdated }

// Waited reports whether the operation has ever waited for unreachable replicas.
func (s *ReplicaPlan) Waited() bool { return s.retry.ends != 0 }

// awaitsReplicas reports whether the operation waits for unreachable replicas, without which q cannot succeed.
// If the result is false, the operation must fail.
func (s *ReplicaPlan) awaitsReplicas(q *quorumCall, now Instant) bool {
	return q.recoverable() && s.retry.lasts(now)
}

// Counts reports whether a call's response may be passed to Machine.Reply: a phase counts responses of one ring only.
// The caller numbers the rings that an operation uses. made is the number when the call was made, now the current one.
func (s *ReplicaPlan) Counts(made, now uint32) bool {
	return made == now && !s.outdated
}

// joint reports whether the key's replicas are changing.
func (s *ReplicaPlan) joint() bool { return s.sets[1].members != 0 }

// at returns the votes that a phase needs at a consistency level. At coord.One, a single response from the current
// replicas is enough. At other levels, both the current and any future replicas must respond.
func (s *ReplicaPlan) at(level coord.Level) (g groups) {
	for i := range s.sets {
		set := &s.sets[i]
		if set.members == 0 {
			continue
		}
		g[i] = group{voters: set.members, need: set.quorum}
		switch {
		case level == coord.All:
			g[i].need = set.all
		case level == coord.One && i == 0:
			g[i].need = 1
		case level == coord.One:
			g[i].need = 0
		}
	}
	return g
}

// Plan implements Machine for the state machines, which embed their plan.
func (s *ReplicaPlan) Plan() *ReplicaPlan { return s }
