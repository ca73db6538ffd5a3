package coord

import (
	"context"
	"time"
)

// SpanReader reads one range of a transaction again and again, and never waits for a lock. Only one goroutine at a time
// may use it.
type SpanReader interface {
	// Read returns the present span. It is Confirmed if it is the last one, and still holds.
	Read(context.Context, SpanRequest) (*Span, error)
	// EndClaims asks the nodes to forget the claims of a transaction. It ignores failures, because claims also expire.
	EndClaims(context.Context, Since)
}

// SpanRequest is the argument of SpanReader.Read.
type SpanRequest struct {
	Limit int  // Limit replaces RangeAccess.Limit.
	Anew  bool // Anew forgets the last span.
	// At is the earliest time at which expiry may be judged.
	At time.Time
	// KeepsLive lets a value of the last span stay live until At, even if its expiry has been stored since.
	KeepsLive bool

	Own   *Lock // Own is the transaction's lock, or nil.
	Claim Claim // Claim, unless zero, holds back the younger writers of the span.
	// Grown receives the number of names, and the bytes of names and values, by which the span grows. An error ends the
	// call.
	Grown func(names, bytes int) error
}

// Span is a range up to its last wanted live key.
type Span struct {
	// Entries are in the order of the range, and may include dead keys.
	Entries []*Entry
	// Whole is set if the range has ended before the limit was reached.
	Whole bool
	// Locks are those of other transactions. A lock on an absent key counts too, or two transactions could both find
	// the range empty, and both add a key.
	Locks []KeyLock
	// Confirmed is set if the span has stayed the same from before the last call until this one, and has no such lock.
	Confirmed bool
	// Visited counts the live and the dead names that this call has passed.
	Visited int

	// The entries are those of the time From, and stay live until before Until. Either may be 0.
	From, Until int64
	// Expired is the latest expiry that has come since the last span, if this one is Confirmed all the same.
	Expired int64
}

// KeyLock is the lock of a key.
type KeyLock struct {
	Key string
	*Lock
}
