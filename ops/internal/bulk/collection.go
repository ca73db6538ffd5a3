package bulk

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
)

// expiringFields is the import report's label for hashes that are skipped because PairDB has no per-field expiry.
const expiringFields = "hash with expiring fields"

// kindName returns the name of a value type in the report of an import.
func kindName(t coord.ValueType) string {
	if t == coord.TypeSortedSet {
		return "sorted set"
	}
	return t.String()
}

// tooLarge returns the import report's label for a collection that is skipped because no setting permits the size.
func tooLarge(t coord.ValueType) string { return kindName(t) + " that is too large" }

// collectionNamed is the inverse of kindName, for collections.
func collectionNamed(name string) (coord.ValueType, bool) {
	for t := coord.TypeHash; t.Known(); t++ {
		if kindName(t) == name {
			return t, true
		}
	}
	return coord.TypeString, false
}

// builder assembles a collection from a flat sequence of member names, each followed by a value in a hash and
// by a score in a sorted set. The members are dropped once the collection is too large or damaged.
type builder struct {
	kind    coord.ValueType
	members []collection.Member
	open    bool // open is set while the last member has a name, but no value or score yet.
	bytes   int
	err     error // err wraps errTooLong if the collection is too large.
}

func (b *builder) fail(err error) {
	if b.err == nil && err != nil {
		b.err = err
		b.members = nil
	}
}

// add appends a name, value or score. The builder retains the slice.
func (b *builder) add(element []byte) {
	switch {
	case b.err != nil:
	case b.open && b.kind == coord.TypeSortedSet:
		score, err := strconv.ParseFloat(string(element), 64)
		b.members[len(b.members)-1].Score = score
		b.open = false
		if err != nil {
			b.fail(fmt.Errorf("the score %.32q is not a number", element))
		}
		return
	case b.open:
		b.members[len(b.members)-1].Value = element
		b.open = false
	default:
		b.members = append(b.members, collection.Member{Name: element})
		b.open = b.kind == coord.TypeHash || b.kind == coord.TypeSortedSet
	}
	b.bytes += len(element)
	if b.bytes > coord.MaxValueBytes || len(b.members) > collection.MaxMembers {
		b.fail(errTooLong)
	}
}

// pass hands the assembled collection to the import (Sink) as the value of e, or reports it as skipped or damaged.
func (b *builder) pass(e Entry, to Sink) error {
	switch {
	case b.open:
		b.fail(errors.New("the last member is incomplete"))
	case collection.Size(b.kind, b.members) > coord.MaxValueBytes:
		b.fail(errTooLong)
	case b.err == nil && len(b.members) == 0:
		return nil // Redis has no empty collections.
	}
	e.Type = b.kind
	if b.err == nil {
		e.Value, b.err = collection.Build(b.kind, b.members)
	}
	switch {
	case errors.Is(b.err, errTooLong):
		to.Skipped(tooLarge(b.kind), e.Key, 1)
	case b.err != nil:
		to.Damaged(fmt.Sprintf("key %q", e.Key), b.err)
	default:
		return to.Add(e)
	}
	return nil
}
