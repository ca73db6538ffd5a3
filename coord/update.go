package coord

import "time"

// State is the value of a key that an UpdateFunc finds.
type State struct {
	Exists  bool   // Exists is set if the key has a value that has not expired.
	Value   []byte // Value is nil if absent or not fetched (see UpdateRequest.NeedsValue and ReadView.Head).
	Type    ValueType
	Expires int64    // Expires is in nanoseconds since 1970. 0 means no expiry.
	Change  ChangeID // Change identifies the key's last change, even if the key is deleted or expired.
	// Base is the key's newest unconditional write, and Clock the vector clock of its version. Neither shows the
	// changes of earlier requests that share the round.
	Base  Ballot
	Clock Clock
	// Unfetched is the size of the value that ReadView.Head has left out, or 0.
	Unfetched int
	// Ballot is that of the Paxos round in which an UpdateFunc runs.
	Ballot Ballot
	// History is that of the version, or nil. Only an UpdateFunc gets it, unless an earlier one has changed the key.
	History *History
	// EndedAhead is the result of Head.EndedAhead for an absent key. Only transactions use it.
	EndedAhead int64
	// Age is how long a replica has held the value, measured in the node's running time (Heartbeat.Clock).
	Age time.Duration
	// Remembered is, for an absent key, until when a later read can detect a write and deletion in between, or zero.
	Remembered time.Time
	// Lock is a transaction's lock on the key, and Priority a waiting request's claim. Only transactions use them.
	Lock     *Lock
	Priority Priority
}

// Len returns the size of the value, even if ReadView.Head has left it out.
func (s *State) Len() int { return max(len(s.Value), s.Unfetched) }

// Next returns what a transaction gives the key, if it commits a Mutation with a Part under a ballot.
func (s *State) Next(ballot Ballot, part uint32) (ChangeID, Clock) {
	return ChangeID{ballot.Timestamp, ballot.Writer.hash(), part}, s.Clock.After(ballot)
}

// Observation is what a read has found, kept to tell later whether the key has changed.
//
// An absent key is identified by the ChangeID of the tombstone or expired version, which survives repairs, the dropping
// of expired bytes, and repeated proposals. After garbage collection, the key looks as if never written. Collection
// cannot hide a change from a recent observation, because a tombstone is collected only long after the deletion.
type Observation struct {
	exists     bool
	change     ChangeID
	remembered time.Time
}

// Observe returns the observation of a state that a read has found.
func (s *State) Observe() Observation { return Observation{s.Exists, s.Change, s.Remembered} }

// Holds reports whether the key has certainly neither been written nor expired between o and the later state found.
func (o Observation) Holds(found *State) bool {
	if found.Change == (ChangeID{}) {
		return !o.exists && time.Now().Before(o.remembered)
	}
	return o.exists == found.Exists && o.change == found.Change
}

// ShortValueBytes is the size up to which a response to CallPrepare includes the value. Every UpdateFunc therefore
// receives such short values.
const ShortValueBytes = 4 << 10

// MutationKind is what a conditional operation does to a key.
type MutationKind uint8

const (
	MutationNone MutationKind = iota // MutationNone leaves the value unchanged.
	MutationSet
	MutationDelete
)

// Mutation is how an UpdateFunc changes a key. Value, Type and Expires apply only to MutationSet.
type Mutation struct {
	Kind    MutationKind
	Value   []byte // Value must not be changed afterwards.
	Type    ValueType
	Expires int64 // Expires is in nanoseconds since 1970. 0 means no expiry.
	// Lock locks the key, and Unlock removes the key's lock. Both fields need UpdateRequest.Locking.
	// With MutationNone, the key's value, ChangeID and clock stay the same.
	Lock   *Lock
	Unlock bool
	// Auxiliary marks a transaction record that holds no new data, and so may be stored on full disks.
	Auxiliary bool
	// Frees marks a step of a deletion, which gets ReserveToFree.
	Frees bool
	// Name, unless zero, takes the place of the ballot in the ChangeID and the clock of an unlock's change. So a
	// transaction knows its versions before it commits, whoever unlocks. No other change of the key may have this name,
	// and the request's Above must be at least its timestamp.
	Name Ballot
	// Part becomes the ChangeID.Part of a change that has a Name, or commits in a multi-key round.
	Part uint32
}

// State returns the key's state after a MutationSet or a MutationDelete, without a ChangeID.
func (m *Mutation) State() State {
	if m.Kind != MutationSet {
		return State{}
	}
	return State{Exists: true, Value: m.Value, Type: m.Type, Expires: m.Expires}
}

// UpdateFunc decides how a key changes, depending on the current value. Now is the coordinator's clock. The second
// result is the response for the caller. The function must be pure: only the last of several runs counts.
type UpdateFunc func(found State, now time.Time) (Mutation, any)

// Invitation names the requests that may join a Paxos round whose first phase has begun, which saves them a round trip.
// The zero Invitation names none. A request that joins finds a state from before its own start. Its change still fails
// after another conditional change, but it may miss a finished plain write, and its refusal may be out of date.
type Invitation [16]byte

// UpdateRequest asks the engine to change a key depending on the current value. The UpdateFunc sees the newest
// value, and nothing else changes the key between the read and the change.
type UpdateRequest struct {
	Tenant string
	Key    string
	Update UpdateFunc
	// Lease is set if Key is the name of a lease, not a key.
	Lease bool
	// NeedsValue is set if Update depends on State.Value. Otherwise a value of more
	// than ShortValueBytes may be missing.
	NeedsValue bool
	// IgnoresFreeze lets the request change a key of a frozen tenant, as an undo needs.
	IgnoresFreeze bool
	// OnlyDeletes is the same as in TransactionRequest.
	OnlyDeletes bool
	// MayOnlyRead marks a function that need not be a write, such as a script. In a frozen tenant it still runs, and
	// a change is replaced by a *WriteError as the response. The request has no IdempotencyKey.
	MayOnlyRead bool
	// Parses is set if the work of Update grows with the value. Update then waits for a CPU slot, unless the value is
	// short and Cost is small, and needs a Deadline. An error of that wait becomes the response, for which Encode must
	// return nil. Cost is the work of Update apart from the value that it finds (see CheapBytes).
	Parses bool
	Cost   int
	// Locking is set by transactions, and runs Update even if the key has a Lock or an earlier request's claim
	// (Priority), for which other requests wait.
	// Since is when the request began, or 0 unless the request has waited before.
	Locking bool
	Since   Since
	// A nonzero Fence is the end of the stamped key Key (see Stamp.End). The request fails with ErrLateStamp instead of
	// using a ballot above Fence, or more than twice StampLife below.
	Fence int64
	Above int64 // Above is a timestamp that every ballot of the request must exceed.
	// A nonzero Asks makes each prepare ask about a version (see Call.Asks). See UpdateResult.Answer.
	Asks NamedVersion
	// A request may share the running round of an earlier request, if its Joins equals that request's Invites.
	// Neither request may have Parses, an IdempotencyKey or the level All.
	Invites, Joins Invitation
	// Level is Quorum or All. Other levels mean Quorum.
	Level Level
	// IdempotencyKey makes the operation take effect at most once, as in WriteRequest. Every repetition gets the
	// first response, even a response that reports a failed condition. A request with an IdempotencyKey also needs
	// Fingerprint, a hash of the operation and the arguments, and Encode and Decode, which convert the response.
	// If the key stays unchanged and Encode returns nil, the response is not stored, and a repetition runs again.
	IdempotencyKey string
	Stamp          Stamp
	Fingerprint    Fingerprint
	Encode         func(response any) []byte // Encode returns fewer than MaxResponseBytes.
	Decode         func([]byte) (response any, err error)
	// Recognizes reports whether a fingerprint is that of the same request, in any form that a client can send.
	// It is asked only after a record's fingerprint has differed, and may be nil.
	Recognizes func(Fingerprint) bool
	// Deadline and Trace are the same as in WriteRequest.
	Deadline time.Time
	Trace    *Trace
}

// UpdateResult is the response to a conditional operation.
type UpdateResult struct {
	Response any      // Response is what the UpdateFunc returned.
	Change   ChangeID // Change is the key's newest change after the operation, or zero if the key was never written.
	Clock    Clock
	Replicas int // Replicas is the number of acknowledgements that Level requires.
	Level    Level
	// Duplicate is set if Response comes from an earlier request with the same idempotency key.
	Duplicate bool
	// Unchanged is set if the UpdateFunc has run and left the value as it was, so that Change is another request's.
	Unchanged bool
	// Answer is FateApplied if a replica has admitted UpdateRequest.Asks, and FateLost if a majority has not.
	Answer Fate
	// Blocked means that the UpdateFunc has not run, because of the transaction named by Lock or, if Lock is zero,
	// another request's claim (Priority). Only the engine sees a blocked result, and then waits and tries again.
	Blocked bool
	Lock    TransactionID
}
