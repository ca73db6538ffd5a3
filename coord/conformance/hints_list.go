package conformance

import (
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

// listHintPages spreads hints over all tokens. Some share a token.
func listHintPages(t *testing.T, h *hintTest) {
	s := h.open(t)
	var all []coord.Hint
	for i, token := range []uint64{0, 1, 1<<63 - 1, 1 << 63, 1<<63 + 1, math.MaxUint64 - 1, math.MaxUint64} {
		for _, tenant := range []string{"a", "a b", "aB", "\u00e9"} {
			for _, key := range []string{"", "k", "k\x01", "kk", "\U0001f600"} {
				hint := missed("n1", key, int64(i+1), tenant+key)
				hint.Keyspace, hint.Token = tenant, ring.Token(token)
				all = append(all, hint)
			}
		}
	}
	h.put(t, s, "c1", all...)
	h.put(t, s, "c1", missedMany("n0", 10, 1, "v")...)
	h.put(t, s, "c1", missedMany("n2", 10, 1, "v")...)
	sortHints(all)
	for _, limit := range []int{1, 7, len(all) - 1, len(all), len(all) + 1} {
		var got []coord.Hint
		var after *coord.Position
		for pages := 0; ; pages++ {
			page, err := s.Hints(h.ctx, "n1", "c1", anHourAgo(), after, limit, math.MaxInt64)
			if err != nil || len(page) > limit {
				t.Fatalf("page of %d: %d hints, %v", limit, len(page), err)
			}
			if len(page) < limit && len(got)+len(page) < len(all) {
				t.Fatalf("limit %d: a page of %d hints, and it was not the last", limit, len(page))
			}
			if len(page) == 0 {
				break
			}
			got = append(got, page...)
			last := positionOf(&page[len(page)-1])
			after = &last
		}
		sameHints(t, fmt.Sprintf("pages of %d", limit), got, all)
	}
	for _, limit := range []int{0, -1, math.MinInt32} {
		if page, err := s.Hints(h.ctx, "n1", "c1", anHourAgo(), nil, limit, math.MaxInt64); len(page) != 0 || err != nil {
			t.Errorf("limit %d: %d hints, %v", limit, len(page), err)
		}
	}
	// A position need not exist. Positions of other nodes do not matter.
	for _, after := range []coord.Position{
		{}, {Token: 1, Keyspace: "a b"}, {Token: 5, Keyspace: "zzz", Key: "k"}, {Token: 1<<63 - 1, Keyspace: "\uffff"},
		{Token: 1 << 63, Keyspace: "aB", Key: "kj"}, {Token: math.MaxUint64, Keyspace: "\uffff", Key: ""},
	} {
		want := slices.DeleteFunc(slices.Clone(all), func(x coord.Hint) bool { return positionOf(&x).Compare(after) <= 0 })
		got, err := s.Hints(h.ctx, "n1", "c1", anHourAgo(), &after, math.MaxInt32, math.MaxInt64)
		if err != nil {
			t.Fatal(err)
		}
		sameHints(t, fmt.Sprintf("after %+v", after), got, want)
	}
	// Hints that are dropped between two pages leave no gap.
	page, err := s.Hints(h.ctx, "n1", "c1", anHourAgo(), nil, 10, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	h.drop(t, s, page...)
	after := positionOf(&page[9])
	rest, err := s.Hints(h.ctx, "n1", "c1", anHourAgo(), &after, math.MaxInt32, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	sameHints(t, "after a page that was dropped", rest, all[10:])
}

func listHintBytes(t *testing.T, h *hintTest) {
	s := h.open(t)
	hints := missedMany("n1", 12, 1, strings.Repeat("x", 1000))
	h.put(t, s, "c1", hints...)
	for _, maxBytes := range []int64{0, 1, hints[0].Size() - 1, hints[0].Size(), hints[0].Size() + 1, 5000, 1 << 20, math.MaxInt64} {
		var got []coord.Hint
		var after *coord.Position
		for len(got) < len(hints) {
			page, err := s.Hints(h.ctx, "n1", "c1", anHourAgo(), after, 1000, maxBytes)
			if err != nil || len(page) == 0 {
				t.Fatalf("at most %d bytes: %d hints after %d of %d, %v", maxBytes, len(page), len(got), len(hints), err)
			}
			got = append(got, page...)
			last := positionOf(&page[len(page)-1])
			after = &last
			size := backlogOf(0, page...).Bytes
			if size-page[len(page)-1].Size() > maxBytes {
				t.Errorf("at most %d bytes: a page of %d hints goes on beyond them", maxBytes, len(page))
			}
			if size <= maxBytes && len(got) < len(hints) {
				t.Errorf("at most %d bytes: a page of %d bytes, and it was not the last", maxBytes, size)
			}
		}
		sameHints(t, fmt.Sprintf("pages of %d bytes", maxBytes), got, hints)
	}
}

func listByCoordinator(t *testing.T, h *hintTest) {
	s, other := h.open(t), h.open(t)
	byWriter := map[string][]coord.Hint{}
	for i, hint := range missedMany("n1", 60, 1, "v") {
		writer := []string{"c1", "C1", "c10"}[i%3]
		byWriter[writer] = append(byWriter[writer], hint)
	}
	for writer, hints := range byWriter {
		h.put(t, s, writer, hints...)
	}
	byWriter["c2"] = nil
	for writer, want := range byWriter {
		for _, store := range []coord.Hints{s, other} {
			var got []coord.Hint
			var after *coord.Position
			for {
				page, err := store.Hints(h.ctx, "n1", writer, anHourAgo(), after, 7, math.MaxInt64)
				if err != nil {
					t.Fatal(err)
				}
				if len(page) == 0 {
					break
				}
				got = append(got, page...)
				last := positionOf(&page[len(page)-1])
				after = &last
			}
			sameHints(t, "of "+writer, got, want)
		}
	}
}

func listOrphans(t *testing.T, h *hintTest) {
	s := h.open(t)
	hints := missedMany("n1", 4, 1, "v")
	early, late := hints[0], hints[1]
	early.Since, late.Since = since(1<<30), since(1) // only the time of storing counts
	h.put(t, s, "c1", early)
	between := nextInstant(h.ctx)
	h.put(t, s, "c2", late)
	for _, test := range []struct {
		what        string
		coordinator string
		before      time.Time
		want        []coord.Hint
	}{
		{"long ago", "c3", anHourAgo(), nil},
		{"no time", "c3", time.Time{}, nil},
		{"long ago, own", "c1", anHourAgo(), []coord.Hint{early}},
		{"between", "c3", between, []coord.Hint{early}},
		{"between, own and orphans", "c2", between, []coord.Hint{early, late}},
		{"between, own is the orphan", "c1", between, []coord.Hint{early}},
		{"in the future", "c3", inAnHour(), []coord.Hint{early, late}},
		{"in the far future", "", time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), []coord.Hint{early, late}},
	} {
		sortHints(test.want)
		got, err := s.Hints(h.ctx, "n1", test.coordinator, test.before, nil, 10, math.MaxInt64)
		if err != nil {
			t.Fatal(err)
		}
		sameHints(t, "orphaned before "+test.what, got, test.want)
	}
	// A higher version from another coordinator has its own time of storing.
	newer := missed("n1", early.Key, 1000, "newer")
	h.put(t, s, "c2", newer)
	got, err := s.Hints(h.ctx, "n1", "c1", between, nil, 10, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	sameHints(t, "after another coordinator has replaced it", got, nil)
}

// nextInstant returns a time that is after everything done before the call,
// and before everything done after it, even for clocks with a resolution of a
// millisecond.
func nextInstant(ctx context.Context) time.Time {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	began := time.Now().Truncate(time.Millisecond)
	wait := func(until time.Time) {
		for time.Now().Before(until) && ctx.Err() == nil {
			<-tick.C
		}
	}
	between := began.Add(5 * time.Millisecond)
	wait(between.Add(5 * time.Millisecond))
	return between
}

func dropHints(t *testing.T, h *hintTest) {
	a, b := h.open(t), h.open(t)
	hints, others := missedMany("n1", 10, 1, "v"), missedMany("n2", 10, 1, "v")
	h.put(t, a, "c1", hints...)
	h.put(t, b, "c2", others...)
	h.drop(t, b, hints[1], hints[4], others[9])
	others = others[:9]
	left := slices.Delete(slices.Delete(slices.Clone(hints), 4, 5), 1, 2)
	for range 2 { // repeating it, or dropping a hint that never existed, changes nothing
		h.wantHints(t, "after a drop", "n1", left, a, b)
		h.wantHints(t, "after a drop", "n2", others, a, b)
		h.wantBacklogs(t, "after a drop", []coord.HintBacklog{backlogOf(0, left...), backlogOf(0, others...)}, a, b)
		h.drop(t, a, hints[1], hints[4], hints[4], missed("n1", "never", 1, "v"), missed("n3", hints[0].Key, 1, "v"))
	}
	// The value and the age of a dropped hint do not matter.
	bare := left[0]
	bare.Version.Value, bare.Since = nil, time.Time{}
	h.drop(t, a, bare)
	h.wantHints(t, "after a drop without the value", "n1", left[1:], a, b)
	h.drop(t, a, left...)
	h.drop(t, b, others...)
	h.wantBacklogs(t, "after the last drop", nil, a, b)
	// A dropped hint can be stored again.
	h.put(t, a, "c1", hints[1])
	h.wantHints(t, "put again", "n1", hints[1:2], a, b)
}

func dropReplacedHints(t *testing.T, h *hintTest) {
	a, b := h.open(t), h.open(t)
	versions := versionsOfOneKey("n1", "k")
	for i, stored := range versions {
		for j, dropped := range versions {
			h.put(t, a, "c1", stored)
			h.drop(t, b, dropped)
			want := []coord.Hint{stored}
			if j >= i {
				want = nil
			}
			h.wantHints(t, fmt.Sprintf("%v after a drop of %v", &stored.Version.Head, &dropped.Version.Head), "n1", want, a)
			h.drop(t, a, stored)
		}
	}
	h.wantBacklogs(t, "after all drops", nil, a, b)
}

func expireHints(t *testing.T, h *hintTest) {
	s, other := h.open(t), h.open(t)
	var one, two []coord.Hint
	for i := range 30 {
		one = append(one, missed("n1", fmt.Sprint("a", i), int64(i), "v"))
		one[i].Version.Timestamp = int64(1000 - i) // its age does not depend on its version
		one[i].Version.Clock = nil
	}
	for i := range 10 {
		two = append(two, missed("n2", fmt.Sprint("b", i), int64(100+i), "v"))
	}
	h.put(t, s, "c1", one...)
	h.put(t, s, "c2", two...)
	expire := func(what string, before time.Time, limit, want int) {
		t.Helper()
		if n, err := other.ExpireHints(h.ctx, before, limit); n != want || err != nil {
			t.Errorf("expire %s: %d, %v; want %d", what, n, err, want)
		}
	}
	expire("before the first", since(0), 100, 0)
	expire("with a limit of none", since(100), 0, 0)
	h.wantBacklogs(t, "nothing expired", []coord.HintBacklog{backlogOf(0, one...), backlogOf(0, two...)}, s, other)
	expire("the first five", since(5), 100, 5) // a hint exactly at the time is kept
	h.wantBacklogs(t, "five expired", []coord.HintBacklog{backlogOf(rangesOf(one[:5]), one[5:]...), backlogOf(0, two...)}, s, other)
	expire("at most four of the next ten", since(15), 4, 4)
	expire("the others of the next ten", since(15), 6, 6)
	expire("no more of them", since(15), 6, 0)
	left := slices.Clone(one[15:])
	h.wantBacklogs(t, "fifteen expired", []coord.HintBacklog{backlogOf(rangesOf(one[:15]), left...), backlogOf(0, two...)}, s, other)
	sortHints(left)
	h.wantHints(t, "fifteen expired", "n1", left, s, other)
	expire("more than there are", since(1000), 20, 20)
	expire("all that are left", since(1000), 20, 5)
	h.wantBacklogs(t, "all expired", []coord.HintBacklog{
		{Node: "n1", DirtyRanges: rangesOf(one)}, {Node: "n2", DirtyRanges: rangesOf(two)},
	}, s, other)
	h.wantHints(t, "all expired", "n1", nil, s, other)
	// Replaying a hint that has expired in the meantime changes nothing.
	h.drop(t, s, one...)
	h.wantBacklogs(t, "all expired, then dropped", []coord.HintBacklog{
		{Node: "n1", DirtyRanges: rangesOf(one)}, {Node: "n2", DirtyRanges: rangesOf(two)},
	}, s, other)
}
