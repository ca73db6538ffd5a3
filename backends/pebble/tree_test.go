package pebble

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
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
	checksums, err := ask(t, n, coord.ChecksumRequest{Spans: spans})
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

func TestLeavesOfALargePartitionAreDivided(t *testing.T) {
	withStoredTree(t, NodeOptions{}, func(t *testing.T, n *Node) {
		partitioner := ring.Partitioner{Tenant: "t", Rule: ring.ByTenant}
		partition, _ := partitioner.Span("")
		positions := make([]coord.Position, 12_000)
		for i := range positions {
			key := fmt.Sprint(i)
			positions[i] = coord.Position{Token: partitioner.Token(key), Keyspace: "t", Key: key}
		}
		wantEighths := func(when string, want int) {
			time.Sleep(time.Minute) // Virtual time advances only when the node's background work has settled.
			const width = 1 << (64 - ring.PartitionBits - 3)
			inMemory := 0
			for first := partition.First; partition.Contains(first); first += width {
				if len(n.tree.Checksums(ring.Span{First: first, Last: first + width - 1}, hashtree.NewTable(""))) == 0 {
					inMemory++
				}
			}
			if inMemory != want {
				t.Errorf("%s: the checksums of %d eighths need no record, want %d", when, inMemory, want)
			}
			must.Succeed(t, n.Audit(t.Context()))
		}

		mutate(t, n, coord.CallApply, positions)
		wantEighths("after the writes", 8)
		if part := n.tree.Shorten(ring.Everything(), 4000); part.Last >= partition.Last {
			t.Error("a recount reads the whole partition from one snapshot")
		}

		n = reopen(t, n)
		if _, crowded := n.tree.NextCrowded(0); crowded {
			t.Error("a restart has merged the leaves")
		}
		wantEighths("after a restart", 8)

		mutate(t, n, coord.CallDrop, positions[100:])
		offerRing(t, n, 3)
		wantEighths("after most keys are gone", 0)
	})
}
