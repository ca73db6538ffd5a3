package lua

import (
	"iter"
	"maps"
	"math"
	"slices"
)

// Table is a Lua table. Access goes through the methods of Machine, which charge the script's budget.
type Table struct {
	// list holds the values of the keys 1, 2, 3 and so on. The key len(list)+1 is never in entries.
	list []Value
	// entries holds the keys that are not in list. A removed key stays with a nil value, so iteration can go on.
	entries []entry
	index   map[Value]int // index maps keys to positions in entries, and is nil while there are few.
	meta    *Table
	frozen  bool
}

type entry struct{ key, value Value }

// fewEntries is the number of a table's keys up to which a linear search is faster than a map.
const fewEntries = 8

// Frozen returns a table that no script can change, so that all runs can share the table. The values must be immutable.
func Frozen(fields map[string]Value) *Table {
	t := &Table{frozen: true, index: map[Value]int{}}
	for i, name := range slices.Sorted(maps.Keys(fields)) {
		t.entries = append(t.entries, entry{name, fields[name]})
		t.index[name] = i
	}
	return t
}

// NewTable returns a table with a copy of a list.
func (m *Machine) NewTable(list ...Value) *Table {
	m.Allocate(objectBytes + len(list)*valueBytes)
	m.Spend(4)
	return &Table{list: slices.Clone(list)}
}

// position returns the index that a key would have in Table.list, or -1 if the key is no positive integer.
func position(key Value) int {
	if f, ok := key.(float64); ok && f >= 1 && f <= math.MaxInt32 && f == float64(int(f)) {
		return int(f) - 1
	}
	return -1
}

// find returns the position of a key among the entries, or -1.
func (m *Machine) find(t *Table, key Value) int {
	name, isString := key.(string)
	if t.index != nil {
		m.Spend(6 + len(name)/BytesPerStep)
		if i, found := t.index[key]; found {
			return i
		}
		return -1
	}
	m.Spend(1 + len(t.entries)*(len(name)+BytesPerStep/4)/BytesPerStep)
	for i := range t.entries {
		if other, ok := t.entries[i].key.(string); ok == isString && other == name && (ok || t.entries[i].key == key) {
			return i
		}
	}
	return -1
}

// Get returns the value of a key, and ignores the metatable.
func (m *Machine) Get(t *Table, key Value) Value {
	if i := position(key); i >= 0 && i <= len(t.list) {
		return m.At(t, i+1)
	}
	if i := m.find(t, key); i >= 0 {
		return t.entries[i].value
	}
	return nil
}

// At is Get for an integer.
func (m *Machine) At(t *Table, n int) Value {
	m.Spend(1)
	switch {
	case n >= 1 && n <= len(t.list):
		return t.list[n-1]
	case n != len(t.list)+1 && len(t.entries) > 0:
		if i := m.find(t, float64(n)); i >= 0 {
			return t.entries[i].value
		}
	}
	return nil
}

// SetAt is Set for an integer.
func (m *Machine) SetAt(t *Table, n int, v Value) {
	m.Spend(1)
	if n >= 1 && n <= len(t.list) {
		t.list[n-1] = v
		return
	}
	m.Set(t, float64(n), v)
}

// Set changes the value of a key, and ignores the metatable.
func (m *Machine) Set(t *Table, key, v Value) {
	m.checkWritable(t)
	switch i := position(key); {
	case i >= 0 && i < len(t.list):
		t.list[i] = v
		return
	case i == len(t.list):
		m.extend(t, v)
		return
	case key == nil:
		m.failHere("table index is nil")
	}
	if f, ok := key.(float64); ok && math.IsNaN(f) {
		m.failHere("table index is NaN")
	}
	if i := m.find(t, key); i >= 0 {
		t.entries[i].value = v
		return
	}
	if v == nil {
		return
	}
	size := 2 * valueBytes
	if len(t.entries) >= fewEntries {
		size = entryBytes
	}
	t.entries = append(grow(&m.meter, t.entries, 1, size), entry{key, v})
	if len(t.entries) <= fewEntries {
		return
	}
	if t.index == nil {
		t.index = make(map[Value]int, 2*fewEntries)
	}
	for i := len(t.index); i < len(t.entries); i++ {
		name, _ := t.entries[i].key.(string)
		m.Spend(16 + len(name)/BytesPerStep)
		t.index[t.entries[i].key] = i
	}
}

// extend appends v to t.list, and then moves the entries with the following integer keys to the list.
func (m *Machine) extend(t *Table, v Value) {
	for v != nil {
		t.list = append(grow(&m.meter, t.list, 1, valueBytes), v)
		v = nil
		if len(t.entries) > 0 {
			if i := m.find(t, float64(len(t.list)+1)); i >= 0 {
				v = t.entries[i].value
				t.entries[i].value = nil
			}
		}
	}
}

// Len returns the table's length as the operator # does: an index whose value is not nil and is followed by nil, or 0.
func (m *Machine) Len(t *Table) int {
	low, high := 0, len(t.list)
	if high == 0 || t.list[high-1] != nil {
		return high
	}
	for high-low > 1 {
		m.Spend(1)
		if middle := (low + high) / 2; t.list[middle-1] == nil {
			high = middle
		} else {
			low = middle
		}
	}
	return low
}

// Next returns the key after the given key, with the value. A nil key starts the iteration, and a nil result ends it.
func (m *Machine) Next(t *Table, key Value) (next, v Value) {
	at := position(key) + 1
	if key != nil && (at == 0 || at > len(t.list)) {
		i := m.find(t, key)
		if i < 0 {
			m.failHere("invalid key to 'next'")
		}
		at = len(t.list) + i + 1
	}
	next, v, _ = m.from(t, at)
	return next, v
}

// from returns the first key at or after position at, in the order of Next, and the following position.
func (m *Machine) from(t *Table, at int) (key, v Value, next int) {
	for ; at < len(t.list); at++ {
		m.Spend(1)
		if t.list[at] != nil {
			return float64(at + 1), t.list[at], at + 1
		}
	}
	for ; at < len(t.list)+len(t.entries); at++ {
		m.Spend(1)
		if e := t.entries[at-len(t.list)]; e.value != nil {
			return e.key, e.value, at + 1
		}
	}
	return nil, nil, at
}

// Pairs iterates over the keys and values of a table in the order of Next.
func (m *Machine) Pairs(t *Table) iter.Seq2[Value, Value] {
	return func(yield func(key, v Value) bool) {
		for key, v, at := m.from(t, 0); key != nil && yield(key, v); {
			key, v, at = m.from(t, at)
		}
	}
}

// Metatable returns the metatable of a value, or nil.
func (m *Machine) Metatable(v Value) *Table {
	switch v := v.(type) {
	case *Table:
		return v.meta
	case string:
		return m.env.StringMetatable
	}
	return nil
}

// SetMetatable replaces the metatable of a table. A nil meta removes the metatable.
func (m *Machine) SetMetatable(t, meta *Table) {
	m.checkWritable(t)
	t.meta = meta
}

// Metafield returns a field of the metatable of a value, or nil.
func (m *Machine) Metafield(v, name Value) Value {
	if meta := m.Metatable(v); meta != nil {
		return m.Get(meta, name)
	}
	return nil
}

const readOnly = "Attempt to modify a readonly table"

func (m *Machine) checkWritable(t *Table) {
	if t.frozen {
		m.failHere(readOnly)
	}
}

// fill stores items under the keys from 1 of a new table. Nils stay in the list, so that #{1, nil, 3} is 3.
func (m *Machine) fill(t *Table, items []Value) {
	if len(items) <= len(t.list) {
		copy(t.list, items)
		return
	}
	for n := len(t.list) + 2; n <= len(items) && len(t.entries) > 0; n++ {
		m.SetAt(t, n, nil)
	}
	var following Value
	if i := m.find(t, float64(len(items)+1)); i >= 0 {
		following = t.entries[i].value
		t.entries[i].value = nil
	}
	m.Allocate(len(items) * valueBytes)
	t.list = slices.Clone(items)
	m.extend(t, following)
}
