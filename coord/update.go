package coord

import "time"

// State is the value of a key that an UpdateFunc finds.
type State struct {
	Exists  bool   // there is a value, which has not expired
	Value   []byte // nil without a value, or if it was not fetched (see UpdateRequest.NeedsValue)
	Type    ValueType
	Expires int64    // in nanoseconds since 1970; 0: never
	Change  ChangeID // also known if the key was deleted or has expired
	// Age is how long a replica has held the value, by its own clock (see Heartbeat.Clock).
	Age time.Duration
	// Remembered is ReadResult.Remembered if a read has found the state, and zero otherwise.
	Remembered time.Time
	// Lock and Priority matter only to transactions (see UpdateRequest.Locking).
	Lock     *Lock
	Priority Priority
}

// Observation is what a read has found, kept to tell later whether the key has changed.
//
// An absent key is identified by its tombstone or its expired version. Neither changes when it
// is repaired, stripped or proposed again. Once it is collected, the key looks like one that
// was never written. That hides no change of a recent observation, because a tombstone
// is collected only long after it was written.
type Observation struct {
	exists     bool
	change     ChangeID
	remembered time.Time
}

// Observe returns the observation of a state that a read has found.
func (s *State) Observe() Observation { return Observation{s.Exists, s.Change, s.Remembered} }

// Holds reports whether the key has neither been written nor expired between the
// observation and found. It reports false if that is unknown.
func (o Observation) Holds(found *State) bool {
	if found.Change == (ChangeID{}) {
		return !o.exists && time.Now().Before(o.remembered)
	}
	return o.exists == found.Exists && o.change == found.Change
}

// ShortValueBytes is the size up to which a value comes with a promise (see CallPrepare), so
// that every UpdateFunc gets it.
const ShortValueBytes = 4 << 10

// MutationKind is what a conditional operation does to a key.
type MutationKind uint8

const (
	MutationNone MutationKind = iota // the key stays as it is
	MutationSet
	MutationDelete
)

// Mutation is how an UpdateFunc changes a key.
type Mutation struct {
	Kind    MutationKind
	Value   []byte    // for MutationSet; it must not be changed afterwards
	Type    ValueType // for MutationSet
	Expires int64     // for MutationSet, as in State
	// Lock locks the key, and Unlock removes its lock. They need UpdateRequest.Locking. With
	// MutationNone, the key keeps its value, its ChangeID and its clock.
	Lock   *Lock
	Unlock bool
}

// State returns the key after a MutationSet or a MutationDelete, without its ChangeID.
func (m *Mutation) State() State {
	if m.Kind != MutationSet {
		return State{}
	}
	return State{Exists: true, Value: m.Value, Type: m.Type, Expires: m.Expires}
}

// UpdateFunc decides how a key changes, depending on its value. Now is the coordinator's clock.
// The response is returned to the caller. It must be a pure function, because it may
// run several times. The last response counts.
type UpdateFunc func(found State, now time.Time) (Mutation, any)

// UpdateRequest asks the engine to change a key depending on its value. The UpdateFunc sees the
// newest value, and nothing else changes the key in between.
type UpdateRequest struct {
	Tenant string
	Key    string
	Update UpdateFunc
	// Lease is set if Key is the name of a lease, not a key.
	Lease bool
	// NeedsValue is set if Update depends on State.Value. Otherwise a value of more
	// than ShortValueBytes may be missing.
	NeedsValue bool
	// Locking is set by transactions: Update runs even if the key is locked or claimed. Other
	// requests wait then. Since is 0 unless the request has waited before.
	Locking bool
	Since   Since
	// Level is Quorum or All. Other levels mean Quorum.
	Level Level
	// IdempotencyKey makes the operation take effect at most once, as in WriteRequest.
	// Every repetition gets the first response, even if that says that the key did not
	// permit the change. Fingerprint identifies the operation and its arguments. Encode
	// and Decode convert its response. They are needed only with an IdempotencyKey.
	IdempotencyKey string
	Fingerprint    Fingerprint
	Encode         func(response any) []byte // at most MaxResponseBytes-1
	Decode         func([]byte) (response any, err error)
	// Deadline and Trace are the same as in WriteRequest.
	Deadline time.Time
	Trace    *Trace
}

// UpdateResult is the response to a conditional operation.
type UpdateResult struct {
	Response any      // of the UpdateFunc
	Change   ChangeID // of the key after the operation; the zero ChangeID if it was never written
	Clock    Clock
	Replicas int // as in WriteResult
	Level    Level
	// Duplicate is set if the response is that of an earlier request with the same
	// idempotency key.
	Duplicate bool
	// Blocked means that the UpdateFunc has not run, because the key is locked or claimed.
	// The engine waits instead of returning this. Lock is zero for a claim.
	Blocked bool
	Lock    TransactionID
}
