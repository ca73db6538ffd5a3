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

	b := make([]byte, 0, size)
	b = append(b, stateCommitted)
	b = append(b, id[:]...)
	for key, change := range changes {
		b = binary.AppendUvarint(b, uint64(len(key)))
		b = append(b, key...)
		b = binary.AppendUvarint(b, uint64(change.Kind)|uint64(change.Type)<<typeShift)
		b = binary.AppendUvarint(b, uint64(change.Expires))
		b = binary.AppendUvarint(b, uint64(len(change.Value)))
		b = append(b, change.Value...)
	}
	return b
}

// decodeEntry decodes the value of a transaction record. The result shares memory with the value.
func decodeEntry(record *coord.State) (entry, error) {
	if !record.Exists {
		return entry{}, nil
	}

	const headerBytes = 1 + len(coord.TransactionID{})
	b := record.Value
	if len(b) < headerBytes {
		return entry{}, errCorrupt
	}
	state := b[0]
	if state != stateOpen && state != stateCommitted {
		return entry{}, errCorrupt
	}
	return entry{id: coord.TransactionID(b[1:]), committed: state == stateCommitted, changes: b[headerBytes:]}, nil
}

// decodeVersion is decodeEntry for a version of a transaction record, as a replica stores it.
func decodeVersion(record *coord.Version) (entry, error) {
	return decodeEntry(&coord.State{Exists: record.Exists() && !record.Tombstone, Value: record.Value})
}

func (e *entry) openFor(id coord.TransactionID) bool { return e.id == id && !e.committed }

// changesOf returns the changes if the transaction record holds the commit of transaction id, and otherwise nil.
func (e *entry) changesOf(id coord.TransactionID) (map[string]coord.Mutation, error) {
	if e.id != id || !e.committed {
		return nil, nil
	}

	changes := map[string]coord.Mutation{}
	d := changeDecoder{rest: e.changes}
	for len(d.rest) > 0 {
		key, change, err := d.next()
		if err != nil {
			return nil, err
		}
		changes[key] = change
	}
	return changes, nil
}

// changeDecoder reads the changes of a commit, one after another.
type changeDecoder struct {
	rest      []byte
	malformed bool // malformed is set once a field could not be read.
}

func (d *changeDecoder) next() (string, coord.Mutation, error) {
	key := d.bytes()
	kindAndType := d.uvarint()
	expires := d.uvarint()
	value := d.bytes()
	if d.malformed || kindAndType > math.MaxUint8 {
		return "", coord.Mutation{}, errCorrupt
	}

	change := coord.Mutation{
		Kind:    coord.MutationKind(kindAndType % (1 << typeShift)),
		Type:    coord.ValueType(kindAndType >> typeShift),
		Value:   value,
		Expires: int64(expires),
	}
	knownKind := change.Kind == coord.MutationSet || change.Kind == coord.MutationDelete
	if !knownKind || !change.Type.Known() {
		return "", coord.Mutation{}, errCorrupt
	}
	return string(key), change, nil
}

func (d *changeDecoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.malformed = true
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// bytes reads a size, and then that many bytes.
func (d *changeDecoder) bytes() []byte {
	size := d.uvarint()
	if size > uint64(len(d.rest)) {
		d.malformed = true
		return nil
	}
	b := d.rest[:size:size]
	d.rest = d.rest[size:]
	return b
}

// Commit returns the changes of transaction id if a version of its record holds the transaction's commit, and otherwise
// nil. The changes share memory with the record.
func Commit(record *coord.Version, id coord.TransactionID) (map[string]coord.Mutation, error) {
	held, err := decodeVersion(record)
	if err != nil {
		return nil, err
	}
	return held.changesOf(id)
}
