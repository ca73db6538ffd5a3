package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Folder returns the range of up to limit keys with a prefix, and their values.
func Folder(prefix string, limit int) *coord.RangeAccess {
	return &coord.RangeAccess{Prefix: prefix, Limit: limit, ValueBytes: 1 << 20}
}

// OnRanges returns a transaction that reads ranges one after another, and deletes the keys of those that permit it.
// It then writes some values, unless veto objects to what was found. The response is the values that were found.
func OnRanges(written Values, veto func(Values) bool, ranges ...*coord.RangeAccess) coord.TransactionRequest {
	req := Transaction(nil, slices.Sorted(maps.Keys(written)), nil)
	req.Ranges = ranges
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		keys := coord.NewDraft(view, nil)
		found := Values{}
		for _, r := range ranges {
			entries, _ := keys.Range(r)
			for _, e := range entries {
				found[e.Key] = string(e.Value)
				if r.Deletes {
					keys.Apply(e.Key, coord.Mutation{Kind: coord.MutationDelete})
				}
			}
		}
		for key, value := range written {
			if veto == nil || !veto(found) {
				keys.Apply(key, coord.Mutation{Kind: coord.MutationSet, Value: []byte(value)})
			}
		}
		return keys.Changes(), found, nil
	}
	return req
}

// Ranges runs one slow transaction on ranges at a time, beside a few fast requests. A busy workload would make nearly
// every check fail, and so hide the bugs of the check. The history must be strictly serializable.
func Ranges() Workload {
	return jointly("ranged/", func(c *Cluster, names []string, record func(jointOperation)) {
		c.Client(time.Second, func() {
			var fast sync.WaitGroup
			fast.Go(func() {
				for range 1 + c.Rand.IntN(3) {
					key := pick(c.Rand, names)
					value := pick(c.Rand, []string{"", c.uniqueID(), c.uniqueID()})
					record(jointOperation{attempt: c.writeRegister(key, value).attempt, written: Values{key: value}})
				}
			})
			if c.Rand.IntN(4) == 0 {
				fast.Go(func() { record(c.operateOnRanges(0, names)) })
			}
			record(c.operateOnRanges(c.Rand.IntN(len(c.Coordinators)), names))
			fast.Wait()
		})
	})
}

// operateOnRanges reads or deletes the names as one range, or as two that are scanned at different times.
func (c *Cluster) operateOnRanges(coordinator int, names []string) (o jointOperation) {
	prefix := coord.CommonPrefix("", names[0], names[len(names)-1]+"\x01")
	ranges := []*coord.RangeAccess{Folder(prefix, 1+c.Rand.IntN(len(names)+1))}
	first := ranges[0]
	first.Reverse = c.Rand.IntN(2) == 0
	if c.Rand.IntN(2) == 0 {
		second := Folder(prefix, len(names))
		first.End = names[1+c.Rand.IntN(len(names)-1)]
		second.Start = first.End
		ranges = append(ranges, second)
	}
	switch c.Rand.IntN(4) {
	case 0:
		// With another limit, a deletion in doubt could depend on a write that nobody has seen.
		first.Deletes = true
		first.Limit = pick(c.Rand, []int{1, len(names) + 1})
		o.deleted = first
	case 1:
		o.written = Values{pick(c.Rand, names): c.uniqueID()}
	}
	listed, a := c.transact(coordinator, OnRanges(o.written, nil, ranges...))
	o.attempt = a
	o.found = maps.Clone(listed)
	for _, r := range ranges {
		for _, name := range spanOf(r, names, listed) {
			if a.outcome == succeeded {
				o.found[name] = listed[name]
			}
		}
	}
	return o
}

// spanOf returns the names in a range up to its last wanted value, absent ones included.
func spanOf(r *coord.RangeAccess, names []string, values Values) (span []string) {
	names = slices.Clone(names)
	if r.Reverse {
		slices.Reverse(names)
	}
	live := 0
	for _, name := range names {
		if name >= r.Start && (r.End == "" || name < r.End) && live < r.Limit {
			span = append(span, name)
			live += min(len(values[name]), 1)
		}
	}
	return span
}
