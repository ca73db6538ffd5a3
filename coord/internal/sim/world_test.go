package sim

import (
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// world is a single-threaded event loop in virtual time, in which the engine's
// state machines run over simulated replicas. It does not depend on the wall
// clock, goroutines or map order, so every run can be repeated exactly.
type world struct {
	now    protocol.Instant
	events []event // a binary heap; the earliest event is first
	serial uint64
	steps  int64     // counts the events that have begun
	epoch  time.Time // wall clock time at instant 0
}

type event struct {
	at     protocol.Instant
	serial uint64 // events at the same instant happen in the order in which they were scheduled
	what   happening
}

func (e *event) before(f *event) bool {
	return e.at < f.at || (e.at == f.at && e.serial < f.serial)
}

// happening is a scheduled event. It can be scheduled only once at a time.
type happening interface{ happen() }

type happenFunc func()

func (f happenFunc) happen() { f() }

// worldEpoch is the wall clock time at which every world starts.
var worldEpoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func newWorld() *world { return &world{epoch: worldEpoch} }

func (w *world) after(d time.Duration, do func()) { w.plan(w.now.Add(d), happenFunc(do)) }

func (w *world) at(t protocol.Instant, do func()) { w.plan(t, happenFunc(do)) }

// plan schedules an event at t, or now if t has passed.
func (w *world) plan(t protocol.Instant, what happening) {
	w.serial++
	e := event{max(t, w.now), w.serial, what}
	q := append(w.events, e)
	i := len(q) - 1
	for i > 0 {
		parent := (i - 1) / 2
		if !e.before(&q[parent]) {
			break
		}
		q[i] = q[parent]
		i = parent
	}
	q[i] = e
	w.events = q
}

// step runs the next event, and reports whether there was one.
func (w *world) step() bool {
	q := w.events
	if len(q) == 0 {
		return false
	}
	first := q[0]
	last := len(q) - 1
	e := q[last]
	q[last] = event{}
	q = q[:last]
	w.events = q
	if last > 0 {
		i := 0
		for {
			child := 2*i + 1
			if child >= last {
				break
			}
			if child+1 < last && q[child+1].before(&q[child]) {
				child++
			}
			if !q[child].before(&e) {
				break
			}
			q[i] = q[child]
			i = child
		}
		q[i] = e
	}
	w.now = first.at
	w.steps++
	first.what.happen()
	return true
}

// runUntil runs events until done returns true. It fails if no events are
// left.
func (w *world) runUntil(done func() bool) error {
	for !done() {
		if !w.step() {
			return errors.New("nothing is left to happen")
		}
	}
	return nil
}

func (w *world) settle() {
	for w.step() {
	}
}

func (w *world) wall(offset time.Duration) func() time.Time {
	return func() time.Time { return w.epoch.Add(time.Duration(w.now) + offset) }
}

// simNode is a simulated replica. It applies Admit to a map.
type simNode struct {
	id     string
	epoch  uint64 // the highest that it knows
	data   map[string]coord.Version
	offset time.Duration // of its clock
}

func storageKey(tenant, key string) string { return tenant + "\x00" + key }

func (n *simNode) handle(c *coord.Call, wall time.Time) (coord.Version, error) {
	if c.Epoch < n.epoch {
		return coord.Version{}, &coord.StaleRingError{Epoch: n.epoch}
	}
	n.epoch = c.Epoch
	k := storageKey(c.Keyspace, c.Key)
	held := n.data[k]
	switch c.Kind {
	case coord.CallRead:
		return held, nil
	case coord.CallHead:
		return coord.Version{Head: held.Head}, nil
	}
	store, err := acceptor.Admit(&held.Head, 0, coord.Ballot{}, &c.Version.Head, c.Intent, wall.Add(n.offset),
		coord.DefaultMaxClockOffset)
	if err != nil {
		return coord.Version{}, err
	}
	if store {
		n.data[k] = c.Version
		held = c.Version
	}
	return coord.Version{Head: held.Head}, nil
}

// simOp drives one state machine in a world, as operation does in the engine.
type simOp struct {
	world   *world
	write   *protocol.Write
	read    *protocol.Read
	calls   func(call *coord.Call, target int, done func(held coord.Version, err error)) // sends a call
	records func(step protocol.StoreStep, done func(coord.IdempotencyRecord, error))     // takes a store step
	// called once, when the result is known
	finished func(op *simOp)
	// why a node cannot be reached, or nil
	down func(node string) error
	// sets the replica plan's replicas to those of the newest ring
	place func()
	// counts the rings that it was tried with
	round     uint32
	fx        protocol.Effects
	responded bool
	wakeAt    protocol.Instant
}

func (o *simOp) machine() protocol.Machine {
	if o.write != nil {
		return o.write
	}
	return o.read
}

func (o *simOp) replicaPlan() *protocol.ReplicaPlan { return o.machine().Plan() }

func (o *simOp) start() {
	o.wakeAt = protocol.Never
	o.machine().Start(o.world.now, &o.fx)
	o.dispatch()
}

func (o *simOp) dispatch() {
	fx := o.fx
	o.fx.Reset()
	if fx.Respond {
		if o.responded {
			panic("an operation responded twice")
		}
		o.responded = true
		o.finished(o)
	}
	at := o.machine().WakeAt()
	if at < o.wakeAt {
		o.wakeAt = at
		o.world.at(at, func() {
			o.wakeAt = protocol.Never
			if sub := o.replicaPlan(); sub.Waiting() {
				for i := range sub.Targets {
					sub.Targets[i].Down = o.down(sub.Targets[i].Node)
				}
			}
			o.machine().Wake(o.world.now, &o.fx)
			o.dispatch()
		})
	}
	if fx.Store != protocol.NoStep {
		o.records(fx.Store, func(c coord.IdempotencyRecord, err error) {
			if fx.Store == protocol.StepReserve || fx.Store == protocol.StepAssignVersion {
				o.write.Recorded(fx.Store, c, err, o.world.now, &o.fx)
			}
			o.dispatch()
		})
	}
	for _, s := range fx.Sends() {
		call := new(coord.Call)
		fx.FillCall(call, o.machine(), s)
		round := o.round
		o.calls(call, int(s.Target), func(held coord.Version, err error) {
			if !o.replicaPlan().Counts(round, o.round) {
				return
			}
			if protocol.NewerEpoch(err) != 0 && !o.responded {
				o.outdate()
				return
			}
			o.machine().Reply(s.Phase, int(s.Target),
				protocol.Response{Held: &held, Err: err, Sent: call.Version.Ballot()}, o.world.now, &o.fx)
			o.dispatch()
		})
	}
}

// ringDelay is how long a coordinator needs to get a newer ring.
const ringDelay = 10 * time.Millisecond

// outdate stops the operation until its coordinator has the newest ring.
func (o *simOp) outdate() {
	o.replicaPlan().Outdate()
	o.world.after(ringDelay, func() {
		o.round++
		o.place()
		o.machine().Restart(o.world.now, &o.fx)
		o.dispatch()
	})
}

func describeHeld(n *simNode, tenant, key string) string {
	v, ok := n.data[storageKey(tenant, key)]
	switch {
	case !ok:
		return fmt.Sprintf("%s absent", n.id)
	case v.Tombstone:
		return fmt.Sprintf("%s deleted %s", n.id, v.Clock)
	}
	return fmt.Sprintf("%s %q %s", n.id, v.Value, v.Clock)
}
