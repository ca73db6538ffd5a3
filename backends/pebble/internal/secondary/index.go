// Package secondary keeps a storage node's indexes on the fields of JSON values (see coord.Index).
//
// All rows of an index begin with the namespace and the index's id, so one range deletion drops them:
//
//	entry   'e' | keyspace | NUL | concrete prefix | NUL | term | NUL | key             ->  token | head
//	opaque  'e' | keyspace | NUL | concrete prefix | NUL | NUL | timestamp | NUL | key  ->  token | locked
//	mark    'e' | keyspace | NUL | concrete prefix | NUL | term.Mark | NUL | key        ->  token | head
//	terms   't' | keyspace | NUL | key                                                  ->  the terms of a long value
//	size    's' | keyspace                                                              ->  the bytes of the entries
//	state   'c'                                                                         ->  the counts and the cursor
//
// The invariant: every record before the cursor of the build has exactly the rows of its version, and no other record
// has any. The rows change in the record's commit. So a node shows every term that it holds, by an entry, or by a row
// that calls the key opaque.
//
// The command "make test PART=node" tests this package.
package secondary

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// Index is the state of one index. Its definition never changes. The rest belongs to the goroutine that commits,
// which changes what readers see only under the lock of the Set.
type Index struct {
	coord.Index
	id coord.IndexID

	cursor        Cursor
	keys, crowded int64
	bytes         int64
	sizes         map[string]int64 // sizes has the bytes of each keyspace that has entries.

	// growth is what the current commit adds to sizes, and changed is set if that commit changes the state.
	growth  map[string]int64
	changed bool

	// The following fields are for readers, and describe the last durable commit.
	built    Cursor
	progress coord.IndexProgress
}

// Cursor is the first key that a build has yet to index, in the order of keyspaces and names.
// The zero Cursor is the beginning.
type Cursor struct {
	Keyspace, Key string
	End           bool // End is set once the index is complete.
}

// passed reports whether a key lies before the cursor.
func (c *Cursor) passed(key *coord.Position) bool {
	return c.finished(key.Keyspace) || (key.Keyspace == c.Keyspace && key.Key < c.Key)
}

func (c *Cursor) finished(keyspace string) bool { return c.End || keyspace < c.Keyspace }

func newIndex(definition coord.Index) *Index {
	id := definition.ID()
	return &Index{
		Index: definition, id: id, sizes: map[string]int64{}, growth: map[string]int64{},
		progress: coord.IndexProgress{ID: id},
	}
}

// ID returns the id of the definition.
func (x *Index) ID() coord.IndexID { return x.id }

// Covers reports whether the definition applies to a key. Any goroutine may call it.
func (x *Index) Covers(key *coord.Position) bool {
	return term.Covers(&x.Index, coord.TenantOfKeyspace(key.Keyspace), key.Key)
}

// Follows reports whether a commit that changes a key must change its rows. The build will come to any other key.
func (x *Index) Follows(key *coord.Position) bool { return x.Covers(key) && x.cursor.passed(key) }

// Advance records that the current commit adds the rows of all records up to a cursor.
func (x *Index) Advance(to Cursor) {
	x.cursor = to
	x.changed = true
}

// count follows the change of a key's entries.
func (x *Index) count(key *coord.Position, before, after *term.Entries) {
	growth := after.Bytes(key.Key) - before.Bytes(key.Key)
	keys := min(len(after.Elements), 1) - min(len(before.Elements), 1)
	crowded := int(flag(after.Crowded)) - int(flag(before.Crowded))

	x.keys += int64(keys)
	x.crowded += int64(crowded)
	x.changed = x.changed || keys != 0 || crowded != 0
	if growth != 0 {
		x.growth[key.Keyspace] += growth
	}
}

func flag(set bool) byte {
	if set {
		return 1
	}
	return 0
}

// save writes what the current commit has changed of the state and the sizes.
func (x *Index) save(b *layout.Batch) {
	for keyspace, growth := range x.growth {
		row := append(x.appendRow(nil, sizeRow), keyspace...)
		if size := x.sizes[keyspace] + growth; size != 0 {
			b.PutNumber(string(row), uint64(size))
		} else {
			b.Remove(row)
		}
	}
	if !x.changed {
		return
	}

	state := binary.BigEndian.AppendUint64(nil, uint64(x.keys))
	state = binary.BigEndian.AppendUint64(state, uint64(x.crowded))
	if !x.cursor.End {
		state = appendName(state, x.cursor.Keyspace, x.cursor.Key)
	}
	b.Put(x.appendRow(nil, stateRow), state)
}

// publish shows readers a durable commit.
func (x *Index) publish() {
	for keyspace, growth := range x.growth {
		x.bytes += growth
		x.sizes[keyspace] += growth
		if x.sizes[keyspace] == 0 {
			delete(x.sizes, keyspace)
		}
	}
	clear(x.growth)
	x.changed = false

	x.built = x.cursor
	x.progress.Complete = x.cursor.End
	x.progress.Keys = x.keys
	x.progress.Crowded = x.crowded
	x.progress.Bytes = x.bytes
}

// load reads what save has written. An index without a state has no rows yet.
func (x *Index) load(r pebble.Reader) error {
	const numberBytes = 8
	state, err := layout.Get(r, x.appendRow(nil, stateRow))
	if state == nil {
		return err
	}
	if len(state) < 2*numberBytes {
		return errMalformed
	}
	x.keys = int64(binary.BigEndian.Uint64(state))
	x.crowded = int64(binary.BigEndian.Uint64(state[numberBytes:]))
	keyspace, key, building := strings.Cut(string(state[2*numberBytes:]), "\x00")
	x.cursor = Cursor{Keyspace: keyspace, Key: key, End: !building}

	first := x.appendRow(nil, sizeRow)
	it, err := layout.NewIter(r, first, x.appendRow(nil, sizeRow+1))
	if err != nil {
		return err
	}
	defer it.Close()
	for it.First(); it.Valid(); it.Next() {
		if len(it.Value()) != numberBytes {
			return errMalformed
		}
		x.growth[string(it.Key()[len(first):])] = int64(binary.BigEndian.Uint64(it.Value()))
	}
	x.publish()
	return layout.Explain(it.Error())
}

var errMalformed = fmt.Errorf("decode a row of an index: %w", coord.ErrCorrupt)
