package sim

import (
	"slices"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// This file has the coordinator's side of multi-key rounds. It takes the place of kv.Executor.RunRound and Recover.

// maxSimRoundKeys is the maximum number of keys of a transaction.
const maxSimRoundKeys = 4

// simTransaction is one try of a transaction in a multi-key round.
type simTransaction struct {
	s      *sim
	client *simClient // nil in a scripted schedule
	// parts has a request for each key, sorted by name. It stands for the transaction in that key's history.
	parts []*simRequest
	above int64 // above is what the replicas have demanded of an earlier try.
	retry bool
	ended bool
	transactionFate
}

// simMultiKey is the state of an attempt that runs a protocol.MultiKey.
type simMultiKey struct {
	machine     protocol.MultiKey
	placer      cluster.RoundPlacer
	transaction *simTransaction // nil for a recovery that was started by itself
	round       *simRound       // the latest
}

// transact begins a transaction on k and on some keys with the same replicas. It reports false if that needs locks.
func (c *simClient) transact(at *simCoordinator, k *simKey) bool {
	s := c.s
	if k.leased || !at.mayBeginRound(k) {
		return false
	}

	t := s.newTransaction(c, at.keysBeside(k))
	for _, part := range t.parts {
		switch {
		case s.chance(s.swarm.onlyRead):
			part.kind = requestCheck
		case s.chance(s.swarm.deletes):
			part.kind = requestRemove
		case s.chance(s.swarm.ttls):
			part.ttl = s.ttl()
		}
	}
	t.begin(at)
	return true
}

// keysBeside returns k, and some other keys with the same replicas.
func (c *simCoordinator) keysBeside(k *simKey) []*simKey {
	s := c.s
	rf := c.tenants[k.tenantIndex].ReplicationFactor
	replicas := c.view.ReplicaSetOf(k.token, rf)
	keys := []*simKey{k}
	wanted := 1 + s.IntN(maxSimRoundKeys)
	for _, i := range s.Perm(len(s.keys)) {
		other := s.keys[i]
		fits := other != k && other.tenant == k.tenant && !other.leased
		if len(keys) < wanted && fits && c.view.ReplicaSetOf(other.token, rf) == replicas {
			keys = append(keys, other)
		}
	}
	return keys
}

// mayBeginRound reports whether a transaction on a key can begin a round at once.
func (c *simCoordinator) mayBeginRound(k *simKey) bool {
	rf := c.tenants[k.tenantIndex].ReplicationFactor
	return c.awake() && c.ready(k) && c.view.RoundObstacle(rf) == coord.PathOneRound
}

func (c *simCoordinator) awake() bool { return c.up && c.pausedUntil <= c.s.now }

// newTransaction returns a transaction that writes all of its keys.
func (s *sim) newTransaction(c *simClient, keys []*simKey) *simTransaction {
	t := &simTransaction{s: s, client: c}
	slices.SortFunc(keys, func(x, y *simKey) int { return x.roundKey().Compare(y.roundKey()) })
	for _, k := range keys {
		part := s.newRequest(k, c)
		part.kind = requestUpdate
		part.level = coord.Quorum
		part.transaction = t
		part.value = []byte("#" + strconv.Itoa(part.id) + "=" + k.name)
		t.parts = append(t.parts, part)
	}
	return t
}

func (k *simKey) roundKey() coord.RoundKey { return coord.RoundKey{Token: k.token, Key: k.key} }

// keyNamed returns a key of a tenant.
func (s *sim) keyNamed(tenant, name string) *simKey {
	return s.keys[slices.IndexFunc(s.keys, func(k *simKey) bool { return k.key == name && k.tenant == tenant })]
}

// begin starts the transaction's round on a coordinator for which mayBeginRound holds.
func (t *simTransaction) begin(c *simCoordinator) {
	s := t.s
	s.asked++
	s.tick++
	t.began = s.steps
	keys := make([]coord.RoundKey, len(t.parts))
	for i, part := range t.parts {
		part.called = s.tick
		keys[i] = part.key.roundKey()
	}

	a := s.newAttempt(c, t.parts[0], coord.Quorum, &simMultiKey{transaction: t})
	a.multi.machine.Prepare(c.env, a.deadline, &a.multi.placer, keys, protocol.RoundOptions{Above: t.above})
	a.machine.Start(s.now, &a.fx)
	a.dispatch()
}

// prepared runs the transaction's function on what its round has found. The function takes some time.
func (a *simAttempt) prepared() {
	s := a.s
	t := a.multi.transaction
	found, now := a.multi.machine.Found()
	s.checkPrepared(a.multi.round, found)

	changes := map[string]coord.Mutation{}
	for i, part := range t.parts {
		part.found = found[i]
		part.foundAt = s.tick
		part.based = part.key.origin(found[i].Change)
		if part.step != nil && !part.step.stores(&found[i]) {
			part.kind = requestCheck
		}
		switch part.kind {
		case requestRemove:
			changes[part.key.key] = coord.Mutation{Kind: coord.MutationDelete}
		case requestUpdate:
			changes[part.key.key] = part.set(now)
		}
	}

	takes := s.upTo(100 * time.Microsecond)
	if s.chance(s.swarm.strands / 4) {
		takes = s.spread(5*time.Millisecond, time.Second)
	}
	gen := a.gen
	s.after(takes, func() { a.conclude(gen, changes) })
}

// conclude commits the changes of a prepared transaction, or releases its promises if there are none.
func (a *simAttempt) conclude(gen uint32, changes map[string]coord.Mutation) {
	s := a.s
	switch {
	case a.gen != gen:
		return
	case a.c.pausedUntil > s.now:
		s.at(a.c.pausedUntil, func() { a.conclude(gen, changes) })
		return
	case s.now >= a.deadline:
		a.machine.Wake(s.now, &a.fx)
	case len(changes) == 0:
		a.multi.machine.Release(&a.fx)
	default:
		a.multi.machine.Commit(changes, true, s.now, &a.fx)
	}
	a.dispatch()
}

// finishedRound passes the result of a multi-key operation on.
func (a *simAttempt) finishedRound() {
	s := a.s
	result, err := a.multi.machine.Response()
	s.checkOwnInvariants(a, err)
	if s.traced(a.key) {
		s.note(a.key, "attempt %d responds: %+v, %v", a.serial, result, err)
	}

	t := a.multi.transaction
	switch {
	case t == nil:
		a.op.done(err)
	case err != nil:
		t.cutOff()
	case result.Committed || result.Obstacle == coord.PathOneRound:
		s.checkCommitted(t, result.Change, a.multi.machine.Recovers())
		t.succeed()
	default:
		s.checkNotCommitted(t)
		t.refused(a.c, &result)
	}
}

// succeed ends a transaction that has taken place.
func (t *simTransaction) succeed() {
	t.s.figures.succeeded++
	t.end()
	for _, part := range t.parts {
		part.ok = true
		t.s.observe(part)
		part.learn(part.found.Change, part.found.Exists)
	}
	for _, part := range t.parts {
		if part.changed {
			part.key.shown = part.proposal.version.Change()
			part.learn(part.key.shown, true)
			t.s.raiseCommitted(part.key, &part.proposal.version.Head)
		}
	}
	if t.client != nil {
		t.client.next(t.parts[0])
	}
}

// cutOff ends a transaction whose result the client never learns.
func (t *simTransaction) cutOff() {
	for _, part := range t.parts {
		part.inDoubt = true
	}
	t.end()
	if t.client != nil {
		t.client.next(t.parts[0])
	}
}

// refused continues after a round without an effect. As in package txn, contention is worth a second round. Then the
// client updates one of the keys, which waits for that key and repairs it as a lock would.
func (t *simTransaction) refused(at *simCoordinator, result *protocol.MultiKeyResult) {
	s := t.s
	t.end()
	if t.client == nil {
		return
	}

	view := at.view
	again := result.Obstacle == coord.PathContention && !t.retry
	above := result.Above
	s.after(s.upTo(4*s.swarm.latency[1]), func() {
		if again && at.view == view && at.mayBeginRound(t.parts[0].key) {
			t.again(above).begin(at)
			return
		}
		r := s.newRequest(t.parts[s.IntN(len(t.parts))].key, t.client)
		t.client.prepareUpdate(r)
		s.tick++
		r.called = s.tick
		r.attempt(at, r.level)
	})
}

// again returns a second try of a transaction.
func (t *simTransaction) again(above int64) *simTransaction {
	var keys []*simKey
	for _, part := range t.parts {
		keys = append(keys, part.key)
	}
	next := t.s.newTransaction(t.client, keys)
	next.above = above
	next.retry = true
	for i, part := range next.parts {
		part.kind = t.parts[i].kind
		part.ttl = t.parts[i].ttl
	}
	return next
}

func (t *simTransaction) end() {
	t.ended = true
	t.s.tick++
	for _, part := range t.parts {
		part.ended = true
		part.returned = t.s.tick
		part.goOn()
	}
	// Unless its coordinator has died with the promises, a transaction without a proposal has released them.
	if t.read == nil || (t.round.versions == nil && !t.parts[0].inDoubt) {
		t.close()
	}
}

// recoverIfOverdue starts a recovery if a call has met an overdue promise.
func (c *simCoordinator) recoverIfOverdue(call *simCall) {
	met, _, overdue := protocol.OverduePromise(&coord.Call{
		Key: call.key.key, Token: call.key.token, Round: call.keys, Promise: call.promise, Err: call.err,
	})
	if !overdue {
		return
	}
	process := c.process
	k := c.s.keyNamed(call.key.tenant, met.Key)
	c.s.after(0, func() {
		if c.process == process {
			c.recover(k, []coord.RoundKey{met})
		}
	})
}

// recover starts a recovery of some keys, of which k is the first, unless the coordinator cannot or already does.
func (c *simCoordinator) recover(k *simKey, keys []coord.RoundKey) {
	s := c.s
	if !c.awake() || !c.ready(k) || c.view.Migration != nil || c.recovering[k.index] {
		return
	}
	c.recovering[k.index] = true
	op := &simRequest{s: s, key: k, kind: requestRecover, level: coord.Quorum, running: 1}
	op.done = func(error) { c.recovering[k.index] = false }

	a := s.newAttempt(c, op, coord.Quorum, new(simMultiKey))
	a.multi.machine.PrepareRecovery(c.env, s.now, a.deadline, &a.multi.placer, keys)
	a.machine.Start(s.now, &a.fx)
	a.dispatch()
}

// sweep makes some coordinator recover the overdue promises of a node.
func (s *sim) sweep(n *simReplica) {
	if !n.up || n.pausedUntil > s.now || n.multiKey.Len() == 0 {
		return
	}
	c := s.coordinators[s.IntN(len(s.coordinators))]
	overdue := n.multiKey.Open(n.elapsed()).Overdue
	for _, k := range s.keys { // The list is in the order of a map.
		for _, p := range overdue {
			if p.Keyspace == k.tenant && p.Keys[0].Key == k.key {
				c.catchUp(k)
				c.recover(k, p.Keys)
			}
		}
	}
}

// catchUp makes a coordinator load what it lacks for background work on a key.
func (c *simCoordinator) catchUp(k *simKey) {
	switch {
	case !c.awake():
	case c.view.Topology.Epoch != c.s.metadata.topology.Epoch:
		c.refresh(nil)
	case !c.ready(k):
		c.load(k.tenantIndex, func(error) {})
	}
}

// strand decides whether a proposal that is being sent reaches only a few replicas, at most a bare majority. Then its
// coordinator may die, and a replica may be out of reach for the recovery. Independent faults would hardly ever do so.
func (a *simAttempt) strand(r *simRound) {
	s := a.s
	if s.healed || !s.chance(s.swarm.strands) {
		return
	}
	s.figures.rounds[roundStranded]++
	order := s.Perm(len(r.replicas))
	for _, i := range order[s.IntN(r.majority()+1):] {
		r.misses.add(r.replicas[i])
	}

	if c := a.c; s.chance(0.5) {
		s.after(0, func() {
			if c.up && !s.healed && s.injectCoordinator(faultCoordinatorCrash, c) {
				s.strike(faultCoordinatorCrash)
			}
		})
	}
	if s.swarm.mutes > 0 {
		s.followUp(r.keys[s.IntN(len(r.keys))])
	}
	if n := r.replicas[order[0]]; s.chance(0.5) {
		s.after(2*s.swarm.latency[1], func() {
			if !s.healed && s.mayFail(n) {
				s.hide(n, s.until(50*time.Millisecond, time.Second))
			}
		})
	}
}

// followUp writes a key of a stranded round, and then reads it, before a recovery begins. The clients would mostly wait
// for the round's promises by then.
func (s *sim) followUp(k *simKey) {
	trip := 2*(s.swarm.latency[0]+s.swarm.latency[1]) + s.swarm.sync[1]
	for i, kind := range []requestKind{requestPut, requestGet, requestGet} {
		s.after(time.Duration(1+3*i)*trip, func() {
			if !s.healed {
				r := s.newOwnRequest(k, kind)
				r.attempt(s.coordinators[s.IntN(len(s.coordinators))], r.level)
			}
		})
	}
}

// passPromises may let a write beside an undecided transaction reach only a replica without its promise. A read then
// finds two versions, each on a minority.
func (a *simAttempt) passPromises() {
	s := a.s
	if s.swarm.mutes == 0 || s.healed || len(a.key.undecided) == 0 || !s.chance(0.7) {
		return
	}
	for _, p := range a.peers[:len(a.replicaPlan().Targets)] {
		if n := p.Replica.(*simLink).n; n.up && !n.hasPromise(a.key) {
			a.reaches = n
		}
	}
}

// hide makes all coordinators take a node for down.
func (s *sim) hide(n *simReplica, until protocol.Instant) {
	s.noteNode(n, "%s seems down until %v", n.id, time.Duration(until))
	for _, c := range s.coordinators {
		c.links[n.index].downUntil = until
	}
}
