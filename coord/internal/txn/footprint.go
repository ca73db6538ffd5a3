package txn

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// maxFootprintRanges bounds the work of a comparison with a footprint, which ignores further ranges. Transactions that
// the queue fails to order compete on the storage nodes, like those of different coordinators.
const maxFootprintRanges = 4 * coord.MaxRanges

// footprint is the set of keys and ranges that some members declare. The zero footprint is empty.
type footprint struct {
	keys   keySet
	ranges map[coord.Interval]bool // ranges tells whether each range is written.
}

// include adds what a member declares. A key or range that is already written stays so, even if the member only reads.
func (f *footprint) include(tx *member) {
	for _, name := range tx.Reads {
		if written := f.keys[name]; !written {
			f.keys.put(name, false)
		}
	}
	for _, name := range tx.Writes {
		f.keys.put(name, true)
	}
	if tx.receipt != "" {
		f.keys.put(tx.receipt, true)
	}

	if f.ranges == nil && len(tx.Ranges) > 0 {
		f.ranges = map[coord.Interval]bool{}
	}
	for _, access := range tx.Ranges {
		interval := access.Interval()
		if len(f.ranges) < maxFootprintRanges && !f.ranges[interval] {
			f.ranges[interval] = access.Deletes
		}
	}
}

// conflicts reports whether a member and the footprint share a name that one of them writes.
func (f *footprint) conflicts(tx *member) bool {
	for interval, written := range f.ranges {
		if slices.ContainsFunc(tx.Writes, interval.Contains) {
			return true
		}
		if written && slices.ContainsFunc(tx.Reads, interval.Contains) {
			return true
		}
	}
	return f.keys.conflicts(tx) || slices.ContainsFunc(tx.Ranges, f.blocksRange)
}

// blocksRange reports whether a range and the footprint share a name that one of them writes.
func (f *footprint) blocksRange(a *coord.RangeAccess) bool {
	if len(f.keys) > 2*maxBatchKeys {
		return true // Only a long queue has so many keys, and waiting behind it is cheaper than comparing them.
	}

	wanted := a.Interval()
	for interval, written := range f.ranges {
		if (written || a.Deletes) && interval.Overlaps(wanted) {
			return true
		}
	}
	for name, written := range f.keys {
		if (written || a.Deletes) && wanted.Contains(name) {
			return true
		}
	}
	return false
}

// conflicts reports whether a member declares a key of the set, and the member or the set writes that key.
func (s keySet) conflicts(tx *member) bool {
	return slices.ContainsFunc(tx.Writes, func(name string) bool { return s.blocks(name, true) }) ||
		slices.ContainsFunc(tx.Reads, func(name string) bool { return s[name] }) || s[tx.receipt]
}

// blocks reports whether the set conflicts with a read or a write of a key.
func (s keySet) blocks(name string, write bool) bool {
	written, used := s[name]
	return written || (used && write)
}
