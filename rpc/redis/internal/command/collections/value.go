package collections

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

type member = collection.Member

// value is a collection that stays decoded while a command, MULTI block or script executes. A missing key has no
// members. The bytes of names and values are shared, and must not be changed.
type value struct {
	keys      *command.Draft
	valueType coord.ValueType
	members   []member
	bytes     int  // bytes is about the size of the encoded members.
	dirty     bool // dirty is set if any command has changed the members since they were decoded.

	// The following fields describe only the command that is executing now.
	expires int64
	found   int  // found is how many members the key had before the command.
	changed bool // changed is set if the current command has changed the members, which must then be stored.

	searches int
	// scores maps each member's name to its Score, and is built after many lookups. A lookup then finds the member by
	// binary search for the Score, so a removal need not update the map.
	// Members of a hash or set get serial numbers as Score.
	scores map[string]float64
}

// open decodes the collection in found, which is the key's current state, or returns an error reply.
func open(keys *command.Draft, t coord.ValueType, key string, found *coord.State) (v *value, failure resp.Reply) {
	v, decoded := keys.Decoded[key].(*value)
	if !decoded || !found.Exists {
		v = &value{keys: keys, valueType: t, bytes: len(found.Value)}
	}
	if !decoded && found.Exists {
		keys.Charge(v.bytes)
		var err error
		if v.members, err = collection.Decode(t, found.Value); err != nil {
			return v, resp.Refusal(resp.Unsupported, "the stored value cannot be read: "+err.Error())
		}
		keys.Allocate(len(v.members) * memberBytes)
		keys.Decoded[key] = v
	}
	v.expires = found.Expires
	v.found = len(v.members)
	v.changed = false
	return v, failure
}

// store records the current command's change in the working copy of the keys (command.Draft). sent is
// an upper bound for the bytes that the command has added.
func (v *value) store(key string, sent int) {
	switch {
	case !v.changed:
	case len(v.members) == 0:
		v.keys.Apply(key, coord.Mutation{Kind: coord.MutationDelete})
	default:
		v.bytes = min(v.bytes+sent, coord.MaxValueBytes)
		if !v.dirty {
			// The cost of encoding the collection at the end is charged to the work budget in advance.
			v.keys.Charge(v.bytes)
		}
		v.dirty = true
		v.keys.Allocate(max(len(v.members)-v.found, 0) * memberBytes)
		v.keys.Decoded[key] = v
		v.keys.Apply(key, coord.Mutation{Kind: coord.MutationSet, Type: v.valueType, Expires: v.expires})
	}
}

// Encode implements command.Collection.
func (v *value) Encode() []byte { return collection.Encode(v.valueType, v.ordered()) }

// hashing is the cost of putting a member into a map, as a multiple of the cost of passing over a member.
const hashing = 32

// visit charges the request's work budget for moving or passing over n members.
func (v *value) visit(n int) { v.keys.Charge(2 * n) }

// compare charges the request's work budget for comparing a name with n members.
func (v *value) compare(name []byte, n int) { v.visit(n * (2 + len(name)/32)) }

// ordered returns the members in the order in which they are stored and listed. A changed set of integers is sorted
// here; all other collections are always in order.
func (v *value) ordered() []member {
	if v.dirty && v.valueType == coord.TypeSet && !slices.ContainsFunc(v.members, func(m member) bool {
		return !isInteger(m.Name)
	}) {
		slices.SortFunc(v.members, compareIntegers)
		v.scores = nil
		v.searches = 0
	}
	return v.members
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
	v.searches++
	if v.searches <= linearSearches || v.valueType == coord.TypeList {
		v.compare(name, len(v.members))
		return slices.IndexFunc(v.members, func(m member) bool { return bytes.Equal(m.Name, name) })
	}
	if v.scores == nil {
		v.visit(hashing * len(v.members))
		v.keys.Allocate(v.bytes + len(v.members)*memberBytes)
		v.scores = make(map[string]float64, len(v.members))
		for i := range v.members {
			m := &v.members[i]
			if v.valueType != coord.TypeSortedSet {
				m.Score = float64(i)
			}
			v.scores[string(m.Name)] = m.Score
		}
	}
	if score, known := v.scores[string(name)]; known {
		if i, found := slices.BinarySearchFunc(v.members, member{Name: name, Score: score}, collection.Compare); found {
			return i
		}
	}
	return -1
}

// add appends a member to a hash or a set.
func (v *value) add(m member) {
	if n := len(v.members); v.scores != nil {
		if n > 0 {
			m.Score = v.members[n-1].Score + 1
		}
		v.scores[string(m.Name)] = m.Score
	}
	v.replace(append(v.members, m))
}

// addNew appends a member to a hash or a set, unless the name is taken.
func (v *value) addNew(m member) {
	if v.find(m.Name) == nil {
		v.add(m)
	}
}

// put adds m to a hash, or replaces the value of the field.
func (v *value) put(m member) {
	if old := v.find(m.Name); old != nil {
		old.Value = m.Value
		v.changed = true
	} else {
		v.add(m)
	}
}

// merge adds members with new names to a sorted set. Each old member moves at most once.
func (v *value) merge(added []member) {
	slices.SortFunc(added, collection.Compare)
	end := len(v.members)
	v.replace(append(v.members, added...))
	for k, m := range slices.Backward(added) {
		at, _ := slices.BinarySearchFunc(v.members[:end], m, collection.Compare)
		v.visit(hashing + copy(v.members[at+k+1:], v.members[at:end]))
		v.members[at+k] = m
		end = at
		if v.scores != nil {
			v.scores[string(m.Name)] = m.Score
		}
	}
}

func (v *value) replace(members []member) {
	v.members = members
	v.changed = true
}

// cut removes the members in [from, to) by moving the shorter side.
func (v *value) cut(from, to int) {
	switch all := v.members; {
	case from == to:
	case from < len(all)-to:
		v.visit(copy(all[to-from:], all[:from]))
		v.replace(all[to-from:])
	default:
		v.visit(len(all) - to)
		v.replace(append(all[:from], all[to:]...))
	}
}

// remove removes the members at the given positions, which may repeat, and returns the number removed.
// The slice positions is sorted in place.
func (v *value) remove(positions ...int) int {
	if len(positions) == 0 {
		return 0
	}
	slices.Sort(positions)
	positions = slices.Compact(positions)
	kept := positions[0]
	for k, i := range positions[1:] {
		kept += copy(v.members[kept:], v.members[positions[k]+1:i])
	}
	v.visit(kept - positions[0])
	v.cut(kept, kept+len(positions))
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
	n := int(min(count, int64(len(v.members))))
	popped := v.slice(from, 0, n)
	if from == front {
		v.cut(0, n)
	} else {
		v.cut(len(v.members)-n, len(v.members))
	}
	return popped
}

// slice returns a copy of the members whose distance from an end is in [from, to), the nearest first.
func (v *value) slice(start end, from, to int) []member {
	members := make([]member, to-from)
	for i := range members {
		members[i] = v.members[v.countFrom(start, from+i)]
	}
	return members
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
