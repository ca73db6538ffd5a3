package txn

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/pairdb/coordinator/coord"
)

// The value of a transaction record has this format:
//
//	state (1 byte) | transaction (16 bytes) | changes, if it is committed
//
// Each change is
//
//	size of the key | key | kind + 16 * type | expiry | size of the value | value
//
// Integers are unsigned varints. A new format gets new states.
const (
	stateOpen      = 1
	stateCommitted = 2
)

const typeShift = 4

// entry is the decoded value of a transaction record. The zero entry stands for an absent record.
type entry struct {
	id        coord.TransactionID
	committed bool
	changes   []byte
}

var errCorrupt = fmt.Errorf("decode transaction record: %w", coord.ErrCorrupt)

func encodeOpen(id coord.TransactionID) []byte { return append([]byte{stateOpen}, id[:]...) }

func encodeCommit(id coord.TransactionID, changes map[string]coord.Mutation) []byte {
	size := 1 + len(id)
	for key, change := range changes {
		size += len(key) + len(change.Value) + 2*binary.MaxVarintLen64
	}
	b := append(append(make([]byte, 0, size), stateCommitted), id[:]...)
	for key, change := range changes {
		b = append(binary.AppendUvarint(b, uint64(len(key))), key...)
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(change.Kind)|uint64(change.Type)<<typeShift),
			uint64(change.Expires))
		b = append(binary.AppendUvarint(b, uint64(len(change.Value))), change.Value...)
	}
	return b
}

// decodeEntry decodes the value of a transaction record. The result shares memory with the value.
func decodeEntry(record *coord.State) (e entry, err error) {
	b := record.Value
	switch {
	case !record.Exists:
		return entry{}, nil
	case len(b) <= len(e.id) || b[0] != stateOpen && b[0] != stateCommitted:
		return entry{}, errCorrupt
	}
	return entry{coord.TransactionID(b[1:]), b[0] == stateCommitted, b[1+len(e.id):]}, nil
}

func (e *entry) openFor(id coord.TransactionID) bool { return e.id == id && !e.committed }

// changesOf returns the changes if the transaction record holds the commit of transaction id, and otherwise nil.
func (e *entry) changesOf(id coord.TransactionID) (map[string]coord.Mutation, error) {
	if e.id != id || !e.committed {
		return nil, nil
	}
	rest, valid := e.changes, true
	number := func() uint64 {
		v, n := binary.Uvarint(rest)
		rest, valid = rest[max(n, 0):], valid && n > 0
		return v
	}
	bytes := func() []byte {
		size := number()
		if valid = valid && size <= uint64(len(rest)); !valid {
			return nil
		}
		b := rest[:size:size]
		rest = rest[size:]
		return b
	}
	changes := map[string]coord.Mutation{}
	for len(rest) > 0 {
		key, kind, expires, value := bytes(), number(), number(), bytes()
		m := coord.Mutation{
			Kind: coord.MutationKind(kind % (1 << typeShift)), Type: coord.ValueType(kind >> typeShift),
			Value: value, Expires: int64(expires),
		}
		if !valid || kind > math.MaxUint8 || !m.Type.Known() ||
			m.Kind != coord.MutationSet && m.Kind != coord.MutationDelete {
			return nil, errCorrupt
		}
		changes[string(key)] = m
	}
	return changes, nil
}

// Commit returns the changes of transaction id if a version of its record holds the transaction's commit, and otherwise
// nil. The changes share memory with the record.
func Commit(record *coord.Version, id coord.TransactionID) (map[string]coord.Mutation, error) {
	held, err := decodeEntry(&coord.State{Exists: record.Exists() && !record.Tombstone, Value: record.Value})
	if err != nil {
		return nil, err
	}
	return held.changesOf(id)
}
