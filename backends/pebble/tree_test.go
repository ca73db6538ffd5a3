package pebble

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// naiveTree keeps every key.
type naiveTree map[coord.Position]coord.Head

func (n naiveTree) checksums(span ring.Span, keyspace string) coord.SpanChecksums {
	table := checksumTable{only: keyspace, checksums: map[string]coord.KeyspaceChecksum{}}
	for p, h := range n {
		if span.Contains(p.Token) {
			table.add(p.Keyspace, 1, coord.VersionChecksum(p.Key, &h))
		}
	}
	return table.take()
}

// checksumsOf returns the checksums of a tree in a span. What the tree leaves at the ends comes
// from a naive one.
func checksumsOf(t *tree, span ring.Span, keyspace string, rest naiveTree) (checksums coord.SpanChecksums, left []ring.Span) {
	table := checksumTable{only: keyspace, checksums: map[string]coord.KeyspaceChecksum{}}
	left = t.checksums(span, &table)
	for _, part := range left {
		for _, s := range rest.checksums(part, keyspace) {
			table.add(s.Keyspace, s.Keys, s.Checksum)
		}
	}
	return table.take(), left
}

// keyChange changes a key with a value of 10 bytes from one head to another.
func keyChange(p coord.Position, before, after coord.Head) change {
	return change{before: &entry{key: p, held: held{head: before, size: 10}}, after: &entry{key: p, held: held{head: after, size: 10}}}
}

// TestTreeAgainstNaive changes keys before and after the tree is completed from a snapshot,
// with so little room that leaves are merged.
func TestTreeAgainstNaive(t *testing.T) {
	const seed = 20_261_125
	t.Logf("seed %d", seed)
	for _, maxEntries := range []int{1 << 20, 300, 8} {
		t.Run(fmt.Sprint("entries ", maxEntries), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, uint64(maxEntries)))
			live, all := newTree(12, maxEntries), naiveTree{}
			at := time.Duration(0)
			apply := func() {
				at++
				keyspace, key := fmt.Sprint("s", rng.IntN(4)), fmt.Sprint("k", rng.IntN(1000))
				p := coord.Position{Token: ring.KeyToken(keyspace, key), Keyspace: keyspace, Key: key}
				before, after := all[p], testVersion(int64(at), nil).Head
				if before.Exists() && rng.IntN(3) == 0 {
					after = coord.Head{}
					delete(all, p)
				} else {
					all[p] = after
				}
				live.committed([]change{keyChange(p, before, after)}, at)
			}
			check := func() {
				t.Helper()
				for range 50 {
					a, b := ring.Token(rng.Uint64()), ring.Token(rng.Uint64())
					span := ring.Span{First: min(a, b), Last: max(a, b)}
					if rng.IntN(4) == 0 {
						span = ring.Everything()
					}
					keyspace := []string{"", "s1", "none"}[rng.IntN(3)]
					got, left := checksumsOf(live, span, keyspace, all)
					if want := all.checksums(span, keyspace); !slices.Equal(got, want) {
						t.Fatalf("span %x, keyspace %q: got %+v, want %+v", span, keyspace, got, want)
					}
					if len(left) > 2 || span == ring.Everything() && len(left) > 0 {
						t.Fatalf("span %x: %x are left", span, left)
					}
				}
			}
			for range 500 {
				apply()
			}
			snapshot := maps.Clone(all)
			counted := live.begin(at)
			// A commit in the snapshot may be reported late.
			live.committed([]change{keyChange(coord.Position{Token: 1, Keyspace: "late", Key: "late"}, coord.Head{}, testVersion(1, nil).Head)}, at)
			for range 500 {
				apply()
			}
			if _, left := checksumsOf(live, ring.Everything(), "", nil); len(left) != 1 || left[0] != ring.Everything() {
				t.Fatalf("before it is complete, %x of everything are left", left)
			}
			for p, h := range snapshot {
				counted.add(p.Token, p.Keyspace, 1, coord.VersionChecksum(p.Key, &h))
				counted.bytes += keyBytes(p.Keyspace, p.Key, 10)
				counted.resize(p.Keyspace, liveBytes(p.Key, &h, 10))
			}
			live.complete(counted)
			check()
			for range 500 {
				apply()
			}
			check()
			var bytes int64
			want := map[string]int64{"none": 0}
			for p := range all {
				bytes += keyBytes(p.Keyspace, p.Key, 10)
				want[p.Keyspace] += int64(len(p.Key) + 10)
			}
			names := slices.Collect(maps.Keys(want))
			if got, known := live.sizesOf(names); !known || !slices.EqualFunc(names, got, func(name string, size int64) bool { return size == want[name] }) {
				t.Errorf("the keyspaces %q have the sizes %d, want %v", names, got, want)
			}
			if got, known := live.size(); got != bytes || !known {
				t.Errorf("%d bytes are counted, want %d", got, bytes)
			}
			entries := 0
			for _, leaf := range live.leaves {
				entries += len(leaf)
			}
			if entries != live.entries || entries > max(maxEntries, len(live.keyspaces)) {
				t.Errorf("%d entries, %d are counted, of %d keyspaces, at most %d are wanted", entries, live.entries, len(live.keyspaces), maxEntries)
			}
			for p, h := range all {
				at++
				live.committed([]change{keyChange(p, h, coord.Head{})}, at)
			}
			if len(live.keyspaces) != 0 || live.entries != 0 || live.bytes != 0 || len(live.sizes) != 0 {
				t.Errorf("without keys there are %d keyspaces, %d entries, %d bytes and %d sizes", len(live.keyspaces), live.entries, live.bytes, len(live.sizes))
			}
		})
	}
}

// TestTreeIsCompletedDuringWrites compares the tree with the database after it was completed
// from a snapshot while keys were written.
func TestTreeIsCompletedDuringWrites(t *testing.T) {
	n := openTestNode(t, NodeOptions{})
	for i := range 3000 {
		mustApply(t, n, fmt.Sprint("k", i), testVersion(1, []byte("v")))
	}
	n = reopen(t, n)
	complete := func() bool { _, known := n.tree.size(); return known }
	for i := 0; i < 300 || !complete(); i++ {
		mustApply(t, n, fmt.Sprint("k", i*7%4000), testVersion(int64(i+2), []byte("longer")))
	}
	table := checksumTable{checksums: map[string]coord.KeyspaceChecksum{}}
	if left := n.tree.checksums(ring.Everything(), &table); len(left) != 0 {
		t.Fatalf("%x are left of everything", left)
	}
	got := table.take()
	if err := n.walk(t.Context(), n.db, "", ring.Everything(), nil, table.addRecord); err != nil {
		t.Fatal(err)
	}
	if want := table.take(); !slices.Equal(got, want) {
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
