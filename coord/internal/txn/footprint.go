package txn

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// maxFootprintRanges bounds the work of a comparison with a footprint, which ignores further ranges. Transactions that
// the queue fails to order compete on the storage nodes, like those of different coordinators.
const maxFootprintRanges = 4 * coord.MaxRanges

// footprint is the set of keys and ranges that some members declare.
type footprint struct {
	keys   keySet
	ranges map[coord.Interval]bool // ranges tells whether each range is written.
}

func newFootprint() *footprint { return &footprint{keySet{}, map[coord.Interval]bool{}} }

// include adds what a member declares.
func (f *footprint) include(r *member) {
	for _, name := range r.Reads {
		if !f.keys[name] {
			f.keys[name] = false
		}
	}
	for _, name := range r.Writes {
		f.keys[name] = true
	}
	if r.receipt != "" {
		f.keys[r.receipt] = true
	}
	for _, a := range r.Ranges {
		if interval := a.Interval(); len(f.ranges) < maxFootprintRanges && !f.ranges[interval] {
			f.ranges[interval] = a.Deletes
		}
	}
}

// conflicts reports whether a member and the footprint share a name that one of them writes.
func (f *footprint) conflicts(r *member) bool {
	for interval, written := range f.ranges {
		if slices.ContainsFunc(r.Writes, interval.Contains) ||
			written && slices.ContainsFunc(r.Reads, interval.Contains) {
			return true
		}
	}
	return f.keys.conflicts(r) || slices.ContainsFunc(r.Ranges, f.blocksRange)
}

func (f *footprint) blocksRange(a *coord.RangeAccess) bool {
	if len(f.keys) > 2*maxGroupKeys {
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
func (s keySet) conflicts(r *member) bool {
	return slices.ContainsFunc(r.Writes, func(name string) bool { return s.blocks(name, true) }) ||
		slices.ContainsFunc(r.Reads, func(name string) bool { return s[name] }) || s[r.receipt]
}

// blocks reports whether the set conflicts with a read or a write of a key.
func (s keySet) blocks(name string, write bool) bool {
	written, used := s[name]
	return written || used && write
}
