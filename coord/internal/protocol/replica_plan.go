package protocol

import (
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Target is one replica of an operation's key. Targets are in order of preference, but a phase asks Stalled ones last.
type Target struct {
	Node string
	Down error // Down is why the replica should not be asked, or nil.
	// Lag is how long a recent read has waited for the replica without success (see Read.WaitedInVain), or 0.
	Lag time.Duration
	// Stalled is set if the replica is not expected to respond soon to a call that needs its disk.
	Stalled bool
}

// ReplicaPlan is the key of an operation, with the replicas that the operation may ask.
type ReplicaPlan struct {
	keyspace string
	key      string
	token    ring.Token
	level    coord.Level
	retry    retryWindow
	// priority is sent with reads, and asks requests that began later to leave the key alone for priorityFor.
	priority    coord.Priority
	priorityFor time.Duration
	maxValue    int // maxValue is ReadOptions.MaxValue.

	// The remaining fields belong to one ring, and Place replaces them.
	Epoch   uint64
	rf      int
	Targets []Target
	// sets[0] holds the key's current replicas. sets[1] holds the future replicas while a topology change moves the
	// key, and is empty otherwise.
	sets       [2]ReplicaSet
	hedgeAfter time.Duration // hedgeAfter is how long to wait for a response before one more replica is asked.
	// durableTrip is the expected round trip of a call that waits for a replica's disk. The calls of Paxos do, so each
	// wait after which a round counts as dead is a multiple of it.
	durableTrip time.Duration
	outdated    bool // outdated is set if a replica knows a newer ring.
}

// NewReplicaPlan returns a ReplicaPlan that has a key but no replicas yet. The operation may wait for unreachable
// replicas, but not beyond due, the time at which the caller wants the response.
func NewReplicaPlan(keyspace, key string, token ring.Token, level coord.Level, due Instant) ReplicaPlan {
	return ReplicaPlan{keyspace: keyspace, key: key, token: token, level: level, retry: retryWindow{due: due}}
}

// Trips are the times within which healthy replicas respond.
type Trips struct {
	Read    time.Duration // Read is that of a call which needs no commit. One more replica is asked after it.
	Durable time.Duration // Durable is that of a call which waits for the disk. It is at least Read.
}

// Place sets the replicas that the ring of an epoch has chosen. The sets contain indexes of targets.
func (p *ReplicaPlan) Place(epoch uint64, rf int, targets []Target, sets [2]ReplicaSet, trips Trips) {
	p.Epoch = epoch
	p.rf = rf
	p.Targets = targets
	p.sets = sets
	p.hedgeAfter = trips.Read
	p.durableTrip = trips.Durable
	p.outdated = false
	p.retry.endPause() // The operation stops waiting for the former ring's unreachable replicas.
}

// DurableTrip returns the Trips.Durable of the last call of Place.
func (p *ReplicaPlan) DurableTrip() time.Duration { return p.durableTrip }

// Outdate records that a replica knows a newer ring. The operation asks nothing new until the caller has called Place
// and Machine.Restart.
func (p *ReplicaPlan) Outdate() { p.outdated = true }

// Waiting reports whether the operation waits for unreachable replicas. The caller must then update Targets before
// waking the operation.
func (p *ReplicaPlan) Waiting() bool { return p.retry.waits() && !p.outdated }

// Waited reports whether the operation has ever waited for unreachable replicas.
func (p *ReplicaPlan) Waited() bool { return p.retry.ends != 0 }

// awaitReplicas makes the operation wait for the unreachable replicas without which q cannot succeed. It reports false
// if their return would not help, or if the time for waiting is over. The operation must then fail.
func (p *ReplicaPlan) awaitReplicas(q *quorumCall, now Instant) (waiting bool) {
	if !q.recoverable() {
		return false
	}
	return p.retry.schedulePoll(now)
}

// Counts reports whether a call's response may be passed to Machine.Reply: a phase counts responses of one ring only.
// The caller numbers the rings that an operation uses. made is the number when the call was made, now the current one.
func (p *ReplicaPlan) Counts(made, now uint32) bool {
	return made == now && !p.outdated
}

// joint reports whether the key's replicas are changing.
func (p *ReplicaPlan) joint() bool { return p.sets[1].members != 0 }

// quorums returns the votes that a phase needs at a consistency level. At coord.One, a single response from the current
// replicas is enough. At other levels, both the current and any future replicas must respond.
func (p *ReplicaPlan) quorums(level coord.Level) (q quorums) {
	for i := range p.sets {
		set := &p.sets[i]
		if set.members == 0 {
			continue
		}
		q[i] = quorum{voters: set.members, need: set.quorum}
		switch {
		case level == coord.All:
			q[i].need = set.all
		case level == coord.One && i == 0:
			q[i].need = 1
		case level == coord.One:
			q[i].need = 0
		}
	}
	return q
}

// anyReplica returns the votes of a phase that one response completes, such as the fetch of a value.
func (p *ReplicaPlan) anyReplica() quorums { return quorums{{voters: FirstN(len(p.Targets)), need: 1}} }

// Plan implements Machine for the state machines, which embed their plan.
func (p *ReplicaPlan) Plan() *ReplicaPlan { return p }

// maxValueIn returns the size up to which a call of a phase fetches a value, or 0 for any size.
func (p *ReplicaPlan) maxValueIn(phase Phase) int {
	if phase == phaseRead || p.maxValue == 0 {
		return p.maxValue
	}
	return max(p.maxValue, smallRepairBytes)
}
