package conformance

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// HintStore is a handle to a store of hints.
type HintStore interface {
	coord.Hints
	Close() error
}

// HintBounds are the limits of a store. If a limit is 0, the suite must not be
// able to reach it.
type HintBounds struct {
	Hints int64
	Bytes int64 // by coord.Hint.Size
}

// OpenHints opens another handle to the same store, as another coordinator
// would, or the same one after a restart. It fails the test if it cannot.
type OpenHints func(t *testing.T) HintStore

// Hints checks everything that coord.Hints promises. NewStore creates an empty
// store with limits, and returns how to open it. The suite opens several
// handles at the same time and closes them. The store must use this machine's
// clock.
func Hints(t *testing.T, newStore func(t *testing.T, bounds HintBounds) OpenHints) {
	tests := []struct {
		name   string
		bounds HintBounds
		run    func(t *testing.T, h *hintTest)
	}{
		{"empty", HintBounds{}, noHints},
		{"put", HintBounds{}, putHints},
		{"put large value", HintBounds{}, putLargeHint},
		{"put odd names", HintBounds{}, putOddHints},
		{"put long keys", HintBounds{}, putLongKeys},
		{"put newest", HintBounds{}, putNewestHint},
		{"put replaces whole", HintBounds{}, putReplacesWhole},
		{"put all or none", HintBounds{}, putAllOrNone},
		{"put concurrently", HintBounds{}, putHintsConcurrently},
		{"bounds/count", HintBounds{Hints: 10}, boundHintCount},
		{"bounds/bytes", HintBounds{Bytes: 10_000}, boundHintBytes},
		{"bounds/concurrently", HintBounds{Hints: 50}, boundHintsConcurrently},
		{"list/order and limit", HintBounds{}, listHintPages},
		{"list/bytes", HintBounds{}, listHintBytes},
		{"list/coordinators", HintBounds{}, listByCoordinator},
		{"list/orphans", HintBounds{}, listOrphans},
		{"drop", HintBounds{}, dropHints},
		{"drop what was replaced", HintBounds{}, dropReplacedHints},
		{"expire", HintBounds{}, expireHints},
		{"mark dirty", HintBounds{}, markDirtyRanges},
		{"settle", HintBounds{}, settleRanges},
		{"settle concurrently", HintBounds{}, settleConcurrently},
		{"backlogs", HintBounds{}, hintBacklogs},
		{"ended context", HintBounds{}, hintsEndedContext},
		{"closed", HintBounds{}, hintsClosed},
		{"reopen", HintBounds{}, hintsReopen},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			t.Cleanup(cancel)
			test.run(t, &hintTest{ctx: ctx, openStore: newStore(t, test.bounds)})
		})
	}
}

// hintTest is the store of one test.
type hintTest struct {
	ctx       context.Context
	openStore OpenHints
}

// open opens a handle and closes it at the end of the test.
func (h *hintTest) open(t *testing.T) HintStore {
	t.Helper()
	s := h.openStore(t)
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return s
}

func (h *hintTest) put(t *testing.T, s coord.Hints, coordinator string, hints ...coord.Hint) {
	t.Helper()
	if err := s.PutHints(h.ctx, coordinator, hints); err != nil {
		t.Fatalf("put %d hints: %v", len(hints), err)
	}
}

func (h *hintTest) drop(t *testing.T, s coord.Hints, hints ...coord.Hint) {
	t.Helper()
	if err := s.DropHints(h.ctx, hints); err != nil {
		t.Fatalf("drop %d hints: %v", len(hints), err)
	}
}

func (h *hintTest) markDirty(t *testing.T, s coord.Hints, node string, ranges ...uint16) {
	t.Helper()
	if err := s.MarkDirty(h.ctx, node, ranges); err != nil {
		t.Fatalf("mark %d ranges dirty for %q: %v", len(ranges), node, err)
	}
}

// list returns all hints for a node, of all writers.
func (h *hintTest) list(t *testing.T, s coord.Hints, node string) []coord.Hint {
	t.Helper()
	hints, err := s.Hints(h.ctx, node, "nobody", inAnHour(), nil, math.MaxInt32, math.MaxInt64)
	if err != nil {
		t.Fatalf("list hints for %q: %v", node, err)
	}
	return hints
}

func (h *hintTest) wantHints(t *testing.T, what, node string, want []coord.Hint, stores ...coord.Hints) {
	t.Helper()
	for i, s := range stores {
		sameHints(t, fmt.Sprintf("%s, by handle %d", what, i), h.list(t, s, node), want)
	}
}

// wantBacklogs checks what every handle returns.
func (h *hintTest) wantBacklogs(t *testing.T, what string, want []coord.HintBacklog, stores ...coord.Hints) {
	t.Helper()
	for i, s := range stores {
		got, err := s.Backlogs(h.ctx)
		if err != nil {
			t.Fatalf("%s: backlogs: %v", what, err)
		}
		same := func(a, b coord.HintBacklog) bool {
			return a.Oldest.Equal(b.Oldest) && a.Oldest.IsZero() == b.Oldest.IsZero() &&
				a.Node == b.Node && a.Hints == b.Hints && a.Bytes == b.Bytes && a.DirtyRanges == b.DirtyRanges
		}
		if !slices.EqualFunc(got, want, same) {
			t.Errorf("%s: handle %d returns the backlogs %+v, want %+v", what, i, got, want)
		}
	}
}

// backlogOf returns the backlog of a node with these hints, and a number of dirty
// ranges.
func backlogOf(ranges int, hints ...coord.Hint) coord.HintBacklog {
	d := coord.HintBacklog{DirtyRanges: ranges}
	for i := range hints {
		h := &hints[i]
		d.Node = h.Node
		d.Hints++
		d.Bytes += h.Size()
		if d.Oldest.IsZero() || h.Since.Before(d.Oldest) {
			d.Oldest = h.Since
		}
	}
	return d
}

func sameHints(t *testing.T, what string, got, want []coord.Hint) {
	t.Helper()
	if len(got) != len(want) {
		t.Errorf("%s: got the %d hints %s, want the %d hints %s", what, len(got), nameHints(got), len(want), nameHints(want))
		return
	}
	for i := range want {
		g, w := &got[i], &want[i]
		if g.Node != w.Node || g.Keyspace != w.Keyspace || g.Key != w.Key || g.Token != w.Token || g.Committed != w.Committed || !g.Since.Equal(w.Since) ||
			g.Version.Compare(&w.Version.Head) != 0 || g.Version.Tombstone != w.Version.Tombstone || g.Version.Type != w.Version.Type ||
			!slices.Equal(g.Version.Clock, w.Version.Clock) || !bytes.Equal(g.Version.Value, w.Version.Value) {
			t.Errorf("%s: hint %d is %s, want %s", what, i, nameHint(g), nameHint(w))
		}
	}
}

func nameHint(h *coord.Hint) string {
	return fmt.Sprintf("%.40q %016x/%.40q/%.40q %v (%d bytes) since %v", h.Node, uint64(h.Token), h.Keyspace, h.Key,
		&h.Version.Head, len(h.Version.Value), h.Since.UTC())
}

func nameHints(hints []coord.Hint) string {
	var names []string
	for i := range hints[:min(len(hints), 5)] {
		names = append(names, nameHint(&hints[i]))
	}
	return strings.Join(names, ", ")
}

func inAnHour() time.Time { return time.Now().Add(2 * time.Hour) }

func anHourAgo() time.Time { return time.Now().Add(-2 * time.Hour) }

func since(n int) time.Time { return time.UnixMilli(1_700_000_000_000 + int64(n)) }

// missed returns a hint for a key of tenant "shop".
func missed(node, key string, timestamp int64, value string) coord.Hint {
	return coord.Hint{
		Node: node, Keyspace: "shop", Key: key, Token: ring.KeyToken("shop", key), Since: since(int(timestamp)),
		Committed: timestamp%2 == 0,
		Version: coord.Version{
			Head: coord.Head{
				Timestamp: timestamp, Writer: coord.Writer{ID: "c1", Incarnation: 3},
				Clock: coord.Clock{{ID: "c1", Counter: timestamp, Updated: timestamp}},
			},
			Value: []byte(value),
		},
	}
}

// missedMany returns n hints in the order of their positions.
func missedMany(node string, n int, timestamp int64, value string) []coord.Hint {
	hints := make([]coord.Hint, n)
	for i := range hints {
		hints[i] = missed(node, fmt.Sprintf("key-%d", i), timestamp+int64(i), value)
	}
	sortHints(hints)
	return hints
}

func positionOf(h *coord.Hint) coord.Position {
	return coord.Position{Token: h.Token, Keyspace: h.Keyspace, Key: h.Key}
}

func sortHints(hints []coord.Hint) {
	slices.SortFunc(hints, func(a, b coord.Hint) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), positionOf(&a).Compare(positionOf(&b)))
	})
}

func rangesOf(hints []coord.Hint) int {
	ranges := map[uint16]bool{}
	for i := range hints {
		ranges[coord.RangeOf(hints[i].Token)] = true
	}
	return len(ranges)
}

func noHints(t *testing.T, h *hintTest) {
	s := h.open(t)
	h.wantHints(t, "of an empty store", "n1", nil, s)
	h.wantBacklogs(t, "of an empty store", nil, s)
	h.put(t, s, "c1")
	h.drop(t, s)
	h.markDirty(t, s, "n1")
	if n, err := s.ExpireHints(h.ctx, inAnHour(), 10); n != 0 || err != nil {
		t.Errorf("expire in an empty store: %d, %v", n, err)
	}
	h.wantBacklogs(t, "after nothing was put, dropped, marked and expired", nil, s)
}

// everyHintCall calls each method of the interface.
func everyHintCall(ctx context.Context, s coord.Hints, call func(name string, err error)) {
	hint := missed("n1", "new", 1, "v")
	call("PutHints", s.PutHints(ctx, "c1", []coord.Hint{hint}))
	_, err := s.Hints(ctx, "n1", "c1", inAnHour(), nil, 10, math.MaxInt64)
	call("Hints", err)
	call("DropHints", s.DropHints(ctx, []coord.Hint{missed("n1", "k", 1, "v")}))
	_, err = s.ExpireHints(ctx, inAnHour(), 10)
	call("ExpireHints", err)
	call("MarkDirty", s.MarkDirty(ctx, "n1", []uint16{1}))
	_, err = s.DirtyRanges(ctx, "n2")
	call("DirtyRanges", err)
	call("Settle", s.MarkClean(ctx, "n2", []uint16{5}))
	_, err = s.Backlogs(ctx)
	call("Backlogs", err)
}

func hintsEndedContext(t *testing.T, h *hintTest) {
	s := h.open(t)
	hint := missed("n1", "k", 1, "v")
	h.put(t, s, "c1", hint)
	h.markDirty(t, s, "n2", 5)
	cancelled, cancel := context.WithCancel(h.ctx)
	cancel()
	expired, cancel := context.WithDeadline(h.ctx, time.Now().Add(-time.Second))
	defer cancel()
	for _, ctx := range []context.Context{cancelled, expired} {
		everyHintCall(ctx, s, func(name string, err error) {
			wantErr(t, name, err, coord.ErrMetadataUnavailable, ctx.Err())
		})
	}
	// The cancelled calls had no effect, and the handle still works.
	h.wantHints(t, "after cancelled calls", "n1", []coord.Hint{hint}, s)
	h.wantBacklogs(t, "after cancelled calls", []coord.HintBacklog{backlogOf(0, hint), {Node: "n2", DirtyRanges: 1}}, s)
}

func hintsClosed(t *testing.T, h *hintTest) {
	s, other := h.openStore(t), h.open(t)
	hint := missed("n1", "k", 1, "v")
	h.put(t, s, "c1", hint)
	if err := s.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	everyHintCall(h.ctx, s, func(name string, err error) {
		wantErr(t, name+" of a closed handle", err, coord.ErrMetadataUnavailable)
	})
	h.wantHints(t, "by a handle that is still open", "n1", []coord.Hint{hint}, other)
}

func hintsReopen(t *testing.T, h *hintTest) {
	s := h.openStore(t)
	hints := missedMany("n1", 20, 1, "v")
	h.put(t, s, "c1", hints...)
	h.drop(t, s, hints[3])
	h.markDirty(t, s, "n2", 1, 2)
	if err := s.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	hints = slices.Delete(hints, 3, 4)
	s = h.open(t)
	h.wantHints(t, "after a restart", "n1", hints, s)
	h.wantBacklogs(t, "after a restart", []coord.HintBacklog{backlogOf(0, hints...), {Node: "n2", DirtyRanges: 2}}, s)
	h.wantDirty(t, "after a restart", "n2", []uint16{1, 2}, s)
	own, err := s.Hints(h.ctx, "n1", "c1", anHourAgo(), nil, 100, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	sameHints(t, "of the coordinator that put them before the restart", own, hints)
}
