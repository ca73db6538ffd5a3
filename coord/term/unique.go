package term

import (
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// HasUniqueIndex reports whether a unique one of some indexes applies to a tenant's key.
func HasUniqueIndex(indexes []coord.Index, tenant, key string) bool {
	for i := range indexes {
		if indexes[i].Unique && Covers(&indexes[i], tenant, key) {
			return true
		}
	}
	return false
}

// UniqueIndexesOf returns the unique ones of some indexes that apply to a tenant's key.
func UniqueIndexesOf(all []coord.Index, tenant, key string) (covering []*coord.Index) {
	for i := range all {
		if all[i].Unique && Covers(&all[i], tenant, key) {
			covering = append(covering, &all[i])
		}
	}
	return covering
}

// Value is what a key has in a unique index. The zero Value is none, which any number of keys may have.
type Value struct {
	Terms string // Terms are joined.
	// Problem is why the index cannot compare the key with others. It is always empty in coord.TermFormat1.
	Problem string
}

// ValuesIn returns the value of a key in each of some unique indexes.
func ValuesIn(indexes []*coord.Index, state *coord.State) []Value {
	values := make([]Value, len(indexes))
	if !state.Exists || state.Type != coord.TypeString {
		return values
	}

	var d Document
	isObject := d.readFor(indexes, state.Value)
	var unreadable string
	if !isObject {
		unreadable = d.problemOfValue()
	}
	for i, x := range indexes {
		if x.Format >= coord.TermFormat2 {
			values[i].Problem = unreadable
			if isObject {
				values[i].Problem = d.problemOfFields(x.Fields)
			}
		}
		if !isObject || !d.adopt(x.Format, state.Value) {
			continue
		}
		// A text with invalid Unicode has a problem and a term, by which the check finds it as a duplicate too.
		if terms := d.Join(x.Fields); IsValue(terms) {
			values[i].Terms = terms
		}
	}
	return values
}

// CheckUnique is CheckIndex for a unique index.
func CheckUnique(x *coord.Index) error {
	if at := slices.IndexFunc(x.Fields, IsArray); at >= 0 {
		return invalid("fields: %.64q has several values for one key, want fields without [] in a unique index",
			x.Fields[at])
	}
	return CheckIndex(x)
}

// IsValue reports whether a result of Document.Join must be unique. It need not if one of its terms is null, or that of
// an object, an array or an outsized number.
func IsValue(joined string) bool {
	for _, term := range split(joined) {
		if term[0] == typeNull || term[0] == typeOther {
			return false
		}
	}
	return true
}

// split is the inverse of joining terms.
func split(joined string) (terms []string) {
	for joined != "" {
		n := min(firstTermBytes(joined), len(joined))
		terms = append(terms, joined[:n])
		joined = joined[n:]
	}
	return terms
}

// firstTermBytes returns the length of the term with which some bytes begin. The result is positive for any bytes.
func firstTermBytes(joined string) int {
	const beforeDigits = 4
	switch kind := joined[0]; {
	case kind == typeBoolean, kind == typeNumber && (len(joined) <= beforeDigits || joined[1] == zero):
		return 2
	case kind == typeNumber:
		end := byte(0)
		if joined[1] == negative {
			end = ^end
		}
		return beforeDigits + strings.IndexByte(joined[beforeDigits:], end) + 1
	case kind == typeText:
		return textTermBytes(joined)
	}
	return 1
}

func textTermBytes(joined string) int {
	for i := 1; i+1 < len(joined); i++ {
		switch {
		case joined[i] != 0:
		case joined[i+1] == endOfText:
			return i + 2
		case joined[i+1] == hashFollows:
			return i + 2 + sha256.Size
		}
	}
	return len(joined)
}
