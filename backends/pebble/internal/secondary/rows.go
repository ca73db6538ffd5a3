package secondary

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// The kind of a row follows the id of its index.
const (
	stateRow = 'c'
	entryRow = 'e'
	sizeRow  = 's'
	termsRow = 't'
)

// opaqueTerm begins the term in an opaque key's row. It is below all other terms. A timestamp follows, which is not
// negative, so these rows also precede those with term.Mark.
const opaqueTerm = "\x00"

const tokenBytes = 8

func (x *Index) appendRow(dst []byte, kind byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, layout.Secondary), uint64(x.id))
	return append(dst, kind)
}

func appendName(dst []byte, keyspace, name string) []byte {
	return append(append(append(dst, keyspace...), 0), name...)
}

// appendPrefix appends what all entries and opaque rows of a concrete prefix begin with.
func (x *Index) appendPrefix(dst []byte, keyspace, prefix string) []byte {
	return append(appendName(x.appendRow(dst, entryRow), keyspace, prefix), 0)
}

// Version is what the rows of a key depend on. The zero Version has no rows.
type Version struct {
	term.Entries
	Timestamp int64
	Locked    bool
	// Long is set if the value is too long to be parsed again when it is replaced. Its terms get a row of their own.
	Long bool
}

func (v *Version) opaque() bool { return v.Locked || v.Crowded }

// opaqueRowTerm returns the term in the row of an opaque version. These rows are in the order of time, so that those of
// former locks leave one gap behind, and are not strewn between the present ones.
func (v *Version) opaqueRowTerm() string {
	return string(binary.BigEndian.AppendUint64([]byte(opaqueTerm), uint64(v.Timestamp)))
}

// shares reports whether v has the same entry as another version has for one of its elements.
func (v *Version) shares(other *Version, element string) bool {
	_, found := slices.BinarySearch(v.Elements, element)
	return found && v.Before == other.Before && v.After == other.After
}

// Replace changes the rows of a key from those of one version to those of the next, whose entries get a head.
// It reports whether a term has died. The commit must end with Seal and Publish.
func (s *Set) Replace(b *layout.Batch, x *Index, key *coord.Position, before, after *Version, head []byte) (died bool) {
	prefix, _ := x.PrefixOf(key.Key)
	s.row = x.appendPrefix(s.row[:0], key.Keyspace, prefix)
	shared := len(s.row)
	rowOf := func(terms ...string) []byte {
		s.row = s.row[:shared]
		for _, t := range terms {
			s.row = append(s.row, t...)
		}
		s.row = append(append(s.row, 0), key.Key...)
		return s.row
	}

	for _, element := range before.Elements {
		if !after.shares(before, element) {
			b.Remove(rowOf(before.Before, element, before.After))
			died = true
		}
	}
	if before.Marked && !after.Marked {
		b.Remove(rowOf(term.Mark))
		died = true
	}
	if before.opaque() {
		b.Remove(rowOf(before.opaqueRowTerm()))
	}

	// An entry is written even if its term stays, because its head is the node's vote on the version.
	s.value = append(binary.BigEndian.AppendUint64(s.value[:0], uint64(key.Token)), head...)
	for _, element := range after.Elements {
		b.Put(rowOf(after.Before, element, after.After), s.value)
		if !before.shares(after, element) {
			s.added.add(key.Keyspace, s.row)
		}
	}
	if after.Marked {
		b.Put(rowOf(term.Mark), s.value)
		s.added.add(key.Keyspace, s.row)
	}
	if after.opaque() {
		b.Put(rowOf(after.opaqueRowTerm()), append(s.value[:tokenBytes], flag(after.Locked)))
		s.added.add(key.Keyspace, s.row)
	}

	if after.Long {
		b.Put(x.termsRowOf(key), encodeTerms(&after.Entries))
	} else if before.Long {
		b.Remove(x.termsRowOf(key))
	}
	x.count(key, &before.Entries, &after.Entries)
	return died || before.Long
}

func (x *Index) termsRowOf(key *coord.Position) []byte {
	return appendName(x.appendRow(nil, termsRow), key.Keyspace, key.Key)
}

// These are the bits of the first byte in a row of terms.
const (
	crowdedBit = 1 << iota
	markedBit
)

// encodeTerms returns a byte for Crowded and Marked, and then Before, After and the elements, each after its length.
func encodeTerms(e *term.Entries) []byte {
	row := []byte{flag(e.Crowded)*crowdedBit | flag(e.Marked)*markedBit}
	for _, part := range append([]string{e.Before, e.After}, e.Elements...) {
		row = append(binary.AppendUvarint(row, uint64(len(part))), part...)
	}
	return row
}

// StoredTerms returns the entries of a key whose Version was Long. Any goroutine may call it.
func (x *Index) StoredTerms(r pebble.Reader, key *coord.Position) (term.Entries, error) {
	row, err := layout.Get(r, x.termsRowOf(key))
	if len(row) == 0 {
		return term.Entries{}, cmp.Or(err, errMalformed)
	}
	var parts []string
	for rest := row[1:]; len(rest) > 0 || len(parts) < 2; {
		length, n := binary.Uvarint(rest)
		if n <= 0 || length > uint64(len(rest)-n) {
			return term.Entries{}, errMalformed
		}
		rest = rest[n:]
		parts = append(parts, string(rest[:length]))
		rest = rest[length:]
	}
	return term.Entries{
		Before: parts[0], After: parts[1], Elements: parts[2:],
		Crowded: row[0]&crowdedBit != 0, Marked: row[0]&markedBit != 0,
	}, nil
}
