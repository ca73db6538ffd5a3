package topology

import (
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// A twin is an index with the definition of another one, in the format to which the cluster is changing.
// Package reindex applies the steps of this file.

// WithTwins returns t with a twin of each index, which is not unique yet. The result ok is false if none was missing.
func WithTwins(t *coord.Topology) (next coord.Topology, ok bool) {
	next = NextVersion(t)
	next.Indexes = slices.Clip(t.Indexes)
	for _, x := range t.LiveIndexes() {
		if twin := x.Twin(); t.FindIndex(&twin) < 0 {
			next.Indexes = append(next.Indexes, twin)
		}
	}
	return next, len(next.Indexes) > len(t.Indexes)
}

// WithNewestFormat returns t with the twins in use. The former indexes stay for the queries that have not seen that.
// They need not be unique any more: two values that are equal in them are equal in their twins too.
func WithNewestFormat(t *coord.Topology) coord.Topology {
	next := NextVersion(t)
	next.TermFormat = coord.NewestTermFormat
	next.Indexes = slices.Clone(t.Indexes)
	for i, x := range next.Indexes {
		if x.Format != next.TermFormat {
			next.Indexes[i] = x.Plain()
		}
	}
	return next
}

// WithoutFormerIndexes returns t with only the indexes that are in use.
func WithoutFormerIndexes(t *coord.Topology) coord.Topology {
	next := NextVersion(t)
	next.Indexes = t.LiveIndexes()
	return next
}

// adoptNewestFormat gives t the newest format of its cluster version, if that needs no rebuild.
func adoptNewestFormat(t *coord.Topology) {
	if len(t.Indexes) == 0 {
		t.TermFormat = t.ClusterVersion().TermFormat()
	}
}
