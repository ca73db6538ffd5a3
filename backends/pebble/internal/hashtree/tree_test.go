package hashtree

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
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

// model drives a tree with its log, and a naive tree, by the same random changes.
type model struct {
	t    *testing.T
	rng  *rand.Rand
	db   *pebble.DB
	tree *Tree
	all  naiveTree
}

func newModel(t *testing.T, limits Limits) *model {
	db := must.Value(pebble.Open("", &pebble.Options{FS: vfs.NewMem()}))(t)
	t.Cleanup(func() { must.Succeed(t, db.Close()) })
	m := &model{t: t, rng: rand.New(rand.NewPCG(1, 2)), db: db, tree: New(limits), all: naiveTree{}}
	m.write(100)
	r := m.recount(ring.Everything())
	m.commit(func(b *layout.Batch) { m.tree.Adopt(b, r) })
	m.checkpoint()
	return m
}

func (m *model) commit(fill func(*layout.Batch)) {
	b := layout.NewBatch(m.db)
	defer b.Close()
	fill(b)
	must.Succeed(m.t, b.Commit(pebble.NoSync))
}

func (m *model) checkpoint() (steps int) {
	for ; m.tree.CheckpointDue(); steps++ {
		m.commit(func(b *layout.Batch) { m.tree.Checkpoint(b) })
	}
	return steps
}

// write creates, overwrites or removes keys in one commit.
func (m *model) write(keys int) {
	var changes []Change
	for range keys {
		p := coord.Position{Keyspace: fmt.Sprint("s", m.rng.IntN(4)), Key: fmt.Sprint("k", m.rng.IntN(300))}
		p.Token = ring.Partitioner{Tenant: p.Keyspace}.Token(p.Key)
		before := m.all[p]
		m.all[p] = head(1 + m.rng.Int64N(1<<40))
		if m.rng.IntN(3) == 0 {
			delete(m.all, p)
		}
		changes = append(changes, keyChange(p, before, m.all[p]))
	}
	m.commit(func(b *layout.Batch) { m.tree.Log(b, changes) })
	m.tree.Apply(changes)
}

// recount counts a span in two parts, during writes.
func (m *model) recount(span ring.Span) *Recount {
	r := m.tree.Begin(span)
	middle := span.First + (span.Last-span.First)/2
	for _, part := range []ring.Span{{First: span.First, Last: middle}, {First: middle + 1, Last: span.Last}} {
		snapshot := maps.Clone(m.all)
		r.Cover(part.Last)
		m.write(10)
		for p, h := range snapshot {
			if part.Contains(p.Token) {
				r.Count(&p, &h, 10)
			}
		}
	}
	return r
}

// changeRing replaces all edges by new ones.
func (m *model) changeRing(count int) {
	edges := make([]ring.Token, count)
	for i := range edges {
		edges[i] = ring.Token(m.rng.Uint64())
	}
	slices.Sort(edges)
	m.commit(func(b *layout.Batch) { m.tree.SetEdges(b, edges) })
	for span, found := m.tree.NextSplit(0); found; span, found = m.tree.NextSplit(0) {
		r := m.recount(span)
		m.commit(func(b *layout.Batch) { m.tree.Split(b, r) })
		m.tree.End(r)
	}
}

func (m *model) restart() {
	old := m.tree
	m.tree = New(old.limits)
	m.commit(func(b *layout.Batch) {
		m.tree.SetEdges(b, old.edges)
		must.Succeed(m.t, m.tree.Load(m.db, b, int64(len(m.all))))
	})
}

// checkRanges compares the ranges before the edges with the naive tree, and returns how many have needed records.
func (m *model) checkRanges() (uncovered int) {
	var first ring.Token
	for _, edge := range m.tree.edges {
		span := ring.Span{First: first, Last: edge - 1}
		keyspace := []string{"", "s1"}[m.rng.IntN(2)]
		got, left := checksumsOf(m.tree, span, keyspace, m.all)
		if want := m.all.checksums(span, keyspace); !slices.Equal(got, want) {
			m.t.Fatalf("span %x, keyspace %q: got %+v, want %+v", span, keyspace, got, want)
		}
		uncovered += min(len(left), 1)
		first = edge
	}
	return uncovered
}

func (m *model) checkCounts() {
	tree := m.tree
	var bytes, live int64
	for p := range m.all {
		bytes += KeyBytes(&p, 10)
		if p.Keyspace == "s1" {
			live += int64(len(p.Key) + 10)
		}
	}
	if sizes, known := tree.Sizes([]string{"s1"}); !known || sizes[0].Live != live || tree.totals.Bytes != bytes {
		m.t.Fatalf("size %+v and totals %+v, want %d and %d bytes", sizes, tree.totals, live, bytes)
	}

	entries := 0
	for _, leaf := range tree.leaves {
		entries += len(leaf.entries)
	}
	if entries != tree.entries || entries > tree.limits.MaxEntries || len(tree.leaves) > 1<<tree.bits+len(tree.edges) {
		m.t.Fatalf("%d leaves have %d entries, of which %d are counted", len(tree.leaves), entries, tree.entries)
	}
}

// TestTreeAgainstNaive mixes writes, new rings, steps of checkpoints and restarts, with less and less room.
func TestTreeAgainstNaive(t *testing.T) {
	const edges = 10
	for _, tc := range []struct {
		name      string
		limits    Limits
		uncovered int
	}{
		{"a checkpoint takes several steps", Limits{Bits: 15, GridEntries: 650, MaxEntries: 1000}, 0},
		{"the grid is coarse", Limits{Bits: 8, GridEntries: 200, MaxEntries: 1000}, 0},
		{"only the ranges fit", Limits{Bits: 8, GridEntries: edges, MaxEntries: 4 * (edges + 1)}, 0},
		{"most ranges fit", Limits{Bits: 8, GridEntries: edges, MaxEntries: 4 * (edges - 2)}, 3},
	} {
		t.Run(tc.name, func(t *testing.T) {
			m := newModel(t, tc.limits)
			for range 60 {
				m.write(40)
				switch m.rng.IntN(6) {
				case 0:
					m.changeRing(edges)
				case 1:
					m.restart()
				default:
					m.commit(func(b *layout.Batch) { m.tree.Checkpoint(b) })
				}

				if uncovered := m.checkRanges(); uncovered > tc.uncovered {
					t.Fatalf("%d ranges need records, want at most %d", uncovered, tc.uncovered)
				}
				m.checkCounts()
				must.Succeed(t, VerifyLog(m.db, m.tree.LogSummary()))
			}
			r := m.recount(ring.Everything())
			must.Succeed(t, m.tree.Summary().Compare(r.Summary()))
		})
	}
}

func TestCheckpointsFollowTheChanges(t *testing.T) {
	m := newModel(t, Limits{Bits: 4, GridEntries: 100, MaxEntries: 100})
	checkpoints := 0
	for range 300 {
		m.write(100)
		checkpoints += m.checkpoint()
	}
	m.restart()
	if checkpoints < 2 || checkpoints > 4 || m.tree.CheckpointDue() {
		t.Errorf("%d checkpoints have left a log of %d bytes", checkpoints, m.tree.log.bytes)
	}
}

func TestMalformedRecordsCauseNoPanic(t *testing.T) {
	m := newModel(t, Limits{Bits: 2, GridEntries: 100, MaxEntries: 100})
	m.tree.log.record.cuts([]ring.Token{1, 2})
	record := m.tree.log.record.bytes
	for at := range record {
		flipped := slices.Clone(record)
		flipped[at] ^= byte(1 + m.rng.IntN(255))
		for _, malformed := range [][]byte{record[:at], flipped} {
			d := decoder{counts: oneLeaf(m.tree.limits)}
			_ = d.replay(malformed) // Some changes give another valid record.
		}
	}
}

// No division can separate keys that share a token, and none may take the memory of the ring's edges.
func TestDivisionOfCrowdedLeavesEnds(t *testing.T) {
	for room, want := range map[int]int{1000: 64, 1: 0} {
		tree := New(Limits{GridEntries: room, MaxEntries: room})
		tree.Empty()
		tree.add(lastToken, "s", 2*maxLeafKeys, 1, 0)
		divisions := 0
		for half, found := tree.NextCrowded(0); found && divisions <= want; half, found = tree.NextCrowded(0) {
			tree.Split(nil, tree.Begin(half))
			divisions++
		}
		if divisions != want {
			t.Errorf("room for %d entries: %d divisions, want %d", room, divisions, want)
		}
	}
}

func TestSizesWithinCountOnlyTheKeysOfTheSpans(t *testing.T) {
	tree := New(Limits{Bits: 13, GridEntries: 1 << 20, MaxEntries: 1 << 20}) // A pass takes several steps.
	tree.counts = tree.blank()
	tree.Empty()
	add := func(keyspace string, token ring.Token, head coord.Head, size int) {
		key := &coord.Position{Token: token, Keyspace: keyspace, Key: "k"}
		tree.Apply([]Change{{Key: key, Before: &coord.Head{}, After: &head, SizeAfter: size}})
	}
	for _, keyspace := range []string{"a", "b", "c", "d"} {
		add(keyspace, 0, coord.Head{Timestamp: 1}, 9)
		add(keyspace, lastToken, coord.Head{Timestamp: 1}, 999)
	}
	add("dead", 0, coord.Head{Timestamp: 1, Tombstone: true}, 0)
	add("dead", lastToken, coord.Head{Timestamp: 1, Tombstone: true}, 0)

	spans := map[string][]ring.Span{
		"b": {{Last: 5}}, "c": {{First: 1 << 63, Last: lastToken}}, "dead": {{Last: 1 << 63}},
	}
	within := func(keyspace string) []ring.Span { return spans[keyspace] }
	got, known := tree.SizesWithin([]string{"c", "dead", "b", "d", "none"}, within)
	want := []coord.Usage{{Live: 1000}, {Tombstones: coord.HeadBytes + 1}, {Live: 10}, {}, {}}
	if !known || !slices.Equal(got, want) {
		t.Errorf("got %v, %t; want %v", got, known, want)
	}
}
