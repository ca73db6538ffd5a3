package reporting

import (
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ring"
)

const (
	// These are the sizes of a Change and of Entries, with the spare room of their slices.
	changeBytes, entriesBytes = 256, 176
	// maxTermBytes limits the terms that are kept of one version. A few long arrays would fill the log.
	maxTermBytes = 2 << 10
)

// Change is what a node has done to a key.
type Change struct {
	keyspace, key string
	token         ring.Token
	before, after version
	passed, skips bool
	indexes       []Entries // indexes has an element for each index that has followed the change.
	place
}

// version has the fields of a coord.LoggedVersion that depend on no request.
type version struct {
	sum, value, lock   uint64
	timestamp, expires int64
	valued, stripped   bool
	placeholder        bool
}

func versionOf(key string, h *coord.Head) version {
	v := coord.LogVersion(key, h)
	return version{v.Sum, v.Value, v.Lock, v.Timestamp, v.Expires, v.Valued, v.Stripped, coord.IsPlaceholder(key, h)}
}

// Replaced returns the change from one version of a key to another. The log keeps the strings of the key.
func Replaced(key *coord.Position, before, after *coord.Head, indexes []Entries) Change {
	return Change{
		keyspace: key.Keyspace, key: key.Key, token: key.Token, indexes: indexes,
		before: versionOf(key.Key, before), after: versionOf(key.Key, after), skips: after.SkipsChange(before),
	}
}

// Passed returns the change that a node acknowledges without storing it, because it has a higher version.
func Passed(key *coord.Position, higher, passed *coord.Head, indexes []Entries) Change {
	c := Replaced(key, higher, passed, indexes)
	c.passed = true
	return c
}

func (c *Change) bytes() int {
	bytes := changeBytes + len(c.key)
	for i := range c.indexes {
		bytes += entriesBytes + termBytes(&c.indexes[i].before) + termBytes(&c.indexes[i].after)
	}
	return bytes
}

// Entries are those of a key in one index, before and after a change.
type Entries struct {
	index         coord.IndexID
	before, after term.Entries
}

// NewEntries returns what the log keeps of a key's entries. Many of them count as crowded: they may lie anywhere.
func NewEntries(index coord.IndexID, before, after term.Entries) Entries {
	short := func(e term.Entries) term.Entries {
		if termBytes(&e) > maxTermBytes {
			return term.Entries{Crowded: true}
		}
		return e
	}
	return Entries{index, short(before), short(after)}
}

func termBytes(e *term.Entries) int {
	const stringBytes = 16
	bytes := len(e.Before) + len(e.After)
	for _, element := range e.Elements {
		bytes += stringBytes + len(element)
	}
	return bytes
}

// describe returns the change as a report has it, without its age.
func (c *Change) describe(req *coord.ReportRequest) coord.LoggedChange {
	logged := coord.LoggedChange{
		Key: c.key, Part: req.Division.PartOf(c.token), Passed: c.passed, Skips: c.skips,
		Before: c.before.describe(req.Narrow), After: c.after.describe(req.Narrow),
	}
	rows := &req.Ranges[0]
	if rows.Index == 0 || !strings.HasPrefix(c.key, rows.Prefix) {
		return logged
	}

	// If the index was being built, the entries may lie anywhere.
	entries := Entries{before: term.Entries{Crowded: true}, after: term.Entries{Crowded: true}}
	if at := slices.IndexFunc(c.indexes, func(e Entries) bool { return e.index == rows.Index }); at >= 0 {
		entries = c.indexes[at]
	}
	findEntry(&logged.Before, &entries.before, c.key, req)
	findEntry(&logged.After, &entries.after, c.key, req)
	return logged
}

func (v *version) describe(narrow bool) coord.LoggedVersion {
	return coord.LoggedVersion{
		Sum: v.sumIn(narrow), Timestamp: v.timestamp, Value: v.value, Lock: v.lock, Expires: v.expires,
		Valued: v.valued, Stripped: v.stripped,
	}
}

// sumIn returns what the version adds to a digest. A narrow one has no placeholders, because no listing could show a
// coordinator that they differ.
func (v *version) sumIn(narrow bool) uint64 {
	if narrow && v.placeholder {
		return 0
	}
	return v.sum
}

// findEntry gives a version the first of its entries in a request's range.
func findEntry(v *coord.LoggedVersion, e *term.Entries, key string, req *coord.ReportRequest) {
	v.Indexed = v.Valued && e.Crowded
	rows := &req.Ranges[0]
	for _, element := range e.Elements {
		terms := e.Before + element + e.After
		for _, fixed := range rows.Fixed {
			free, ok := strings.CutPrefix(terms, fixed)
			if !ok {
				continue
			}
			name := coord.EntryName(free, key)
			if rows.Bounds(name) && (!v.Indexed || (name < v.Entry) != req.Reverse) {
				v.Indexed = true
				v.Entry = name
			}
		}
	}
}
