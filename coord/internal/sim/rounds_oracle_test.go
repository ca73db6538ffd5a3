package sim

import (
	"bytes"
	"math/bits"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// These are the predicates of multi-key rounds. They judge by what the replicas have stored:
//
//	R1  A majority stores one version of a round only if a majority has accepted the whole round.
//	R2  A transaction takes effect on all of its keys, or on none.
//	R3  What a transaction has read was committed, unlocked, and current on all keys at one moment.
//	R4  A transaction is told that it has committed, or that it has not, only if that is so for good.
//	R5  Nothing else commits on a key of an undecided transaction, and no migration begins.
//	R6  A replica that holds a version of an undecided transaction has a promise for its key.
//	R7  Nobody copies a version of an undecided round that replicas have only ever reported with a promise.

// nodeSet is a set of replicas.
type nodeSet uint32

func (s *nodeSet) add(n *simReplica)     { *s |= 1 << n.index }
func (s nodeSet) has(n *simReplica) bool { return s&(1<<n.index) != 0 }
func (s nodeSet) size() int              { return bits.OnesCount32(uint32(s)) }

// simRound is one ballot of a transaction or of a recovery.
type simRound struct {
	ballot      coord.Head
	epoch       uint64
	keys        []*simKey
	replicas    []*simReplica
	transaction *simTransaction // nil in a round of a recovery

	reports  [][]coord.KeyReport // reports has the versions that came with each promise, by key.
	versions []*record           // versions is the proposal, by key, or nil before it. A key that stays has nil.
	misses   nodeSet             // misses are the replicas that the proposal does not reach in time.
	accepted nodeSet
	decided  bool
}

func (r *simRound) majority() int { return len(r.replicas)/2 + 1 }

// transactionFate is what the oracle knows of a transaction.
type transactionFate struct {
	round *simRound
	began int64        // began is the number of the event that has started the transaction.
	read  []coord.Head // read has the versions that its function was given, by key, or is nil before it has run.

	closed    bool // closed is set once it is decided, or will never propose.
	applied   bool
	overruled bool
	denied    bool // denied is set if its coordinator has said that it has not committed.
}

// chosenVersion is a version that a majority has stored.
type chosenVersion struct {
	head  *coord.Head
	event int64
}

// close removes a transaction from its keys.
func (t *simTransaction) close() {
	t.closed = true
	for _, part := range t.parts {
		k := part.key
		k.undecided = slices.DeleteFunc(k.undecided, func(other *simTransaction) bool { return other == t })
	}
}

// open reports whether a transaction has read its keys, and can still take effect because of its promises.
func (t *simTransaction) open() bool {
	return t.read != nil && !t.closed && t.round.epoch >= t.s.metadata.topology.PromisesFrom
}

// sendingRound checks a call of a multi-key round before it is sent, and returns the round.
func (s *sim) sendingRound(a *simAttempt, call *coord.Call) *simRound {
	r := a.multi.round
	if r == nil || compareIdentity(&r.ballot, &call.Version.Head) != 0 {
		r = s.newRound(a, call)
	}

	if call.Round != nil && len(call.Round.Keys) != len(r.keys) {
		s.violate(a.key, "P2", "attempt %d uses the ballot %s for two rounds", a.serial, s.name(&r.ballot))
	}
	if call.Kind == coord.CallAcceptKeys && r.versions == nil {
		s.noteProposal(a, r, call.Round.Keys)
		a.strand(r)
	}
	return r
}

func (s *sim) newRound(a *simAttempt, call *coord.Call) *simRound {
	r := &simRound{ballot: call.Version.Head, epoch: call.Epoch, replicas: s.replicasAt(a.key, call.Epoch).current}
	if before := a.multi.round; before != nil && len(before.keys) < len(call.Round.Keys) {
		s.figures.rounds[roundWidened]++
	}
	a.multi.round = r
	if !call.Round.Recovers {
		r.transaction = a.multi.transaction
		r.transaction.round = r
	}

	for _, named := range call.Round.Keys {
		k := s.keyNamed(a.key.tenant, named.Key)
		r.keys = append(r.keys, k)
		if r.transaction != nil {
			k.undecided = append(k.undecided, r.transaction)
		}
		if places := s.replicasAt(k, r.epoch); places.pending != nil || !sameReplicas(places.current, r.replicas) {
			s.violate(k, "P11", "attempt %d begins a round on keys with different replicas", a.serial)
		}
	}
	return r
}

// noteReports records the versions that a replica has returned with its promise.
func (s *sim) noteReports(r *simRound, reports []coord.KeyReport) {
	r.reports = append(r.reports, slices.Clone(reports))
	if len(r.reports) < len(r.replicas) || r.transaction != nil || r.versions != nil {
		return
	}
	for i := range r.keys {
		if !r.isSettled(i) {
			return
		}
	}
	s.figures.rounds[roundNothingToPropose]++
	s.recovered(r, r.replicas[0])
}

// isSettled reports, for a recovery that all replicas have promised, whether its key number i needs no proposal. If
// they agree, no other version exists or can arrive. A large value on a majority beats that of any transaction.
func (r *simRound) isSettled(i int) bool {
	highest, holders := &r.reports[0][i], 0
	for _, reports := range r.reports {
		switch order := compareIdentity(&reports[i].Held.Head, &highest.Held.Head); {
		case order > 0:
			highest, holders = &reports[i], 1
		case order == 0:
			holders++
		}
	}
	return holders == len(r.replicas) || (highest.Size > coord.MaxRoundValueBytes && holders >= r.majority())
}

// noteProposal registers the versions of a round.
func (s *sim) noteProposal(a *simAttempt, r *simRound, proposal []coord.RoundKey) {
	r.versions = make([]*record, len(proposal))
	for i, k := range r.keys {
		v := &proposal[i].Version
		if !v.Exists() {
			continue
		}
		if k.records[identityOf(&v.Head)] != nil {
			s.violate(k, "P2", "attempt %d proposes %s, which exists already", a.serial, s.name(&v.Head))
		}

		proposed := s.newRecord(a, k, v)
		proposed.round = r
		r.versions[i] = proposed
		if r.transaction != nil {
			part := r.transaction.parts[i]
			part.changed = true
			part.proposal = proposed
			change := &simChange{record: proposed, request: part, saw: part.based}
			if part.found.Exists && !s.healed {
				change.foundLive = part.foundAt
			}
			k.changes[v.Change()] = change
		}
		s.linkToChange(a, k, proposed)
	}
}

// checkPrepared checks R3 for a transaction whose function is about to run.
func (s *sim) checkPrepared(r *simRound, found []coord.State) {
	t := r.transaction
	t.read = make([]coord.Head, len(found))
	moment := t.began // The earliest moment at which all that it has read existed.
	for i, k := range r.keys {
		holders := 0
		for _, reports := range r.reports {
			head := &reports[i].Held.Head
			if compareIdentity(head, &t.read[i]) > 0 {
				t.read[i] = *head
				holders = 0
			}
			if compareIdentity(head, &t.read[i]) == 0 {
				holders++
			}
		}

		read := k.records[identityOf(&t.read[i])]
		switch {
		case holders < r.majority():
			s.violate(k, "R3", "a transaction reads %s, which only %d replicas hold", s.name(&t.read[i]), holders)
		case t.read[i].Lock != nil:
			s.violate(k, "R3", "a transaction reads %s, which is locked", s.name(&t.read[i]))
		case found[i].Change != t.read[i].Change(), found[i].Exists && !bytes.Equal(found[i].Value, read.version.Value):
			s.violate(k, "P9", "a transaction finds %q in %s", found[i].Value, s.name(&t.read[i]))
		case read != nil:
			moment = max(moment, read.first().storedAt)
		}
	}

	if t.open() {
		moment = s.steps
	}
	for i, k := range r.keys {
		for _, chosen := range slices.Backward(k.chosen) {
			if compareIdentity(chosen.head, &t.read[i]) <= 0 {
				break
			}
			if chosen.event < moment && k.replaces(chosen.head, &t.read[i]) {
				s.violate(k, "R3", "a transaction reads %s, which %s had replaced before it could read all of its keys",
					s.name(&t.read[i]), s.name(chosen.head))
			}
		}
	}
}

// replaces reports whether a version is a later change than the one that was read.
func (k *simKey) replaces(h, read *coord.Head) bool {
	if compareIdentity(h, read) <= 0 || h.Change() == read.Change() {
		return false
	}
	// A key that was read as absent may have been dropped, and a replica that has missed that may spread it again.
	dropped := k.wasCollected(h) || (k.last != nil && k.changes[h.Change()] == k.last)
	return !dropped
}

// noteAccepted is called before a replica stores the proposal of a round.
func (s *sim) noteAccepted(r *simRound, n *simReplica) {
	for i, k := range r.keys {
		held := &n.data[k.index].version.Head
		if v := r.versions[i]; v != nil && compareIdentity(&v.version.Head, held) < 0 {
			s.violate(k, "R2", "%s accepts %s, but keeps %s", n.id, s.name(&r.ballot), s.name(held))
		}
	}

	r.accepted.add(n)
	switch {
	case r.decided || r.accepted.size() < r.majority():
	case r.transaction != nil:
		r.decided = true
		s.noteApplied(r.transaction)
	default:
		s.recovered(r, n)
	}
}

func (s *sim) noteApplied(t *simTransaction) {
	switch k := t.parts[0].key; {
	case t.overruled:
		s.violate(k, "R2", "the transaction %s takes effect after it was overruled", s.name(&t.round.ballot))
	case t.denied:
		s.violate(k, "R4", "the transaction %s takes effect after it was said not to", s.name(&t.round.ballot))
	}
	t.applied = true
	t.close()
}

// recovered decides the transactions that a recovery covers. n is a replica that has promised its ballot.
func (s *sim) recovered(r *simRound, n *simReplica) {
	r.decided = true
	for _, k := range r.keys {
		for _, t := range slices.Clone(k.undecided) {
			lacksKey := slices.ContainsFunc(t.round.keys, func(k *simKey) bool { return !slices.Contains(r.keys, k) })
			if !lacksKey && compareIdentity(&t.round.ballot, &r.ballot) < 0 {
				s.decideTransaction(t, r, n)
			}
		}
	}
}

// decideTransaction checks R2 for the recovery r. An unconditional write may hide the transaction on any key.
func (s *sim) decideTransaction(t *simTransaction, r *simRound, n *simReplica) {
	t.close()
	if t.round.versions == nil {
		t.overruled = true
		return
	}

	var kept, undone *simKey
	for _, part := range t.parts {
		k := part.key
		decided := &n.data[k.index].version
		if i := slices.Index(r.keys, k); r.versions != nil && r.versions[i] != nil {
			decided = &r.versions[i].version
		}
		switch change := k.changes[decided.Change()]; {
		case !part.changed:
		case change != nil && change.request == part:
			kept = k
		case change == nil || compareIdentity(&change.record.version.Head, &t.round.ballot) < 0:
			undone = k
		}
	}

	switch {
	case kept != nil && undone != nil:
		s.violate(kept, "R2", "the recovery %s keeps the transaction %s on %s, but not on %s",
			s.name(&r.ballot), s.name(&t.round.ballot), kept.name, undone.name)
	case kept != nil:
		s.figures.rounds[roundCompleted]++
		s.noteApplied(t)
	case undone != nil:
		s.figures.rounds[roundOverruled]++
		t.overruled = true
	}
}

// noteStored checks R1, R5 and R6 after a replica has stored a version for a call of an epoch.
func (s *sim) noteStored(n *simReplica, k *simKey, v *record, epoch uint64) {
	head := &v.version.Head
	if v.storedAt == 0 {
		v.storedAt = s.steps
	}
	if r := v.round; r != nil && r.transaction != nil && r.transaction.open() {
		if state, _, _ := n.multiKey.State(&k.position, head, n.elapsed); state == coord.NoPromise {
			s.violate(k, "R6", "%s stores %s of an undecided transaction without a promise", n.id, s.name(head))
		}
	}

	// Only the calls of one epoch without a migration are added up. So some commits go unnoticed, but none is made up.
	if s.epochAt(epoch).change != nil || epoch < s.metadata.topology.PromisesFrom {
		return
	}
	if v.storedIn != epoch {
		v.storedIn = epoch
		v.storedBy = 0
	}
	v.storedBy.add(n)
	if v.storedBy.size() != simNeed(coord.Quorum, s.replicasAt(k, epoch).rf[0]) {
		return
	}

	if r := v.round; r != nil && r.epoch == epoch && !r.decided {
		s.violate(k, "R1", "a majority has stored %s, but only %d replicas have accepted its round",
			s.name(head), r.accepted.size())
	}
	for _, t := range k.undecided {
		if t.open() && k.replaces(head, &t.read[slices.Index(t.round.keys, k)]) {
			s.violate(k, "R5", "%s commits beside the open transaction %s", s.name(head), s.name(&t.round.ballot))
		}
	}
	if last := len(k.chosen) - 1; last < 0 || compareIdentity(head, k.chosen[last].head) > 0 {
		k.chosen = append(k.chosen, chosenVersion{head, s.steps})
	}
}

// checkCopy checks R7 for a version that is sent by itself. R6 notices such a copy only if a replica stores it.
func (s *sim) checkCopy(a *simAttempt, v *record) {
	if v != nil && v.round != nil && !v.round.decided && !v.unwarned {
		s.violate(a.key, "R7", "attempt %d copies %s of an undecided round", a.serial, s.name(&v.version.Head))
	}
}

// checkDrained checks R5 before a migration begins. A single replica decides a round at once, and needs no drain.
func (s *sim) checkDrained() {
	for _, k := range s.keys {
		for _, t := range k.undecided {
			if t.open() && len(t.round.replicas) > 1 {
				s.violate(k, "R5", "a migration begins while the transaction %s is undecided", s.name(&t.round.ballot))
			}
		}
	}
}

// checkSeen checks R2 for a change that a client has seen at quorum.
func (s *sim) checkSeen(change *simChange) {
	if part := change.request; part != nil && part.transaction != nil && !part.transaction.applied {
		s.violate(part.key, "R2", "a client sees the transaction %s, which has not taken effect as a whole",
			s.name(&part.transaction.round.ballot))
	}
}

// checkCommitted checks R4 for a transaction that is told that it has taken place.
func (s *sim) checkCommitted(t *simTransaction, change coord.ChangeID, recovered bool) {
	switch {
	case t.round.versions == nil:
		s.figures.rounds[roundUnchanged]++
	case recovered:
		s.figures.rounds[roundCommittedLate]++
	default:
		s.figures.rounds[roundCommitted]++
	}
	for _, part := range t.parts {
		if part.changed && (!t.applied || change != part.proposal.version.Change()) {
			s.violate(part.key, "R4", "the transaction %s is told that it has made the change %s, but it has not",
				s.name(&t.round.ballot), change)
		}
	}
}

// checkNotCommitted checks R4 for a transaction that is told that it may run again.
func (s *sim) checkNotCommitted(t *simTransaction) {
	t.denied = true
	if t.round == nil || t.round.versions == nil {
		s.figures.rounds[roundRefused]++
		return
	}
	s.figures.rounds[roundLost]++
	if t.applied || t.open() {
		s.violate(t.parts[0].key, "R4", "the transaction %s is told that it is lost, but it is applied or undecided",
			s.name(&t.round.ballot))
	}
}
