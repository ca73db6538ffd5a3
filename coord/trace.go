package coord

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Trace records the steps of one operation. It is passed in with the request,
// empty, and can be read at any time. The operation may continue after its
// response, and these steps are recorded too. Methods are safe for concurrent
// use.
//
// Context and Ended must be set before the trace is passed in, and not changed
// after that.
type Trace struct {
	// Context is the operation's span in a distributed trace. Each call on a
	// replica gets a span of its own in the same trace. Zero means that there
	// is none.
	Context TraceContext
	// Ended is called once, when the operation and all its calls have ended,
	// unless it is nil. It must not block. It is not called for an operation
	// that never began, for example because its tenant does not exist.
	Ended func(*Trace)

	mu      sync.Mutex
	began   time.Time
	steps   []TraceStep
	left    int // steps beyond maxTraceSteps
	winner  Head
	settled bool // winner is known
}

// TraceContext identifies a span as the W3C Trace Context does: by the two
// halves of the trace id, and the span id. If Span is 0, there is no span.
type TraceContext struct {
	High, Low, Span uint64
}

// Child returns a new span of the same trace, or the zero TraceContext if
// there is no trace.
func (c TraceContext) Child() TraceContext {
	if c.Span != 0 {
		c.Span = rand.Uint64() | 1 // never 0
	}
	return c
}

// maxTraceSteps is the maximum number of recorded steps.
const maxTraceSteps = 128

// TraceKind is the kind of a step.
type TraceKind uint8

const (
	// TraceSkip means that a replica is not asked, because it is known to be
	// unavailable.
	TraceSkip TraceKind = iota
	// TraceSend and TraceReply are the start and the end of a call on a
	// replica.
	TraceSend
	TraceReply
	// TraceRecord and TraceRecorded are the start and the end of a step on the
	// idempotency record.
	TraceRecord
	TraceRecorded
	// TraceHint means that a hint is made for a replica that missed the
	// version.
	TraceHint
	// TraceResponse means that the result is known.
	TraceResponse
	// TraceTransaction is a phase of a transaction. It lasts for TraceStep.Took.
	TraceTransaction
)

func (k TraceKind) String() string {
	return [...]string{"skip", "send", "reply", "record", "recorded", "hint", "response", "transaction"}[k]
}

// TraceStep is one step of an operation.
type TraceStep struct {
	At   time.Duration // since the operation began
	Kind TraceKind
	Node string // for a skip, send, reply or hint
	// What is the part of the operation. For a call it is clocks, send, read,
	// fetch or repair. For an idempotency record it is reserve, assign, complete,
	// release or retract. For a transaction it is open, collect, check, wait or commit.
	What  string
	Hedge bool          // for a send: an additional call, because another replica is slow
	Took  time.Duration // for a reply or a transaction
	Held  Head          // for a reply without Err: the version that the replica holds
	Err   error         // for a skip, reply or recorded
	Span  uint64        // for a send or reply: the span of the call, if the trace has a context
	// Relation is how Held relates to the winning version: Equal, Before
	// (dominated) or Concurrent (a conflict).
	Relation Relation
}

// Steps returns a copy of the steps recorded so far, in order, and the number
// of further steps that were not recorded. Winner is the version that the
// operation wrote or found, or the zero Head.
func (t *Trace) Steps() (steps []TraceStep, left int, winner Head) {
	t.mu.Lock()
	defer t.mu.Unlock()
	steps = slices.Clone(t.steps)
	for i := range steps {
		s := &steps[i]
		if s.Kind != TraceReply || s.Err != nil || !t.settled {
			continue
		}
		if s.Relation = s.Held.Clock.Compare(t.winner.Clock); s.Relation == After {
			// Pruning may have removed an entry from the winner's clock.
			s.Relation = Concurrent
		}
	}
	return steps, t.left, t.winner
}

// Began returns the wall clock time at which the operation began. It is zero
// before that.
func (t *Trace) Began() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.began
}

// Begin records when the operation began, by the wall clock. Only the engine
// calls Begin, Record and Settle.
func (t *Trace) Begin(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.began = at
}

// Record adds a step. Steps beyond the first 128 are only counted.
func (t *Trace) Record(s TraceStep) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.steps) == maxTraceSteps {
		t.left++
		return
	}
	t.steps = append(t.steps, s)
}

// Settle records the version that the operation wrote or found.
func (t *Trace) Settle(winner Head) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settled, t.winner = true, winner
}
