package pebble

import (
	"slices"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/secondary"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// mayBeDocument reports whether the version has a value that can be a JSON object.
func (v *storedVersion) mayBeDocument() bool { return v.size > 0 && v.head.Type == coord.TypeString }

// parsedValue has the entries of a value in some indexes. The zero value has none.
type parsedValue struct {
	indexes []*secondary.Index
	entries []term.Entries
}

func parse(d *term.Document, indexes []*secondary.Index, key string, value []byte) parsedValue {
	definitions := make([]*coord.Index, 0, coord.MaxIndexesPerKey)
	for _, x := range indexes {
		definitions = append(definitions, &x.Index)
	}
	return parsedValue{indexes, d.EntriesIn(definitions, key, value)}
}

// serves reports whether the value was parsed for all of some indexes.
func (p *parsedValue) serves(indexes []*secondary.Index) bool {
	return !slices.ContainsFunc(indexes, func(x *secondary.Index) bool { return !slices.Contains(p.indexes, x) })
}

// versionIn returns what an index keeps of the version with this value.
func (p *parsedValue) versionIn(x *secondary.Index, v *storedVersion) secondary.Version {
	version := secondary.Version{Timestamp: v.head.Timestamp, Locked: v.head.Lock != nil}
	if at := slices.Index(p.indexes, x); at >= 0 {
		version.Entries = p.entries[at]
		version.Long = v.size > inlineBytes
	}
	return version
}

// parseStored reads a key's record, and parses its value. It leaves the cache to the keys that clients use.
// Outside of the critical section, the result is right only if the key turns out not to have changed meanwhile.
func (s *secondaryIndexes) parseStored(
	indexes []*secondary.Index, key *coord.Position, buffer *[]byte,
) (rec record, parsed parsedValue, err error) {
	*buffer = layout.AppendKey((*buffer)[:0], layout.Record, key)
	rec, err = s.records.get(s.records.db, *buffer)
	if err == nil && rec.mayBeDocument() && !rec.loaded {
		rec.value, err = readLongValue(s.records.db, *buffer, rec.size)
	}
	if err != nil {
		return record{}, parsed, readError(key.Token, key.Keyspace, err)
	}
	if rec.mayBeDocument() {
		parsed = parse(new(term.Document), indexes, key.Key, rec.value)
	}
	rec.value = nil
	return rec, parsed, nil
}

const (
	// parseAheadBytes is the size above which a write's value is parsed before the committer gets it, for which all
	// tenants wait.
	parseAheadBytes = 32 << 10
	// parsers is how many such values are parsed at once.
	parsers = 2
)

// parsesAhead reports whether a call must pass a parser on its way to the committer.
func (s *secondaryIndexes) parsesAhead(call *coord.Call) bool {
	return len(call.Version.Value) > parseAheadBytes && s.mostEntries(positionOf(call, 0)) > 0
}

// parsedCall is the coord.Caller of a write that has passed a parser.
type parsedCall struct {
	parsedValue
	caller coord.Caller
}

// Done implements coord.Caller.
func (p *parsedCall) Done(call *coord.Call) {
	call.Caller = p.caller
	p.caller.Done(call)
}

// parsedOf returns what a parser has made of a call's value, or nil.
func parsedOf(call *coord.Call) *parsedValue {
	if p, ok := call.Caller.(*parsedCall); ok {
		return &p.parsedValue
	}
	return nil
}

// runParser moves calls from one queue to the next, until the first is closed.
func (s *secondaryIndexes) runParser(from, to *queue) {
	for {
		calls := from.take(nil, 1, from.maxBytes)
		if len(calls) == 0 {
			return
		}
		call := calls[0]
		indexes := s.selectIndexes(new(positionOf(call, 0)), (*secondary.Index).Covers)
		call.Caller = &parsedCall{parse(new(term.Document), indexes, call.Key, call.Version.Value), call.Caller}
		to.submit(call)
	}
}
