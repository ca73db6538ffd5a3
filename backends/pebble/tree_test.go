package pebble

import (
	"fmt"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// TestTreeIsCompletedDuringWrites compares the tree with the database after it was completed
// from a snapshot while keys were written.
func TestTreeIsCompletedDuringWrites(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	for i := range 3000 {
		mustApply(t, n, fmt.Sprint("k", i), testVersion(1, []byte("v")))
	}
	n = reopen(t, n)
	complete := func() bool { return n.tree.Totals().Counted }
	for i := 0; i < 300 || !complete(); i++ {
		mustApply(t, n, fmt.Sprint("k", i*7%4000), testVersion(int64(i+2), []byte("longer")))
	}
	table := hashtree.NewTable("")
	if left := n.tree.Checksums(ring.Everything(), table); len(left) != 0 {
		t.Fatalf("%x are left of everything", left)
	}
	got := table.Take()
	whole := coord.ScanRequest{Span: ring.Everything()}
	if err := n.records.walk(t.Context(), n.db, whole, func(at coord.Position, rec *record) (bool, error) {
		table.Add(at.Keyspace, 1, coord.VersionChecksum(at.Key, &rec.head))
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	if want := table.Take(); !slices.Equal(got, want) {
		t.Errorf("the tree has %+v, the database %+v", got, want)
	}
}

// A block with a large value does not fit into the cache. A comparison of replicas asks for
// many spans, and must not read such a block for each of them.
func TestChecksumsReadABlockOnce(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	mustApply(t, n, "k", testVersion(1, make([]byte, 8<<20)))
	n = reopen(t, n)
	spans := make([]ring.Span, coord.MaxChecksumSpans)
	for i := range spans { // the ends of leaves are read from the database
		first := ring.Token(i) << 52
		spans[i] = ring.Span{First: first + 1, Last: first | (1<<52 - 2)}
	}
	before := n.db.Metrics().BlockCache.Misses
	checksums, err := n.Checksums(t.Context(), coord.ChecksumRequest{Spans: spans})
	if err != nil {
		t.Fatal(err)
	}
	keys := int64(0)
	for _, span := range checksums {
		for _, s := range span {
			keys += s.Keys
		}
	}
	if missed := n.db.Metrics().BlockCache.Misses - before; keys != 1 || missed > 100 {
		t.Errorf("%d keys, and %d blocks were read; want 1 key and a few blocks", keys, missed)
	}
}
