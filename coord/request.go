package coord

import (
	"fmt"
	"time"
)

// Level is a consistency level: how many replicas must respond before an
// operation does.
type Level uint8

// One requires a single replica, Quorum a majority of the replication factor,
// and All every replica. The zero Level means the coordinator's default.
const (
	LevelDefault Level = iota
	One
	Quorum
	All
)

// ParseLevel parses one, quorum or all. The empty name is LevelDefault.
func ParseLevel(name string) (Level, error) {
	switch name {
	case "":
		return LevelDefault, nil
	case "one":
		return One, nil
	case "quorum":
		return Quorum, nil
	case "all":
		return All, nil
	}
	return LevelDefault, fmt.Errorf("%w: consistency %q is unknown, want one, quorum or all", ErrInvalidRequest, name)
}

func (l Level) String() string {
	return [...]string{"default", "one", "quorum", "all"}[l]
}

// Majority returns the smallest number of n replicas that always includes a
// member of every other majority.
func Majority(n int) int { return n/2 + 1 }

// WriteRequest asks the engine to write a string or, if Delete is set, to
// delete a key. The caller must already have checked the sizes and characters
// of its fields.
type WriteRequest struct {
	Tenant string
	Key    string
	Value  []byte // must not be changed, because replicas may still receive it after the response
	Delete bool
	// TTL is how long the value lives, starting at its timestamp, or now if
	// that is far ahead. 0 means forever.
	TTL   time.Duration
	Level Level
	// IdempotencyKey makes the request take effect at most once, whichever
	// coordinators it is sent to. If it is empty, the request is not
	// remembered.
	IdempotencyKey string
	// Deadline limits how long the caller waits. After it, the request fails
	// with ErrDeadlineExceeded. The zero Deadline leaves only the engine's own
	// timeout and the context's deadline.
	Deadline time.Time
	// Trace records the steps of the write, unless it is nil.
	Trace *Trace
}

// WriteResult is the response to a successful write or delete.
type WriteResult struct {
	Clock     Clock
	Replicas  int   // the acknowledgements that the level requires
	Level     Level // the requested one, or the default
	Duplicate bool  // an earlier attempt had already decided the version
	Change    ChangeID
}

// ReadRequest asks for the value of a key.
type ReadRequest struct {
	Tenant string
	Key    string
	Level  Level
	// Deadline and Trace are the same as in WriteRequest.
	Deadline time.Time
	Trace    *Trace
}

// ReadResult is the value of a key. The receiver owns Value. With ErrKeyNotFound, it
// has only Change, Now, Remembered, Lock and Priority.
type ReadResult struct {
	Value     []byte
	Type      ValueType
	Clock     Clock
	Change    ChangeID // of an absent key: that of its tombstone or expired value, if one is left
	Expires   int64    // in nanoseconds since 1970; 0: never
	UpdatedAt time.Time
	Now       time.Time // when expiry was judged, by the clock of the coordinator
	// Remembered is set for an absent key. Until then, by the monotonic clock of this process,
	// no tombstone that is written after the read is collected.
	Remembered time.Time
	// Lock and Priority are those of the key. The engine has waited for locks as far as necessary.
	Lock     *Lock
	Priority Priority
}

// State returns the result as an UpdateFunc would find it. Exists is false after ErrKeyNotFound.
func (r *ReadResult) State(exists bool) State {
	return State{Exists: exists, Value: r.Value, Type: r.Type, Expires: r.Expires, Change: r.Change, Remembered: r.Remembered, Lock: r.Lock, Priority: r.Priority}
}

// AllDatabases as KeysRequest.Database lists the keys of every database.
const AllDatabases = -1

// KeysRequest asks for a page of a tenant's keys.
type KeysRequest struct {
	Tenant string
	// Database is the only one whose keys are listed (see package keyname), or AllDatabases.
	Database int
	Prefix   string    // of the stored keys
	After    *Position // Next of the previous page; nil: from the start
	Limit    int       // maximum number of keys, 1 to MaxScanPage
	Leases   bool      // list the leases that are held instead; Prefix is that of their names
	// Undecided also lists a dead key if it is locked, or its deletion or expiry may not be committed.
	Undecided bool
	Values    bool // fill in KeysPage.Values
}

// KeysPage is a page of keys, in the order of their tokens. Next is nil at the
// end.
type KeysPage struct {
	Keys     []string
	Types    []ValueType // of each key
	Expiring []bool      // whether each key has an expiry
	Leases   []HeldLease // instead of Keys, with KeysRequest.Leases
	Next     *Position
	// Values belong to some of the keys, in order: to those whose value is short and committed, up to a total size.
	Values []ListedValue
}

// ListedValue is the value of a key in a KeysPage.
type ListedValue struct {
	Index   int // in Keys
	Value   []byte
	Expires int64 // as in Head
}

// Waiter receives the response of an operation that was started without waiting
// for it. One of its methods is called, once, from any goroutine, and possibly
// before the start has returned. It must not block.
type Waiter interface {
	// Written receives the response to a write or delete.
	Written(WriteResult, error)
	// Found receives the response to a read.
	Found(ReadResult, error)
}
