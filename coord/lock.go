package coord

import (
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"time"
)

// TransactionID identifies one attempt of a transaction. It is random and never reused.
type TransactionID [16]byte

func (id TransactionID) String() string { return hex.EncodeToString(id[:]) }

// Lock marks a version whose key a transaction may change. It is immutable.
type Lock struct {
	ID     TransactionID
	Record string // name of the record that decides whether the transaction has committed
	Since  Since  // of the transaction
}

// MaxRecordNameBytes limits Lock.Record.
const MaxRecordNameBytes = MaxIDBytes + 8

// Since is when a request began, in nanoseconds since 1970, with random low bits against ties.
// The request with the lower one is older. Only fairness depends on it.
type Since int64

// NewSince returns the Since of a request that begins now. It is positive.
func NewSince(now time.Time) Since {
	const random = 1<<16 - 1
	return Since(max(now.UnixNano(), 0)&^random | 1 + rand.Int64N(random))
}

// Priority asks younger requests to leave a key to one that has waited. Replicas keep it for a moment,
// in memory. The zero Priority is none.
type Priority struct {
	Since Since
	// Exclusive is set by a transaction. Other claims hold back only locks, so that the
	// conditional operations which have waited for a key can all run in one round.
	Exclusive bool
}

// Older returns the older of two claims.
func (c Priority) Older(d Priority) Priority {
	if c.Since == 0 || d.Since != 0 && d.Since < c.Since {
		return d
	}
	return c
}

// Before reports whether the claim is older than a request. A request whose Since is 0 has just begun.
func (c Priority) Before(request Since) bool {
	return c.Since != 0 && (request == 0 || c.Since < request)
}

// HoldsBack reports whether a plain write or a conditional operation must wait for the claim.
func (c Priority) HoldsBack(request Since) bool { return c.Exclusive && c.Before(request) }

// LockStatus describes the lock of a key for operators.
type LockStatus struct {
	Lock
	// State is what the record says about the transaction: open, committed or aborted. It is
	// empty if Err says why that is unknown.
	State string
	Err   error
}

// Internal keys belong to leases and transactions. Clients cannot name them, and no listing of
// keys, watch, backup or quota includes them.
const (
	leasePrefix   = "\x01lease\x02"
	recordPrefix  = "\x01txn\x02"
	receiptPrefix = "\x01once\x02"
)

// IsInternalKey reports whether a key belongs to a lease or a transaction.
func IsInternalKey(key string) bool {
	return key != "" && key[0] == '\x01' && (IsLeaseKey(key) || IsRecordKey(key) || strings.HasPrefix(key, receiptPrefix))
}

// RecordKey returns the key of the transaction record with a name.
func RecordKey(name string) string { return recordPrefix + name }

// IsRecordKey reports whether a key is that of a transaction record.
func IsRecordKey(key string) bool { return strings.HasPrefix(key, recordPrefix) }

// ReceiptKey returns the key that holds the response of a transaction with an idempotency key.
func ReceiptKey(idempotencyKey string) string { return receiptPrefix + idempotencyKey }

// RecordLifetime is how long a transaction record may stay unchanged before it is deleted.
const RecordLifetime = time.Hour
