package sim

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// This file takes the place of package write. The plain write, the question and the transaction of a stamped put are
// the product's state machines. A transaction is a multi-key round, which it shares with changes of other keys, or else
// an update, which stands for a lock and its unlock. Its receipt is atomic.
//
// In the histories, the put stands for its named version, and each of its transactions is a request of its own.

// TestStampedPuts runs the simulation with puts and deletes that name their versions.
func TestStampedPuts(t *testing.T) {
	chunk := runChunk(cmp.Or(*simSeed, 1), cmp.Or(*simSeed, *simRuns, 40), stamps)
	for _, f := range chunk.failures[:min(len(chunk.failures), 3)] {
		t.Error(f.report("stamps"))
	}
	t.Log(chunk.figures.puts)
	for way, count := range chunk.figures.puts {
		if count == 0 && chunk.seeds >= 40 {
			t.Errorf("no put has ended in the way %d", way)
		}
	}
}

// stamps gives a stamp to most writes with an idempotency key, and repeats them often.
func stamps(w *swarm, d dice) {
	if d.chance(0.6) {
		w.enableTransactions(d)
	}
	w.enableStamps(d)
}

func (w *swarm) enableStamps(d dice) {
	w.stamps = d.pick(0.5, 1)
	w.hot = 0.2
	w.idempotent = d.pick(0.5, 0.8)
	w.replay = d.pick(0.1, 0.3)
	w.impatient = d.pick(0.2, 0.6)
}

// putWay is how an attempt of a stamped put has ended.
type putWay int

const (
	putSentPlainly   putWay = iota
	putFoundInKey           // The key has shown the named version.
	putFoundByAsking        // A replica has remembered it.
	putStored               // A transaction has stored the value.
	putStoredAfterNo        // It has done so after a question.
	putForgotten            // Too few replicas could answer.
	putWays
)

type putCounts [putWays]int64

// simPut is what all attempts of a stamped put or delete share.
type simPut struct {
	*simRequest
	stamp   coord.Stamp
	version coord.NamedVersion

	deciding     *simRequest   // deciding is the transaction that has stored the receipt, or may still do so.
	transactions []*simRequest // transactions are all that were begun.
	acknowledged bool          // acknowledged is set once an attempt has said that a plain write has taken effect.
}

// putStep is one run of a put's transaction, or its question.
type putStep struct {
	*simPut
	asks   bool
	answer coord.Fate // answer is what the replicas have said, or coord.FateUnknown.
	fate   coord.Fate // fate is what the last run of the function has found.
}

// stamp makes a write name its version. The client has the time from a coordinator, a while ago.
func (r *simRequest) stamp(c *simCoordinator) {
	s := r.s
	age := s.spread(100*time.Microsecond, 20*time.Millisecond)
	if s.chance(0.1) {
		age = s.around(time.Second / 4)
	}
	r.stampAt(c.wall().Add(-age))
}

func (r *simRequest) stampAt(began time.Time) {
	s := r.s
	var hash [32]byte
	for i := range hash {
		hash[i] = byte(s.Uint32())
	}
	stamp := coord.Stamp(began.UnixMilli())
	r.put = &simPut{simRequest: r, stamp: stamp, version: stamp.Version(hash)}
	r.level = max(r.level, coord.Quorum)
	s.puts = append(s.puts, r.put)
}

// namesVersion reports whether an attempt through a coordinator does without an idempotency record.
func (r *simRequest) namesVersion(c *simCoordinator) bool {
	return r.put != nil && !c.beforeUpgrade && c.view.Topology.NamesVersions(r.put.stamp)
}

// arrive starts an attempt on a coordinator that is ready, and reports whether that is no plain write.
func (p *simPut) arrive(c *simCoordinator) (taken bool) {
	switch {
	case p.version.Timestamp > c.wall().Add(time.Second/4).UnixNano():
		p.attemptFailed(coord.NotApplied, false)
	case p.s.chance(p.s.swarm.hot):
		p.transact(c, coord.FateUnknown)
	default:
		return false
	}
	return true
}

// wrote receives the result of an attempt's plain write, and reports whether the attempt goes on.
func (p *simPut) wrote(c *simCoordinator, err error) (goesOn bool) {
	if err == nil {
		p.acknowledge(putSentPlainly)
	}
	if !errors.Is(err, coord.ErrOutbid) {
		return false
	}
	failure, _ := errors.AsType[*coord.WriteError](err)
	p.inDoubt = p.inDoubt || failure.Outcome == coord.InDoubt
	p.s.after(0, func() { p.transact(c, coord.FateUnknown) })
	return true
}

func (p *simPut) acknowledge(way putWay) {
	p.s.figures.puts[way]++
	p.acknowledged = true
}

// transact runs the put's transaction, in a round if that is possible.
func (p *simPut) transact(c *simCoordinator, answer coord.Fate) {
	s := p.s
	switch {
	case p.deciding != nil && p.deciding.ok:
		p.respond(p.deciding.step.fate)
	case p.deciding != nil || p.forgotten():
		p.cutOff()
	case s.swarm.transactions > 0 && c.mayBeginRound(p.key) && s.chance(0.8):
		p.beginRound(c, answer)
	default:
		p.beginUpdate(c, answer)
	}
}

func (p *simPut) beginRound(c *simCoordinator, answer coord.Fate) {
	t := p.s.newTransaction(nil, c.keysBeside(p.key))
	t.above = p.version.Floor()
	for _, part := range t.parts {
		if part.key == p.key {
			p.decideBy(part, c, answer)
		}
	}
	t.begin(c)
}

func (p *simPut) beginUpdate(c *simCoordinator, answer coord.Fate) {
	r := p.s.newOwnRequest(p.key, requestUpdate)
	p.decideBy(r, c, answer)
	r.attempt(c, r.level)
}

// decideBy makes a request the put's transaction.
func (p *simPut) decideBy(r *simRequest, c *simCoordinator, answer coord.Fate) {
	r.step = &putStep{simPut: p, answer: answer}
	r.ttl = p.ttl
	if p.kind == requestDelete {
		r.kind = requestRemove
		r.value = nil
	} else {
		r.value = []byte("#" + strconv.Itoa(r.id) + " for #" + strconv.Itoa(p.id))
	}
	r.then = func() { p.transacted(r, c) }
	p.deciding = r
	p.transactions = append(p.transactions, r)
}

// stores reports whether a run of the step's function stores the put's value.
func (step *putStep) stores(found *coord.State) bool {
	step.fate = step.version.Fate(found.Base, step.answer)
	if step.forgotten() {
		step.fate = coord.FateUnknown // The stamp has ended, so the receipt is refused.
	}
	return !step.asks && step.fate == coord.FateLost
}

// updated receives the response of the step's update, which need not come from the last run of the function.
func (step *putStep) updated(seen *updateResponse, answer coord.Fate) {
	if step.asks {
		step.answer = answer
		return
	}
	step.fate = step.version.Fate(seen.found.Base, step.answer)
	if step.fate == coord.FateLost && !seen.changed {
		step.fate = coord.FateUnknown // The stamp has ended.
	}
}

// transacted continues an attempt whose transaction has ended.
func (p *simPut) transacted(r *simRequest, c *simCoordinator) {
	step := r.step
	switch {
	case r.inDoubt:
		p.cutOff()
	case !r.ok && r.transaction != nil:
		p.beginUpdate(c, step.answer)
	case !r.ok:
		p.deciding = nil
		p.attemptFailed(coord.NotApplied, false)
	case step.fate == coord.FateUnknown:
		p.deciding = nil
		p.ask(c)
	default:
		p.count(step)
		p.respond(step.fate)
	}
}

func (p *simPut) count(step *putStep) {
	asked := step.answer != coord.FateUnknown
	switch {
	case step.fate == coord.FateApplied && asked:
		p.acknowledge(putFoundByAsking)
	case step.fate == coord.FateApplied:
		p.acknowledge(putFoundInKey)
	case asked:
		p.s.figures.puts[putStoredAfterNo]++
	default:
		p.s.figures.puts[putStored]++
	}
}

// respond ends an attempt with a success, given what has become of the named version.
func (p *simPut) respond(fate coord.Fate) {
	if fate == coord.FateApplied {
		p.attemptOK()
		return
	}
	p.attemptFailed(coord.InDoubt, true) // The history has the transaction instead.
}

// ask asks the replicas about the named version, and runs the transaction again.
func (p *simPut) ask(c *simCoordinator) {
	if p.forgotten() {
		p.cutOff()
		return
	}
	r := p.s.newOwnRequest(p.key, requestUpdate)
	r.step = &putStep{simPut: p, asks: true}
	r.then = func() {
		if r.ok {
			p.transact(c, r.step.answer)
			return
		}
		if failed, ok := errors.AsType[*coord.QuorumError](r.err); ok && len(failed.Replicas) > 0 &&
			errors.Is(failed.Replicas[0].Err, coord.ErrAdmissionForgotten) {
			p.s.figures.puts[putForgotten]++
		}
		p.cutOff()
	}
	r.attempt(c, r.level)
}

// amend adds to the request of an update what the step needs.
func (step *putStep) amend(req *coord.UpdateRequest) {
	if step.asks {
		req.Asks = step.version
	} else {
		req.Above = step.version.Floor()
	}
}

// noteNamed checks the named version that an attempt is about to send.
func (s *sim) noteNamed(a *simAttempt, v *coord.Version) {
	k := a.key
	k.newest++ // To count the write in its vector clock, the coordinator has used up the key's next timestamp.
	if a.record == nil {
		a.record = &record{version: *v, request: a.op, group: a.group, attempt: a.serial}
		k.records[identityOf(&v.Head)] = a.record
		k.changes[v.Change()] = &simChange{record: a.record, request: a.op}
		k.newest = max(k.newest, v.Timestamp)
	}
	if compareIdentity(&v.Head, &a.committed) < 0 && !k.wasCollected(&a.committed) {
		s.violate(k, "P3", "attempt %d sends the named version %s, but before it began a quorum held %s",
			a.serial, s.name(&v.Head), s.name(&a.committed))
	}
}

// checkPuts checks that no stamped put has taken effect both by a plain write and by a transaction.
func (s *sim) checkPuts() {
	for _, p := range s.puts {
		var effects []string
		if p.acknowledged || p.observed != 0 {
			effects = append(effects, "a plain write")
		}
		for _, r := range p.transactions {
			stored := r.changed
			if !r.ok {
				stored = r.observed != 0 && (r.changed || r.transaction == nil)
			}
			if stored {
				effects = append(effects, fmt.Sprint("request #", r.id))
			}
		}
		if len(effects) > 1 {
			s.violate(p.key, "P8", "the stamped request #%d has taken effect by each of %q", p.id, effects)
		}
	}
}
