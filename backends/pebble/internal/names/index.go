// Package names keeps a storage node's index of the keys by name, so that a listing costs only as much as its result.
//
// An entry is created and removed in the same commit as the key's record, and an overwrite changes nothing:
//
//	namespace | keyspace | NUL | key  ->  token (8 bytes, big-endian)
//
// Release 0.1.0 does not maintain the index, so the index begins with cluster version 2, after which no such release
// can open the directory. The records from before are added in the background, in steps that survive a restart.
//
// The invariant: a complete index has an entry for every record, and an incomplete index is never read. An entry may
// lack its record, because a damaged range of records is dropped without being read.
//
// The command "go test ./backends/pebble" tests this package.
package names

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// buildStep is how many records one commit adds to the index. Writes wait for that commit.
const buildStep = 1024

// Index is the state of the index. Any goroutine may call Complete and Walk. The other methods belong to the goroutine
// that commits, and take effect with the given batch: a node stops if a commit fails.
type Index struct {
	// next is the Pebble key of the first record that may lack an entry. next is nil before the index has begun, and
	// empty once the index is complete. layout.NamedKey stores next.
	next     []byte
	complete atomic.Bool
	key      []byte // key is a reusable buffer.
}

// Load reads the state at a start of the node.
func (x *Index) Load(r pebble.Reader) (err error) {
	x.next, err = layout.Get(r, []byte(layout.NamedKey))
	x.Publish()
	return err
}

// Save adds the state to a batch.
func (x *Index) Save(b *layout.Batch) {
	if x.next != nil {
		b.Put([]byte(layout.NamedKey), x.next)
	}
}

// Publish lets readers use an index that the last commit has completed.
func (x *Index) Publish() { x.complete.Store(x.next != nil && len(x.next) == 0) }

// Complete reports whether the index may be read.
func (x *Index) Complete() bool { return x.complete.Load() }

// Building reports whether Build has work to do.
func (x *Index) Building() bool { return len(x.next) > 0 }

// Begin starts to maintain the index, unless that has happened before. The index of an empty node is complete at once.
func (x *Index) Begin(b *layout.Batch, empty bool) {
	if x.next == nil {
		x.next = []byte{}
		if !empty {
			x.next = []byte{layout.Record}
		}
		x.Save(b)
	}
}

// Rebuild makes the index incomplete, because entries are about to be lost. No Walk may be running.
func (x *Index) Rebuild(b *layout.Batch) {
	if x.next != nil {
		x.next = []byte{layout.Record}
		x.Save(b)
		x.Publish()
	}
}

// Build adds the entries of the next records to a batch.
func (x *Index) Build(r pebble.Reader, b *layout.Batch) error {
	next, err := b.IndexRecords(r, x.next, buildStep, func(at coord.Position, _ []byte) { x.Update(b, &at, true) })
	if err != nil {
		return err
	}
	x.next = next
	x.Save(b)
	return nil
}

// Update adds or removes the entry of a record that a batch creates or removes.
func (x *Index) Update(b *layout.Batch, p *coord.Position, exists bool) {
	if x.next == nil {
		return
	}
	x.key = appendEntry(x.key[:0], p.Keyspace, p.Key)
	if exists {
		n := len(x.key)
		x.key = binary.BigEndian.AppendUint64(x.key, uint64(p.Token))
		b.Put(x.key[:n], x.key[n:])
	} else {
		b.Remove(x.key)
	}
}

func appendEntry(dst []byte, keyspace, key string) []byte {
	return append(append(append(append(dst, layout.Name), keyspace...), 0), key...)
}

// above returns the lowest Pebble key above all keys with a prefix. The prefix contains a byte below 0xff.
func above(prefix []byte) []byte {
	n := len(prefix)
	for prefix[n-1] == 0xff {
		n--
	}
	return append(prefix[:n-1:n-1], prefix[n-1]+1)
}

// bounds returns the entries that a scan has still to visit, from lower up to but not including upper.
func bounds(req *coord.ScanRequest) (lower, upper []byte) {
	entry := func(key string) []byte { return appendEntry(nil, req.Keyspace, key) }
	lowers := [][]byte{entry(req.Prefix), entry(req.Start)}
	uppers := [][]byte{above(entry(req.Prefix))}
	if req.End != "" {
		uppers = append(uppers, entry(req.End))
	}
	if req.After != nil && req.Order == coord.ByNameReversed {
		uppers = append(uppers, entry(req.After.Key))
	} else if req.After != nil {
		lowers = append(lowers, append(entry(req.After.Key), 0))
	}
	return slices.MaxFunc(lowers, bytes.Compare), slices.MinFunc(uppers, bytes.Compare)
}

// Walk passes the positions of a scan by name to visit, in order, until visit returns false or fails.
// A prefix that visit adds to req.Skip applies from the next key on.
// Walk fails with coord.ErrIndexIncomplete unless the index is complete.
func (x *Index) Walk(r pebble.Reader, req *coord.ScanRequest, visit func(coord.Position) (more bool, err error)) error {
	if !x.Complete() {
		return coord.ErrIndexIncomplete
	}
	lower, upper := bounds(req)
	if bytes.Compare(lower, upper) >= 0 {
		return nil
	}
	it, err := layout.NewIter(r, lower, upper)
	if err != nil {
		return err
	}
	defer it.Close()
	first := it.First
	next := it.Next
	pass := func(prefix []byte) bool { return it.SeekGE(above(prefix)) }
	if req.Order == coord.ByNameReversed {
		first = it.Last
		next = it.Prev
		pass = it.SeekLT
	}
	for valid := first(); valid; {
		key := string(it.Key()[len(req.Keyspace)+2:])
		if i := slices.IndexFunc(req.Skip, func(prefix string) bool { return strings.HasPrefix(key, prefix) }); i >= 0 {
			valid = pass(appendEntry(nil, req.Keyspace, req.Skip[i]))
			continue
		}
		if len(it.Value()) != 8 {
			return fmt.Errorf("decode an index entry of tenant %q: %w", req.Keyspace, coord.ErrCorrupt)
		}
		if more, err := visit(coord.Position{
			Token: ring.Token(binary.BigEndian.Uint64(it.Value())), Keyspace: req.Keyspace, Key: key,
		}); err != nil || !more {
			return err
		}
		valid = next()
	}
	return layout.Explain(it.Error())
}
