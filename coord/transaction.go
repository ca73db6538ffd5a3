package coord

import (
	"fmt"
	"time"
)

// ErrTransactionLimit is the error of a transaction beyond a limit. It wraps ErrInvalidRequest.
var ErrTransactionLimit = fmt.Errorf("%w: the transaction is too large", ErrInvalidRequest)

// Limits of a transaction.
const (
	MaxTransactionKeys = 1000
	MaxUndeclaredKeys  = 32
	MaxChangedBytes    = 8 << 20  // of the values that it stores
	MaxCollectedBytes  = 32 << 20 // of the values that its keys have
	MaxReceiptBytes    = 512 << 10
)

// TransactionFunc decides how keys change, depending on their values. Get returns the keys as they all
// were at one moment, which is now by the coordinator's clock. It reports false for a key that the
// request has not declared. The function then returns anything, and runs again with that key. It must
// be pure, and the last run counts.
//
// The response is returned to the caller. An error ends the transaction without effect, and unlike a
// response is not remembered for the idempotency key.
type TransactionFunc func(get func(key string) (State, bool), now time.Time) (changes map[string]Mutation, response any, err error)

// TransactionRequest asks the engine to read and change several keys of a tenant at one moment.
// Transactions are strictly serializable, together with all other operations at quorum.
type TransactionRequest struct {
	Tenant string
	// Writes are the keys that Run may change, and Reads the others that it needs. Repeated keys
	// count once. An undeclared key costs further round trips.
	Reads, Writes []string
	Run           TransactionFunc
	// Expected, unless it is nil, reports the undeclared keys that do not count towards MaxUndeclaredKeys.
	Expected func(key string) bool
	// IdempotencyKey, Fingerprint, Encode and Decode are the same as in UpdateRequest, except
	// that the key belongs to the whole tenant, and a response may have MaxReceiptBytes.
	// They are ignored without Writes.
	IdempotencyKey string
	Fingerprint    Fingerprint
	Encode         func(response any) []byte
	Decode         func([]byte) (response any, err error)
	// Deadline and Trace are the same as in WriteRequest.
	Deadline time.Time
	Trace    *Trace
}

// TransactionResult is the response to a transaction.
type TransactionResult struct {
	Response  any  // of the TransactionFunc
	Committed bool // it has changed keys
	Duplicate bool // as in UpdateResult
}

// TransactionStats counts the transactions of a coordinator, and what their locks have cost.
type TransactionStats struct {
	// Transactions by outcome. Unchanged ones have succeeded without a commit.
	Committed, Unchanged, NotApplied, InDoubt uint64

	Attempts uint64
	Aborts   uint64 // of transactions whose locks have lasted too long, or whose commit was in doubt
	Waits    uint64 // requests of any kind that have waited for a lock or a claim

	RecordBytes, ReceiptBytes uint64 // written by commits
}

// Draft is the keys of a transaction while its function runs. It reads each key once, and shows later
// steps the changes of earlier ones.
type Draft struct {
	Now     time.Time
	get     func(string) (State, bool)
	keys    map[string]*draftKey
	handled int
}

type draftKey struct {
	state  State
	change Mutation
}

// NewDraft returns a draft for the arguments of a TransactionFunc.
func NewDraft(get func(string) (State, bool), now time.Time) *Draft {
	return &Draft{Now: now, get: get, keys: map[string]*draftKey{}}
}

func (d *Draft) key(name string) *draftKey {
	k := d.keys[name]
	if k == nil {
		found, _ := d.get(name) // if it is not declared, the function runs again
		k = &draftKey{state: found}
		d.keys[name] = k
	}
	return k
}

// Get returns a key. After a change, it has no ChangeID.
func (d *Draft) Get(name string) State {
	found := d.key(name).state
	d.handled += len(found.Value)
	return found
}

// Apply changes a key.
func (d *Draft) Apply(name string, m Mutation) {
	if m.Kind == MutationNone {
		return
	}
	k := d.key(name)
	k.state, k.change = State{}, m
	d.handled += len(m.Value)
	if m.Expires == 0 || m.Expires > d.Now.UnixNano() {
		k.state = m.State()
	}
}

// Handled returns the bytes of the values of all calls of Get and Apply, as a measure of work.
func (d *Draft) Handled() int { return d.handled }

// Discard undoes all changes.
func (d *Draft) Discard() { clear(d.keys) }

// Changes returns the last change of each key.
func (d *Draft) Changes() map[string]Mutation {
	changes := make(map[string]Mutation, len(d.keys))
	for name, k := range d.keys {
		if k.change.Kind != MutationNone {
			changes[name] = k.change
		}
	}
	return changes
}
