package hashtree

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

func head(timestamp int64) coord.Head {
	return coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "c1"}}
}

// naiveTree keeps every key.
type naiveTree map[coord.Position]coord.Head

func (n naiveTree) checksums(span ring.Span, keyspace string) coord.SpanChecksums {
	table := NewTable(keyspace)
	for p, h := range n {
		if span.Contains(p.Token) {
			table.Add(p.Keyspace, 1, coord.VersionChecksum(p.Key, &h))
		}
	}
	return table.Take()
}

// checksumsOf returns the checksums of a tree in a span. What the tree leaves at the ends comes
// from a naive one.
func checksumsOf(
	t *Tree, span ring.Span, keyspace string, rest naiveTree,
) (checksums coord.SpanChecksums, left []ring.Span) {
	table := NewTable(keyspace)
	left = t.Checksums(span, table)
	for _, part := range left {
		for _, s := range rest.checksums(part, keyspace) {
			table.Add(s.Keyspace, s.Keys, s.Checksum)
		}
	}
	return table.Take(), left
}

// keyChange changes a key with a value of 10 bytes from one head to another.
func keyChange(p coord.Position, before, after coord.Head) Change {
	return Change{&p, &before, &after, 10, 10}
}

// TestTreeAgainstNaive changes keys before and after the tree is completed from a snapshot,
// with so little room that leaves are merged.
func TestTreeAgainstNaive(t *testing.T) {
	const seed = 20_261_125
	t.Logf("seed %d", seed)
	for _, maxEntries := range []int{1 << 20, 300, 8} {
		t.Run(fmt.Sprint("entries ", maxEntries), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, uint64(maxEntries)))
			live := New(12, maxEntries)
			all := naiveTree{}
			at := time.Duration(0)
			apply := func() {
				at++
				keyspace := fmt.Sprint("s", rng.IntN(4))
				key := fmt.Sprint("k", rng.IntN(1000))
				p := coord.Position{Token: ring.KeyToken(keyspace, key), Keyspace: keyspace, Key: key}
				before := all[p]
				after := head(int64(at))
				if before.Exists() && rng.IntN(3) == 0 {
					after = coord.Head{}
					delete(all, p)
				} else {
					all[p] = after
				}
				live.Apply([]Change{keyChange(p, before, after)}, at)
			}
			check := func() {
				t.Helper()
				for range 50 {
					a := ring.Token(rng.Uint64())
					b := ring.Token(rng.Uint64())
					span := ring.Span{First: min(a, b), Last: max(a, b)}
					if rng.IntN(4) == 0 {
						span = ring.Everything()
					}
					keyspace := []string{"", "s1", "none"}[rng.IntN(3)]
					got, left := checksumsOf(live, span, keyspace, all)
					if want := all.checksums(span, keyspace); !slices.Equal(got, want) {
						t.Fatalf("span %x, keyspace %q: got %+v, want %+v", span, keyspace, got, want)
					}
					if len(left) > 2 || (span == ring.Everything() && len(left) > 0) {
						t.Fatalf("span %x: %x are left", span, left)
					}
				}
			}
			for range 500 {
				apply()
			}
			snapshot := maps.Clone(all)
			counted := live.Begin(at)
			// A commit in the snapshot may be reported late.
			live.Apply([]Change{
				keyChange(coord.Position{Token: 1, Keyspace: "late", Key: "late"}, coord.Head{}, head(1)),
			}, at)
			for range 500 {
				apply()
			}
			_, left := checksumsOf(live, ring.Everything(), "", nil)
			if len(left) != 1 || left[0] != ring.Everything() {
				t.Fatalf("before it is complete, %x of everything are left", left)
			}
			for p, h := range snapshot {
				counted.Count(&p, &h, 10)
			}
			live.Complete(counted)
			check()
			for range 500 {
				apply()
			}
			check()
			var bytes int64
			want := map[string]int64{"none": 0}
			for p := range all {
				bytes += KeyBytes(&p, 10)
				want[p.Keyspace] += int64(len(p.Key) + 10)
			}
			names := slices.Collect(maps.Keys(want))
			got, known := live.Sizes(names)
			if !known || !slices.EqualFunc(names, got, func(name string, size coord.Usage) bool {
				return size.Live == want[name]
			}) {
				t.Errorf("the keyspaces %q have the sizes %d, want %v", names, got, want)
			}
			if got := live.Totals(); got.Bytes != bytes || !got.Counted {
				t.Errorf("%d bytes are counted, want %d", got.Bytes, bytes)
			}
			entries := 0
			for _, leaf := range live.leaves {
				entries += len(leaf)
			}
			if entries != live.entries || entries > max(maxEntries, len(live.sizes)) {
				t.Errorf("%d entries, %d are counted, of %d keyspaces, at most %d are wanted",
					entries, live.entries, len(live.sizes), maxEntries)
			}
			for p, h := range all {
				at++
				live.Apply([]Change{keyChange(p, h, coord.Head{})}, at)
			}
			if live.entries != 0 || live.totals.Bytes != 0 || len(live.sizes) != 0 {
				t.Errorf("without keys there are %d entries, %d bytes and %d sizes",
					live.entries, live.totals.Bytes, len(live.sizes))
			}
		})
	}
}
