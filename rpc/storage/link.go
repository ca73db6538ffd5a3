package storage

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// expiryInterval is the time between two checks for calls past their deadline.
const expiryInterval = 10 * time.Millisecond

type linkLimits struct {
	calls     int // calls limits the calls that wait for a response.
	bytes     int // bytes limits the keys and values of the waiting calls.
	inFlight  int // inFlight limits the calls that are sent and have no response yet.
	hungAfter time.Duration
	large     bool // large is set if this stream carries the values above 256 KiB.
}

// link is one stream of operations to a storage node, on a separate connection. A call stays pending until a
// reply, the call's deadline, or the end of the stream finishes the call.
//
// A link has two goroutines: run connects and then receives replies, and send sends the queued calls. A timer runs
// expire while calls wait.
type link struct {
	opts   *Options
	clock  *nodeClock
	limits linkLimits
	// onLargeValue repeats a read or a prepare whose response is too large on the stream for large values.
	onLargeValue func(*coord.Call)

	cancel context.CancelFunc
	done   chan struct{} // done is closed when the goroutine that connects and receives (link.run) has ended.
	wake   stream.Signal // wake tells the sending goroutine (link.send) that calls are queued.
	redial *stream.Redial
	pings  *time.Ticker // pings ticks when the node's clock is due.

	// full is the error for a call that is rejected because too many calls or bytes are waiting.
	full error
	down atomic.Pointer[error] // down is why calls are rejected, or nil while calls are accepted.

	local    atomic.Bool   // local is set if the latest stream is a pipe.
	sessions atomic.Uint64 // sessions counts the streams that have connected.

	mu       sync.Mutex
	table    stream.Table[coord.Call]
	sending  bool // sending is set while the goroutine link.send is busy, and so needs no wake-up for new calls.
	expiring bool // expiring is set while the timer that checks the calls' deadlines is armed.
	closed   bool
	timer    *time.Timer
	// outstanding counts the sent calls that the node has not answered, including calls that timed out.
	// Short scans do not count, because a healthy node may let one wait long for a scan slot.
	outstanding int
	waiting     time.Time // waiting is the time since which the node has had unanswered calls and has sent no reply.
	hung        bool
	probing     bool // probing is set while a test read of the node is in flight.
}

// newLink returns a stream of operations to a storage node, which starts to connect at once.
func newLink(opts *Options, clock *nodeClock, limits linkLimits, onLargeValue func(*coord.Call)) *link {
	ctx, cancel := context.WithCancel(context.Background())
	l := &link{
		opts:         opts,
		clock:        clock,
		limits:       limits,
		onLargeValue: onLargeValue,
		cancel:       cancel,
		done:         make(chan struct{}),
		wake:         make(stream.Signal, 1),
		redial:       stream.NewRedial(retryMin, retryMax),
		full: notSent("%s: the queue is full: at most %d calls or %d bytes may wait for a response",
			opts.name(), limits.calls, limits.bytes),
	}
	l.down.Store(new(notSent("%s: not connected yet", opts.name())))
	l.timer = time.AfterFunc(math.MaxInt64, l.expire)
	l.timer.Stop()
	l.pings = time.NewTicker(pingInterval)
	if limits.large {
		l.pings.Stop() // The other stream brings the clock, and gRPC's keepalive checks this connection.
	}
	go l.run(ctx)
	return l
}

// unavailable returns why calls to the node are rejected, or nil. If disconnected, the link also reconnects sooner.
func (l *link) unavailable() error {
	down := l.down.Load()
	if down == nil {
		return nil
	}
	l.redial.Need()
	return *down
}

// do queues a call. A rejected call is finished at once.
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
	if hasRound(call) {
		bytes += keysBytes(call.Round.Keys)
	}
	l.mu.Lock()
	// The node may have become unavailable since link.do checked. A call queued now would wait until its deadline.
	if down := l.down.Load(); down != nil && call.Caller != (*prober)(l) {
		l.mu.Unlock()
		return *down
	}
	calls := l.table.Len()
	if calls >= l.limits.calls || (calls > 0 && l.table.Bytes()+bytes > l.limits.bytes) ||
		(l.limits.large && l.exceedsShare(call, bytes)) {
		l.mu.Unlock()
		return l.full
	}
	deadline := call.Deadline
	if deadline.IsZero() {
		deadline = time.Now().Add(maxCallTime)
	}
	l.table.Add(call, deadline, bytes, call.Caller == (*prober)(l))
	if !l.expiring {
		l.expiring = true
		l.timer.Reset(expiryInterval)
	}
	wake := !l.sending
	l.sending = true
	l.mu.Unlock()
	if wake {
		l.wake.Notify()
	}
	return nil
}

// shareFactor keeps one keyspace from filling the stream for large values: the keyspace's waiting calls and bytes
// may be at most this multiple of what remains free for other keyspaces.
const shareFactor = 4

// exceedsShare reports whether a call would leave other keyspaces too little capacity for large values. Small values
// need no such rule, because the coordinator admits fewer operations than the stream for small values can hold.
func (l *link) exceedsShare(call *coord.Call, bytes int) bool {
	ownCalls, ownBytes := l.table.Sum(func(other *coord.Call) bool { return other.Keyspace == call.Keyspace })
	return ownCalls > 0 && (ownCalls >= shareFactor*(l.limits.calls-l.table.Len()) ||
		ownBytes+bytes > shareFactor*(l.limits.bytes-l.table.Bytes()-bytes))
}

// expire finishes calls whose deadline has passed, and detects a node that no longer responds.
func (l *link) expire() {
	now := time.Now()
	l.mu.Lock()
	late, unsent := l.table.TakeExpired(now)
	if l.outstanding > 0 && !l.hung && now.Sub(l.waiting) >= l.limits.hungAfter {
		l.hung = true
		l.down.Store(new(notSent("%s: connected, but silent for %v while calls wait",
			l.opts.name(), now.Sub(l.waiting).Round(time.Millisecond))))
	}
	probe := l.hung && !l.probing
	l.probing = l.probing || probe
	l.expiring = !l.closed && (l.hung || l.outstanding > 0 || l.table.Len() > 0)
	if l.expiring {
		l.timer.Reset(expiryInterval)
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
	errLate    = inDoubt("no response before the deadline")
	errTooLate = notSent("the deadline passed before the call was sent")
)

// prober is the coord.Caller that receives the results of the test reads with which a link checks its node.
type prober link

// Done records that the test read of the node has ended.
func (p *prober) Done(*coord.Call) {
	p.mu.Lock()
	p.probing = false
	p.mu.Unlock()
}

// ping sends a test read to the storage node if no call is in flight.
func (l *link) ping() {
	l.mu.Lock()
	idle := l.outstanding == 0 && !l.probing
	l.probing = l.probing || idle
	l.mu.Unlock()
	if idle {
		l.probe()
	}
}

// probe reads a key that does not exist. Any response shows that the node works, and contains the node's clock.
// The caller has set l.probing.
func (l *link) probe() {
	call := &coord.Call{Kind: coord.CallHead, Deadline: time.Now().Add(time.Second), Caller: (*prober)(l)}
	if err := l.enqueue(call); err != nil {
		call.Finish(err)
	}
}

// close ends the stream to the storage node permanently.
func (l *link) close() {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.cancel()
	<-l.done
	l.pings.Stop()
	l.timer.Stop()
}
