package txn

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

const (
	// maxRefusals is how many rounds of a group the replicas may refuse before it takes locks. With only one,
	// transactions that follow each other would meet the locks of the one before for ever.
	maxRefusals = 2
	// refusalTrips is for how many round trips a group pauses after a refusal, so that the keys can be unlocked.
	refusalTrips = 2
	// maxRounds limits all rounds of a group, including those in which a function has discovered further keys.
	maxRounds = 4
	// sharedTrips is for how many round trips the readers of a shared key take locks, before they try rounds again.
	sharedTrips = 250
	// lockingTrips is about how many round trips a transaction with locks needs while other coordinators want its keys.
	lockingTrips = 32
	// maxTurns is how many refusals a group that queuesForRounds may have, besides those of maxRefusals and maxRounds.
	maxTurns = 16
)

// rounds is the state of a group's tries to commit in one multi-key round of Paxos, without locks and record.
type rounds struct {
	obstacle coord.CommitPath // obstacle is why the group takes locks, or coord.PathOneRound while it need not.
	begun    int
	refused  int
	turns    int   // turns counts the refused rounds after which the group has waited for its turn.
	above    int64 // above is the timestamp that the next ballot must exceed.
}

// lane says which members can share a multi-key round: those whose keys have the same replicas. The zero lane is that
// of the members which need locks.
type lane struct {
	oneRound bool
	replicas cluster.ReplicaSet
}

// chooseLane finds out whether the member can commit in one round, as far as its request shows. Only speed depends
// on the result, because Store.RunRound checks the keys' replicas again.
func (tx *member) chooseLane(v *cluster.View, t *coord.Tenant, alwaysLock bool) {
	tx.obstacle = v.RoundObstacle(t.ReplicationFactor)
	switch {
	case alwaysLock:
		tx.obstacle = coord.PathForced
	case tx.obstacle != coord.PathOneRound:
	case len(tx.Ranges) > 0:
		tx.obstacle = coord.PathRanges
	case len(tx.keys) > coord.MaxRoundKeys:
		tx.obstacle = coord.PathManyKeys
	case !coord.FitsRound(tx.Prepaid / max(len(tx.keys), 1)):
		tx.obstacle = coord.PathLargeValue
	default:
		for name := range tx.keys {
			own := lane{oneRound: true, replicas: v.ReplicaSetOf(t.Token(name), t.ReplicationFactor)}
			if tx.lane.oneRound && own != tx.lane {
				tx.obstacle = coord.PathReplicaSets
				tx.lane = lane{}
				break
			}
			tx.lane = own
		}
	}
}

// roundObstacle returns why a group that may write must take locks, or else coord.PathOneRound.
func (g *group) roundObstacle() coord.CommitPath {
	if g.rounds.obstacle != coord.PathOneRound {
		return g.rounds.obstacle // A group that has begun with locks keeps to them.
	}
	for _, tx := range g.members {
		if tx.obstacle != coord.PathOneRound {
			return tx.obstacle
		}
	}

	switch {
	case len(g.keys) > coord.MaxRoundKeys:
		return coord.PathManyKeys
	case g.claims.keys && !g.queuesForRounds():
		return coord.PathContention
	case g.rounds.begun-g.rounds.turns == maxRounds:
		return coord.PathContention
	}
	return coord.PathOneRound
}

// queuesForRounds reports whether the group claims contested keys in order to have a round, instead of taking locks.
// It does so if the disks are slow. Locks need four times as many commits, so that a few groups ahead of this one would
// use up the write timeout.
func (g *group) queuesForRounds() bool {
	trips := g.m.store.Trips(g.tenant, g.anyName())
	slowDisks := trips.Durable > max(trips.Read, g.m.options.WriteTimeout/lockingTrips)
	return slowDisks && g.rounds.turns < maxTurns
}

// runRound runs the members' functions, and commits their changes, in one multi-key round. Members that remain in the
// group afterwards go on with its next step, which is another round or the first lock.
func (g *group) runRound() error {
	g.rounds.begun++
	names := make([]string, len(g.keys))
	for i, k := range g.keys {
		names[i] = k.name
	}

	options := protocol.RoundOptions{Above: g.rounds.above}
	if g.claims.keys {
		options.Priority = g.priority()
	}

	var d *decision
	var totals commitTotals
	phase := "prepare"
	began := time.Now()
	result, err := g.m.store.RunRound(g.queue.ctx, g.tenant, names, options,
		func(found []coord.State, now time.Time) (map[string]coord.Mutation, bool) {
			g.took.check = time.Since(began)
			g.tracePhase(phase, began, nil)
			d = g.decideInRound(found, now)
			phase = "accept"
			began = time.Now()
			if d == nil {
				return nil, false
			}
			totals = d.totals()
			return d.changes, totals.addsData
		})

	switch {
	case err != nil:
		g.tracePhase(phase, began, err)
		return g.handleRoundInDoubt(d, err)
	case result.Committed:
		g.took.commit = time.Since(began)
		g.tracePhase(phase, began, nil)
		g.completeRound(d, totals, result.Change)
	case d != nil && len(d.changes) == 0:
		g.leaveClaimsToEnd()
		g.respond(d) // The promises alone have shown that the values existed together.
	case result.Obstacle != coord.PathOneRound:
		g.tracePhase(phase, began, obstacleError(result.Obstacle))
		return g.handleObstacle(d, &result)
	default:
		g.leaveClaimsToEnd() // No function has had an outcome, perhaps because the members were too late.
	}
	return nil
}

// obstacleError says in a trace why a round has not committed.
type obstacleError coord.CommitPath

func (e obstacleError) Error() string {
	return "no commit in one round: " + coord.CommitPath(e).String()
}

// decideInRound is decide for the states that have come with the promises of a round.
func (g *group) decideInRound(found []coord.State, now time.Time) *decision {
	g.m.count(&g.m.stats.Attempts, 1)
	bytes := 0
	for i, k := range g.keys {
		// Nothing protects a key after the round, so any later step must collect it again.
		k.forget()
		k.measure(&found[i])
		bytes += len(found[i].Value)
	}
	g.m.store.Charge(g.tenant, bytes)
	return g.decide(now)
}

// completeRound ends the members whose changes a round has committed, with a version for all keys.
func (g *group) completeRound(d *decision, totals commitTotals, version coord.ChangeID) {
	g.m.countCommit(0, totals)
	bytes := 0
	for _, change := range d.changes {
		bytes += len(change.Value)
	}
	g.m.store.Charge(g.tenant, bytes-totals.prepaidBytes)

	report := d.newChangeReport()
	for name := range report {
		if effectOn(&g.key(name).state, d.changes[name]).Kind != coord.MutationNone {
			report.note(name, version)
		}
	}
	report.send()
	g.respond(d)
}

// handleRoundInDoubt ends the members whose changes a recovery may still complete. d is nil if no function has run.
func (g *group) handleRoundInDoubt(d *decision, err error) error {
	g.rounds.obstacle = coord.PathUnavailable
	if failure, ok := errors.AsType[*coord.WriteError](err); ok {
		err = failure.Err
	}
	if d == nil {
		return err
	}
	return g.handleFailedCommit(d, fmt.Errorf("%w: %w", errCommitInDoubt, err))
}

// handleObstacle decides how the group goes on after a round that has had no effect. d is nil if no function has run.
func (g *group) handleObstacle(d *decision, result *protocol.MultiKeyResult) error {
	if d != nil {
		for _, o := range d.outcomes {
			o.member.unmarkCommitting()
		}
	}

	r := &g.rounds
	r.above = result.Above
	busy := g.key(result.BusyKey)
	shared := busy != nil && !busy.writable
	if result.Obstacle == coord.PathContention && !shared && g.queuesForRounds() {
		return g.phase("wait", func() error { return g.awaitTurn(busy) })
	}

	r.refused++
	if result.Obstacle != coord.PathContention || r.refused == maxRefusals {
		r.obstacle = result.Obstacle
		if shared {
			g.queue.noteShared(busy.name, sharedTrips*g.pollInterval())
		}
		return nil
	}
	if result.Busy {
		backoff.Sleep(g.ctx, refusalTrips*g.trip())
	}
	return nil
}

// awaitTurn claims the keys after a round was refused for the key busy, which may be nil. The next steps of the group
// wait for earlier claims, and then run another round.
func (g *group) awaitTurn(busy *key) error {
	g.rounds.turns++
	g.claims.keys = true
	g.markDelayed()
	if busy != nil {
		g.contested.put(busy.name, true)
	}
	g.dropLateMembers()
	if len(g.members) == 0 {
		return nil
	}

	if err := g.pollKeys(); err != nil || g.blocker() != 0 {
		return err
	}
	backoff.Sleep(g.ctx, 2*g.pollInterval()) // The group is next, and the round before it is about to end.
	return nil
}

// noteShared makes new members that only read a key take locks for some time, after rounds were refused for that key.
//
// A round's promise is exclusive even on a key that the round only reads. So of the transactions that test one lease or
// one setting, only one at a time can have a round. With locks, they only read that key, and all run at once.
func (q *queue) noteShared(name string, lasts time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.shared[name] {
		return
	}

	name = strings.Clone(name) // The entry outlives the request, whose strings may be part of a larger buffer.
	q.shared[name] = true
	q.m.queues.enter(q.m, q.keyspace)
	time.AfterFunc(lasts, func() {
		defer q.m.queues.leave(q)
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.shared, name)
	})
}

// avoidShared moves a new member to the lane of locks if the member only reads a shared key. The caller holds q.mu.
func (q *queue) avoidShared(tx *member) {
	if len(q.shared) == 0 || !tx.lane.oneRound {
		return
	}
	for name, writable := range tx.keys {
		if !writable && q.shared[name] {
			tx.obstacle = coord.PathContention
			tx.lane = lane{}
			return
		}
	}
}

// notePath records for the members' traces and the statistics that they take locks, and why.
func (g *group) notePath() {
	for _, tx := range g.members {
		if tx.obstacle == coord.PathOneRound { // Any other member has had its reason from the start.
			tx.do(func() error {
				tx.path = g.rounds.obstacle
				return nil
			})
		}
	}
}
