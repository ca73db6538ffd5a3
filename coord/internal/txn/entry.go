package txn

import (
	"cmp"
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
// From coord.ClusterVersion9 on, a commit has stateNamed. Its changes then have what is needed for their
// coord.Mutation.Name. The timestamp is 0 for a guard, whose change has no name:
//
//	size of the coordinator's id | id | (change | timestamp | part) for each key
//
// Integers are unsigned varints. A new format gets new states.
const (
	stateOpen      = 1
	stateCommitted = 2
	stateNamed     = 3
)

const typeShift = 4

// entry is the decoded value of a transaction record. The zero entry stands for an absent record.
type entry struct {
	id        coord.TransactionID
	committed bool
	named     bool // named is set for stateNamed.
	changes   []byte
}

var errCorrupt = fmt.Errorf("decode transaction record: %w", coord.ErrCorrupt)

func encodeOpen(id coord.TransactionID) []byte { return append([]byte{stateOpen}, id[:]...) }

// writerOf returns the writer in the names of a transaction's changes. Vector clocks count them for the coordinator.
func writerOf(coordinator string, id coord.TransactionID) coord.Writer {
	return coord.Writer{ID: coordinator, Incarnation: binary.BigEndian.Uint64(id[:])}
}

// encodeCommit returns the value of a committed record. named chooses stateNamed.
func encodeCommit(id coord.TransactionID, changes map[string]coord.Mutation, named bool) []byte {
	size := 1 + len(id) + coord.MaxIDBytes
	var writer coord.Writer
	for key, change := range changes {
		size += len(key) + len(change.Value) + 3*binary.MaxVarintLen64
		writer = cmp.Or(writer, change.Name.Writer)
	}

	b := append(make([]byte, 0, size), stateCommitted)
	b = append(b, id[:]...)
	if named {
		b[0] = stateNamed
		b = appendSized(b, writer.ID)
	}
	for key, change := range changes {
		b = appendSized(b, key)
		b = binary.AppendUvarint(b, uint64(change.Kind)|uint64(change.Type)<<typeShift)
		b = binary.AppendUvarint(b, uint64(change.Expires))
		b = appendSized(b, change.Value)
		if named {
			b = binary.AppendUvarint(b, uint64(change.Name.Timestamp))
			b = binary.AppendUvarint(b, uint64(change.Part))
		}
	}
	return b
}

func appendSized[T string | []byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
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
	if state < stateOpen || state > stateNamed {
		return entry{}, errCorrupt
	}
	return entry{
		id: coord.TransactionID(b[1:]), committed: state != stateOpen, named: state == stateNamed,
		changes: b[headerBytes:],
	}, nil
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
	var writer coord.Writer
	if e.named {
		writer = writerOf(string(d.bytes()), id)
	}
	for len(d.rest) > 0 {
		key, change, err := d.next()
		if err != nil {
			return nil, err
		}
		if e.named {
			d.name(&change, writer)
		}
		changes[key] = change
	}
	if d.malformed {
		return nil, errCorrupt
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

// name reads the rest of a change's name.
func (d *changeDecoder) name(change *coord.Mutation, writer coord.Writer) {
	if timestamp := d.uvarint(); timestamp != 0 {
		change.Name = coord.Ballot{Timestamp: int64(timestamp), Writer: writer}
	}
	change.Part = uint32(d.uvarint())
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
