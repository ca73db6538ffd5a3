package storage

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// sweepInterval is how often a link looks for calls whose deadline has passed.
// One sweep is cheaper than a timer for each call.
const sweepInterval = 10 * time.Millisecond

// linkLimits are the limits of one link.
type linkLimits struct {
	calls     int // that wait for a response
	bytes     int // of their keys and values
	inFlight  int // calls that are sent before the node has responded
	hungAfter time.Duration
	large     bool // the link carries large values
}

// link is one stream of operations to a storage node, on a connection of its
// own. A call occupies a slot until it is finished: by its reply, by the sweep
// after its deadline, or by the end of the stream.
//
// It has two goroutines: run connects and then receives replies, and send sends
// what is queued. A timer sweeps while calls wait.
type link struct {
	opts         *Options
	clock        *nodeClock
	limits       linkLimits
	onLargeValue func(*coord.Call) // takes over a read whose value is too large for this link

	cancel context.CancelFunc
	done   chan struct{} // closed when run has ended
	wake   chan struct{} // holds a token when send has something to do
	redial *stream.Redial

	full error                  // of calls beyond the limits
	down atomic.Pointer[reason] // why calls are rejected; nil while they are accepted

	mu         sync.Mutex
	slots      []slot
	unused     []uint32 // slots without a call
	queue      []ticket // calls to send, oldest first; finished ones are skipped
	bytes      int      // of all calls
	sending    bool     // send is working and will look at the queue again
	sweeping   bool     // the timer is armed
	closed     bool
	timer      *time.Timer
	unanswered int       // operations that were sent on this stream and not answered, including those past their deadline
	waiting    time.Time // since when the node has left operations unanswered without any response
	hung       bool
	probing    bool // a probe is in flight
}

type reason struct{ err error }

// ticket identifies a call by its slot and the number of calls that the slot has
// held, so that a late reply never meets another call.
type ticket struct {
	at         uint32
	generation uint32
}

// id is the ticket as an operation and its reply contain it.
func (t ticket) id() uint64 { return uint64(t.generation)<<32 | uint64(t.at) }

func ticketOf(id uint64) ticket { return ticket{uint32(id), uint32(id >> 32)} }

// slot holds a call that is not finished.
type slot struct {
	call       *coord.Call
	deadline   time.Time
	bytes      int
	generation uint32
	sent       bool
}

// newLink returns a link that starts to connect at once.
func newLink(opts *Options, clock *nodeClock, limits linkLimits, onLargeValue func(*coord.Call)) *link {
	ctx, cancel := context.WithCancel(context.Background())
	l := &link{
		opts:         opts,
		clock:        clock,
		limits:       limits,
		onLargeValue: onLargeValue,
		cancel:       cancel,
		done:         make(chan struct{}),
		wake:         make(chan struct{}, 1),
		redial:       stream.NewRedial(retryMin, retryMax),
		full: notSent("%s: the queue is full: at most %d calls or %d bytes may wait for a response",
			opts.name(), limits.calls, limits.bytes),
	}
	l.down.Store(&reason{notSent("%s: not connected yet", opts.name())})
	l.timer = time.AfterFunc(math.MaxInt64, l.sweep)
	l.timer.Stop()
	go l.run(ctx)
	return l
}

// unavailable returns why calls are rejected, or nil. If there is no connection,
// the link connects without further backoff.
func (l *link) unavailable() error {
	down := l.down.Load()
	if down == nil {
		return nil
	}
	l.redial.Need()
	return down.err
}

// do queues a call, or finishes it at once if it is rejected.
func (l *link) do(call *coord.Call) {
	if err := l.unavailable(); err != nil {
		call.Finish(err)
		return
	}
	if err := l.enqueue(call); err != nil {
		call.Finish(err)
	}
}

func (l *link) enqueue(call *coord.Call) error {
	bytes := stream.OperationBytes + len(call.Keyspace) + len(call.Key) + len(call.Version.Value)
	l.mu.Lock()
	// The link may have gone down since do looked. A call that was queued then
	// would wait until its deadline.
	if down := l.down.Load(); down != nil && call.Caller != (*prober)(l) {
		l.mu.Unlock()
		return down.err
	}
	calls := len(l.slots) - len(l.unused)
	if calls >= l.limits.calls || calls > 0 && l.bytes+bytes > l.limits.bytes {
		l.mu.Unlock()
		return l.full
	}
	var at uint32
	if n := len(l.unused); n > 0 {
		at, l.unused = l.unused[n-1], l.unused[:n-1]
	} else {
		at = uint32(len(l.slots))
		l.slots = append(l.slots, slot{})
	}
	s := &l.slots[at]
	s.call, s.bytes, s.sent, s.deadline = call, bytes, false, call.Deadline
	s.generation++
	if s.deadline.IsZero() {
		s.deadline = time.Now().Add(maxCallTime)
	}
	l.bytes += bytes
	t := ticket{at, s.generation}
	if call.Caller == (*prober)(l) {
		l.queue = slices.Insert(l.queue, 0, t)
	} else {
		l.queue = append(l.queue, t)
	}
	if !l.sweeping {
		l.sweeping = true
		l.timer.Reset(sweepInterval)
	}
	wake := !l.sending
	l.sending = true
	l.mu.Unlock()
	if wake {
		l.signal()
	}
	return nil
}

func (l *link) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// take empties a slot and returns its call, which the caller must finish. The
// lock is held.
func (l *link) take(at uint32) *coord.Call {
	s := &l.slots[at]
	call := s.call
	s.call = nil
	l.bytes -= s.bytes
	l.unused = append(l.unused, at)
	return call
}

// find returns the slot of a call, and nil if the call is finished. The lock is held.
func (l *link) find(t ticket) *slot {
	if uint64(t.at) >= uint64(len(l.slots)) {
		return nil
	}
	if s := &l.slots[t.at]; s.call != nil && s.generation == t.generation {
		return s
	}
	return nil
}

// sweep finishes calls whose deadline has passed, and detects a node that no longer responds.
func (l *link) sweep() {
	now := time.Now()
	var late, unsent []*coord.Call
	l.mu.Lock()
	for at := range l.slots {
		s := &l.slots[at]
		if s.call == nil || now.Before(s.deadline) {
			continue
		}
		if s.sent {
			late = append(late, l.take(uint32(at)))
		} else {
			unsent = append(unsent, l.take(uint32(at)))
		}
	}
	l.compact()
	if l.unanswered > 0 && !l.hung && now.Sub(l.waiting) >= l.limits.hungAfter {
		l.hung = true
		l.down.Store(&reason{notSent("%s: connected, but silent for %v while calls wait",
			l.opts.name(), now.Sub(l.waiting).Round(time.Millisecond))})
	}
	probe := l.hung && !l.probing
	l.probing = l.probing || probe
	l.sweeping = !l.closed && (l.hung || l.unanswered > 0 || len(l.unused) < len(l.slots))
	if l.sweeping {
		l.timer.Reset(sweepInterval)
	}
	l.mu.Unlock()

	for _, call := range late {
		call.Finish(errLate)
	}
	for _, call := range unsent {
		call.Finish(errTooLate)
	}
	if probe {
		l.probe()
	}
}

var (
	errLate    = unanswered("no response before the deadline")
	errTooLate = notSent("the deadline passed before the call was sent")
)

// compact removes finished calls from the queue, which would otherwise grow
// while the node reads nothing. The lock is held.
func (l *link) compact() {
	kept := l.queue[:0]
	for _, t := range l.queue {
		if l.find(t) != nil {
			kept = append(kept, t)
		}
	}
	l.queue = kept
}

// prober is the link as the owner of its probes.
type prober link

// Done ends a probe.
func (p *prober) Done(*coord.Call) {
	p.mu.Lock()
	p.probing = false
	p.mu.Unlock()
}

// ping probes the node if no call is in flight.
func (l *link) ping() {
	l.mu.Lock()
	idle := l.unanswered == 0 && !l.probing
	l.probing = l.probing || idle
	l.mu.Unlock()
	if idle {
		l.probe()
	}
}

// probe reads a key that does not exist. Any response shows that the node works,
// and contains its clock. The caller has set probing.
func (l *link) probe() {
	call := &coord.Call{Kind: coord.CallHead, Deadline: time.Now().Add(time.Second), Caller: (*prober)(l)}
	if err := l.enqueue(call); err != nil {
		call.Finish(err)
	}
}

// close ends the link for good.
func (l *link) close() {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.cancel()
	<-l.done
	l.timer.Stop()
}
