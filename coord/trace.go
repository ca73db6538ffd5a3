package coord

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Trace records the steps of one operation. The caller passes an empty Trace with the request, and may read the
// Trace at any time. Steps after the response are recorded too. All methods are safe for concurrent use.
// Context and Ended must not change once the request has started.
type Trace struct {
	// Context is the operation's span in a distributed trace, or zero. Each call on a replica gets a child span.
	Context TraceContext
	// A non-nil Ended is called once, when the operation and all replica calls have ended, and must not block.
	// Ended is not called for an operation that never began, for example because the tenant does not exist.
	Ended func(*Trace)

	mu      sync.Mutex
	began   time.Time
	steps   []TraceStep
	left    int // left counts the steps that were not recorded, because the trace already had maxTraceSteps.
	winner  Head
	settled bool // settled is set once Settle has recorded the version that was written or found.
}

// TraceContext identifies a span as the W3C Trace Context does: by the two
// halves of the trace id, and the span id. If Span is 0, there is no span.
type TraceContext struct {
	High, Low, Span uint64
}

// Child returns a new span of the same trace, or the zero TraceContext if there is no trace.
func (c TraceContext) Child() TraceContext {
	if c.Span != 0 {
		c.Span = rand.Uint64() | 1 // The low bit keeps the span id from being 0.
	}
	return c
}

// maxTraceSteps is the maximum number of recorded steps.
const maxTraceSteps = 128

// TraceKind is the kind of an event in a Trace.
type TraceKind uint8

const (
	// TraceSkip means that a replica is not asked, because the replica is known to be unavailable.
	TraceSkip TraceKind = iota
	// TraceSend and TraceReply are the start and the end of a call on a replica.
	TraceSend
	TraceReply
	// TraceRecord and TraceRecorded are the start and the end of a call on the idempotency store.
	TraceRecord
	TraceRecorded
	// TraceHint means that a hint is made for a replica that missed the version.
	TraceHint
	// TraceResponse means that the result is known.
	TraceResponse
	// TraceTransaction is a phase of a transaction, which lasts for TraceStep.Took.
	TraceTransaction
)

func (k TraceKind) String() string {
	return [...]string{"skip", "send", "reply", "record", "recorded", "hint", "response", "transaction"}[k]
}

// TraceStep is one step of an operation.
type TraceStep struct {
	At   time.Duration // The step happened this long after the start of the operation.
	Kind TraceKind
	Node string // Node is the replica's id for TraceSkip, TraceSend, TraceReply and TraceHint.
	// What names the phase of the operation: clocks, send, read, fetch or repair for a replica call; reserve, assign,
	// complete, release or retract for an idempotency record; queue, prepare, accept, open, collect, check, wait or
	// commit for a transaction. A transaction that may write also has the step "path: " with its CommitPath.
	What  string
	Hedge bool          // Hedge marks a send that was added because another replica is slow.
	Took  time.Duration // Took is the duration of the replica call (TraceReply) or phase (TraceTransaction).
	Held  Head          // Held is the replica's version in a successful reply.
	Err   error         // Err may be set for TraceSkip, TraceReply and TraceRecorded.
	Span  uint64        // Span is the span id of a send or reply, if the trace has a Context.
	// Relation is how Held relates to the winning version: Equal, Before (dominated) or Concurrent (a conflict).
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
		s.Relation = s.Held.Clock.Compare(t.winner.Clock)
		if s.Relation == After {
			// A losing version's vector clock can seem later than the winner's if the winner's was pruned.
			// Report a conflict.
			s.Relation = Concurrent
		}
	}
	return steps, t.left, t.winner
}

// Began returns the wall clock time at which the operation began, or zero if the operation has not begun.
func (t *Trace) Began() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.began
}

// Begin records when the operation began, by the wall clock. Only the engine calls Begin, Record and Settle.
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
	t.settled = true
	t.winner = winner
}
