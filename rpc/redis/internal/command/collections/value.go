package collections

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
)

type member = collection.Member

// value is a decoded collection during one run of a command. A missing key has no members.
// The bytes of names and values are shared, and must not be changed.
type value struct {
	valueType coord.ValueType
	members   []member
	expires   int64
	found     int  // found is how many members the key had before the command.
	changed   bool // changed is set if the members must be stored.

	searches  int
	positions map[string]int // positions indexes members by name, once find has been called often.
}

// open decodes a key's state as a collection of type t, or returns an error reply.
func open(t coord.ValueType, found *coord.State) (v *value, failure string) {
	v = &value{valueType: t}
	if !found.Exists {
		return v, ""
	}
	members, err := collection.Decode(t, found.Value)
	if err != nil {
		return v, "ERR the stored value cannot be read: " + err.Error()
	}
	v.members, v.expires, v.found = members, found.Expires, len(members)
	return v, ""
}

// mutation returns the change to store, or an error reply. A collection that already exceeds
// maxMembers, because the limit was lowered, may change but not grow.
func (v *value) mutation(maxMembers int) (change coord.Mutation, failure string) {
	switch n := len(v.members); {
	case !v.changed:
		return change, ""
	case n == 0:
		return coord.Mutation{Kind: coord.MutationDelete}, ""
	case n > max(maxMembers, v.found):
		return change, fmt.Sprintf("ERR the %s would have %d members, want at most %d (redis.max_members)", v.valueType, n, maxMembers)
	}
	v.sort()
	return coord.Mutation{Kind: coord.MutationSet, Value: collection.Encode(v.valueType, v.members), Type: v.valueType, Expires: v.expires}, ""
}

// sort restores the order that the type requires, after members were added or scores have changed.
func (v *value) sort() {
	v.positions = nil
	switch v.valueType {
	case coord.TypeSortedSet:
		reorder(v.members, collection.Compare)
	case coord.TypeSet:
		if !slices.ContainsFunc(v.members, func(m member) bool { return !isInteger(m.Name) }) {
			reorder(v.members, compareIntegers)
		}
	}
}

// reorder sorts members. The time is linear in the usual case that at most one member is out of place.
func reorder(members []member, compare func(a, b member) int) {
	if !slices.IsSortedFunc(members, compare) {
		slices.SortStableFunc(members, compare)
	}
}

// linearSearches is about how many searches cost as much as building a map.
const linearSearches = 16

// find returns the member of a name, or nil. The pointer is valid until members are added or removed.
func (v *value) find(name []byte) *member {
	if i := v.position(name); i >= 0 {
		return &v.members[i]
	}
	return nil
}

// position returns the index of the member of a name, or -1.
func (v *value) position(name []byte) int {
	if v.searches++; v.searches <= linearSearches {
		for i := range v.members {
			if bytes.Equal(v.members[i].Name, name) {
				return i
			}
		}
		return -1
	}
	if v.positions == nil {
		v.positions = make(map[string]int, len(v.members))
		for i := range v.members {
			v.positions[string(v.members[i].Name)] = i
		}
	}
	if i, ok := v.positions[string(name)]; ok {
		return i
	}
	return -1
}

func (v *value) add(m member) {
	if v.positions != nil {
		v.positions[string(m.Name)] = len(v.members)
	}
	v.members, v.changed = append(v.members, m), true
}

// put adds m, or replaces the member of the same name. The result says whether the name is new.
func (v *value) put(m member) bool {
	if old := v.find(m.Name); old != nil {
		*old, v.changed = m, true
		return false
	}
	v.add(m)
	return true
}

func (v *value) replace(members []member) { v.members, v.positions, v.changed = members, nil, true }

// remove removes the members at the given positions, which may repeat, and returns the number removed.
// The slice positions is sorted in place.
func (v *value) remove(positions ...int) int {
	if len(positions) == 0 {
		return 0
	}
	slices.Sort(positions)
	positions = slices.Compact(positions)
	kept, from := v.members[:0], 0
	for _, i := range positions {
		kept, from = append(kept, v.members[from:i]...), i+1
	}
	v.replace(append(kept, v.members[from:]...))
	return len(positions)
}

// end is an end of a list or a sorted set.
type end bool

const (
	front end = true // front is the left end of a list, or the lowest score.
	back  end = false
)

// countFrom converts between a member's index and the member's distance from an end.
func (v *value) countFrom(from end, i int) int {
	if from == front {
		return i
	}
	return len(v.members) - 1 - i
}

// pop removes up to count members from one end, and returns the members in the order of removal.
func (v *value) pop(count int64, from end) []member {
	n, all := int(min(count, int64(len(v.members)))), v.members
	switch {
	case n == 0:
		return nil
	case from == front:
		v.replace(all[n:])
		return all[:n]
	}
	rest := len(all) - n
	v.replace(all[:rest:rest])
	slices.Reverse(all[rest:])
	return all[rest:]
}

// isInteger reports whether Redis would keep a member in a set of integers, which is sorted.
func isInteger(name []byte) bool {
	_, valid := entry.ParseNumber(name)
	return valid
}

// compareIntegers numerically orders members for which isInteger holds, without parsing the names.
func compareIntegers(a, b member) int {
	order := cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), bytes.Compare(a.Name, b.Name))
	switch negative := a.Name[0] == '-'; {
	case negative != (b.Name[0] == '-'):
		return cmp.Compare(a.Name[0], b.Name[0]) // The minus sign sorts before the digits.
	case negative:
		return -order
	}
	return order
}
