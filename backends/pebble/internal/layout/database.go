package layout

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
)

// Batch is a Pebble batch that remembers the first error, so that only the commit has to check for errors.
type Batch struct {
	*pebble.Batch
	Sync bool // Sync makes the commit wait for the disk, even on a node that normally does not wait.
	Err  error
}

// NewBatch returns an empty batch, which the caller must close.
func NewBatch(db *pebble.DB) *Batch { return &Batch{Batch: db.NewBatch()} }

// Keep remembers err unless the batch has an earlier error.
func (b *Batch) Keep(err error) { b.Err = cmp.Or(b.Err, err) }

// Put sets a key.
func (b *Batch) Put(key, value []byte) { b.Keep(b.Set(key, value, nil)) }

// PutNumber sets a key to a number of 8 bytes, big-endian.
func (b *Batch) PutNumber(key string, value uint64) {
	b.Put([]byte(key), binary.BigEndian.AppendUint64(nil, value))
}

// PutJSON sets a key to the JSON encoding of a value.
func (b *Batch) PutJSON(key []byte, value any) {
	text, err := json.Marshal(value)
	b.Keep(err)
	b.Put(key, text)
}

// Remove deletes a key.
func (b *Batch) Remove(key []byte) { b.Keep(b.Delete(key, nil)) }

// RemoveAll deletes all keys that begin with one of the given bytes.
func (b *Batch) RemoveAll(namespaces ...byte) {
	for _, ns := range namespaces {
		b.Keep(b.DeleteRange([]byte{ns}, []byte{ns + 1}, nil))
	}
}

// Bounds returns the options of an iterator over the keys whose first byte is ns.
func Bounds(ns byte) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: []byte{ns}, UpperBound: []byte{ns + 1}}
}

// NewIter returns an iterator over the keys from lower up to but not including upper, which the caller must close.
func NewIter(r pebble.Reader, lower, upper []byte) (*pebble.Iterator, error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	return it, Explain(err)
}

// EachRecord passes the records from a Pebble key on to visit, until visit returns false.
// The result is the key at which to continue, and is empty but not nil after the last record.
func EachRecord(
	r pebble.Reader, from []byte, visit func(at coord.Position, record []byte) (more bool),
) (next []byte, err error) {
	it, err := r.NewIter(Bounds(Record))
	if err != nil {
		return nil, Explain(err)
	}
	defer it.Close()

	more := true
	for it.SeekGE(from); it.Valid(); it.Next() {
		if !more {
			return bytes.Clone(it.Key()), nil
		}
		token, keyspace, key, err := SplitKey(it.Key())
		if err != nil {
			return nil, err
		}
		more = visit(coord.Position{Token: token, Keyspace: string(keyspace), Key: string(key)}, it.Value())
	}
	return []byte{}, Explain(it.Error())
}

// Each calls visit with every key whose first byte is ns, in order, until visit fails. The keys lack that first byte.
func Each(r pebble.Reader, ns byte, visit func(key, value []byte) error) error {
	it, err := r.NewIter(Bounds(ns))
	if err != nil {
		return Explain(err)
	}
	for it.First(); err == nil && it.Valid(); it.Next() {
		err = visit(it.Key()[1:], it.Value())
	}
	return cmp.Or(Explain(it.Close()), err)
}

// Get returns a copy of the value of a Pebble key, or nil if the key is absent.
func Get(r pebble.Reader, key []byte) ([]byte, error) {
	b, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, Explain(err)
	}
	defer closer.Close()
	return append([]byte{}, b...), nil
}

// Number reads a number of the node's state. An absent number is 0.
func Number(r pebble.Reader, key string) (uint64, error) {
	b, err := Get(r, []byte(key))
	if err == nil && b != nil && len(b) != 8 {
		err = coord.ErrCorrupt
	}
	if err != nil {
		return 0, fmt.Errorf("read %q: %w", key, err)
	}
	if b == nil {
		return 0, nil
	}
	return binary.BigEndian.Uint64(b), nil
}

// Explain turns Pebble's error about a damaged or missing file into one line that wraps coord.ErrCorrupt.
// Any other error is returned unchanged.
func Explain(err error) error {
	missing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, pebble.ErrDBDoesNotExist) ||
		errors.Is(err, pebble.ErrDBNotPristine)
	if !missing && !pebble.IsCorruptionError(err) {
		return err
	}
	reason, _, _ := strings.Cut(err.Error(), "\n")
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		reason = info.Path + ": " + reason
	}
	return fmt.Errorf("%w: %s", coord.ErrCorrupt, reason)
}
