package conformance

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
)

func putHints(t *testing.T, h *hintTest) {
	a, b := h.open(t), h.open(t)
	all := make([]byte, 256)
	for i := range all {
		all[i] = byte(i)
	}
	pruned := make(coord.Clock, coord.MaxClockEntries)
	for i := range pruned {
		pruned[i] = coord.ClockEntry{ID: fmt.Sprintf("c%02d", i), Counter: math.MaxInt64, Updated: int64(i)}
	}
	plain := missed("n1", "plain", 17, "value")
	empty := missed("n1", "empty", 17, "")
	empty.Version.Value = []byte{}
	absent := missed("n1", "no slice", 17, "")
	absent.Version.Value = nil
	binary := missed("n1", "binary", 17, string(all))
	tombstone := missed("n1", "tombstone", 17, "")
	tombstone.Version.Tombstone = true
	clockless := missed("n1", "clockless", 17, "v")
	clockless.Version.Clock = nil
	highest := missed("n1", "highest", math.MaxInt64, "v")
	highest.Since = since(5)
	highest.Version.Writer = coord.Writer{ID: strings.Repeat("w", 256), Incarnation: math.MaxUint64}
	highest.Version.Clock = pruned
	want := []coord.Hint{plain, empty, absent, binary, tombstone, clockless, highest}
	h.put(t, a, "c1", want...)
	sortHints(want)
	h.wantHints(t, "as they were put", "n1", want, a, b)
	h.wantBacklogs(t, "as they were put", []coord.HintBacklog{backlogOf(0, want...)}, a, b)
	h.wantHints(t, "of another node", "n2", nil, a, b)
}

func putLargeHint(t *testing.T, h *hintTest) {
	a, b := h.open(t), h.open(t)
	value := strings.Repeat("0123456789abcdef", 10<<20/16)
	large := missed("n1", "large", 1, value)
	h.put(t, a, "c1", large)
	h.wantHints(t, "a value of 10 MiB", "n1", []coord.Hint{large}, b)
	h.wantBacklogs(t, "a value of 10 MiB", []coord.HintBacklog{backlogOf(0, large)}, b)
	h.drop(t, b, large)
	h.wantBacklogs(t, "dropped", nil, a, b)
}

func putOddHints(t *testing.T, h *hintTest) {
	s, other := h.open(t), h.open(t)
	var all []coord.Hint
	byNode := map[string][]coord.Hint{}
	for i, id := range sortedOddIDs(t) {
		for _, odd := range []coord.Hint{
			{Node: id, Keyspace: "shop", Key: "k"}, {Node: "n1", Keyspace: id, Key: "k"}, {Node: "n1", Keyspace: "shop", Key: id},
			{Node: "n1", Keyspace: "cafe", Key: id + strings.Repeat("=", 1024-len(id))},
		} {
			hint := missed(odd.Node, odd.Key, int64(i+1), odd.Key)
			hint.Keyspace, hint.Token = odd.Keyspace, ring.KeyToken(odd.Keyspace, odd.Key)
			all = append(all, hint)
			byNode[hint.Node] = append(byNode[hint.Node], hint)
		}
	}
	h.put(t, s, "c1", all...)
	var backlogs []coord.HintBacklog
	for node, hints := range byNode {
		sortHints(hints)
		h.wantHints(t, fmt.Sprintf("of node %q", node), node, hints, s, other)
		backlogs = append(backlogs, backlogOf(0, hints...))
	}
	slices.SortFunc(backlogs, func(a, b coord.HintBacklog) int { return cmp.Compare(a.Node, b.Node) })
	h.wantBacklogs(t, "by node", backlogs, s, other)
	h.drop(t, other, all...)
	h.wantBacklogs(t, "dropped", nil, s, other)
}

// A key that is too long for the store must not fail the other hints of its group.
func putLongKeys(t *testing.T, h *hintTest) {
	s, text := h.open(t), hex.EncodeToString(noise(keyname.MaxBytes))
	fits, long := missed("n1", text[:2<<10], 1, "v"), missed("n1", text[:keyname.MaxBytes], 1, "v")
	fits.Version.Type = coord.TypeHash
	h.put(t, s, "c1", fits, long)
	h.wantHints(t, "with long keys", "n1", []coord.Hint{fits}, s)
	h.wantBacklogs(t, "with long keys", []coord.HintBacklog{backlogOf(rangesOf([]coord.Hint{long}), fits)}, s)
}

// versionsOfOneKey returns hints for one key, from the least version to the
// highest.
func versionsOfOneKey(node, key string) []coord.Hint {
	least := missed(node, key, 10, "least")
	incarnation := missed(node, key, 10, "of a later incarnation")
	incarnation.Version.Writer.Incarnation = 10
	writer := missed(node, key, 10, "of a greater writer, a little longer")
	writer.Version.Writer = coord.Writer{ID: "c10", Incarnation: 1}
	later := missed(node, key, 11, "later")
	tombstone := missed(node, key, 1<<40, "")
	tombstone.Version.Tombstone = true
	tombstone.Version.Clock = nil
	return []coord.Hint{least, incarnation, writer, later, tombstone}
}

func putNewestHint(t *testing.T, h *hintTest) {
	a, b := h.open(t), h.open(t)
	for i, node := range []string{"rising", "falling", "one group", "one group falling"} {
		versions := versionsOfOneKey(node, "k")
		highest := versions[len(versions)-1]
		if strings.HasSuffix(node, "falling") {
			slices.Reverse(versions)
		}
		if i < 2 {
			for _, v := range versions {
				h.put(t, a, "c1", v)
			}
		} else {
			h.put(t, a, "c1", versions...)
		}
		h.wantHints(t, node, node, []coord.Hint{highest}, a, b)
		h.put(t, b, "c2", highest)
		h.put(t, a, "c1", highest, highest)
		h.wantHints(t, node+", then the same again", node, []coord.Hint{highest}, a, b)
	}
	var backlogs []coord.HintBacklog
	for _, node := range []string{"falling", "one group", "one group falling", "rising"} {
		backlogs = append(backlogs, backlogOf(0, versionsOfOneKey(node, "k")[4]))
	}
	h.wantBacklogs(t, "one hint each", backlogs, a, b)
	// Put every pair, in both orders.
	for _, x := range versionsOfOneKey("pairs", "") {
		for _, y := range versionsOfOneKey("pairs", "") {
			greater := x
			if y.Version.Compare(&x.Version.Head) > 0 {
				greater = y
			}
			h.put(t, a, "c1", x)
			h.put(t, b, "c1", y)
			h.wantHints(t, fmt.Sprintf("%v and then %v", &x.Version.Head, &y.Version.Head), "pairs", []coord.Hint{greater}, a)
			h.drop(t, a, greater)
		}
	}
}

// putReplacesWhole checks that a higher version also replaces size, age and
// coordinator, and that a lesser one changes none of them.
func putReplacesWhole(t *testing.T, h *hintTest) {
	s := h.open(t)
	old, current := missed("n1", "k", 10, strings.Repeat("x", 5000)), missed("n1", "k", 20, "short")
	other := missed("n1", "other", 15, "stays")
	h.put(t, s, "c1", old, other)
	h.wantBacklogs(t, "before", []coord.HintBacklog{backlogOf(0, old, other)}, s)
	h.put(t, s, "c2", current)
	h.wantBacklogs(t, "replaced by a smaller one", []coord.HintBacklog{backlogOf(0, current, other)}, s)
	h.put(t, s, "c1", old)
	h.wantBacklogs(t, "then the old one again", []coord.HintBacklog{backlogOf(0, current, other)}, s)
	for coordinator, want := range map[string][]coord.Hint{"c1": {other}, "c2": {current}, "c3": nil} {
		got, err := s.Hints(h.ctx, "n1", coordinator, anHourAgo(), nil, 10, math.MaxInt64)
		if err != nil {
			t.Fatal(err)
		}
		sameHints(t, "of "+coordinator, got, want)
	}
	larger := missed("n1", "k", 30, strings.Repeat("y", 9000))
	h.put(t, s, "c1", larger)
	h.wantBacklogs(t, "replaced by a larger one", []coord.HintBacklog{backlogOf(0, larger, other)}, s)
}

// putAllOrNone interrupts PutHints at random times. A group must be stored
// completely or not at all, and if the call succeeded it must be stored.
func putAllOrNone(t *testing.T, h *hintTest) {
	s, reader := h.open(t), h.open(t)
	const group = 200
	outcomes := map[string]error{}
	for i := range 40 {
		node := fmt.Sprintf("n%d", i)
		ctx, cancel := context.WithTimeout(h.ctx, time.Duration(i*i)*20*time.Microsecond)
		outcomes[node] = s.PutHints(ctx, "c1", missedMany(node, group, 1, "value"))
		cancel()
		if err := outcomes[node]; err != nil && !errors.Is(err, coord.ErrMetadataUnavailable) {
			t.Errorf("group %d was cut short: %v, want ErrMetadataUnavailable", i, err)
		}
	}
	whole := 0
	for node, err := range outcomes {
		switch n := len(h.list(t, reader, node)); {
		case n != 0 && n != group:
			t.Errorf("%s has %d hints of a group of %d", node, n, group)
		case n == 0 && err == nil:
			t.Errorf("%s has no hint of a group that was stored", node)
		case n == group:
			whole++
		}
	}
	backlogs, err := reader.Backlogs(h.ctx)
	if err != nil || len(backlogs) != whole {
		t.Errorf("%d nodes have hints, %v; want %d", len(backlogs), err, whole)
	}
	for _, d := range backlogs {
		if d.Hints != group {
			t.Errorf("backlog %+v, want %d hints", d, group)
		}
	}
}

func putHintsConcurrently(t *testing.T, h *hintTest) {
	stores := []coord.Hints{h.open(t), h.open(t)}
	const writers, groups, group = 4, 10, 20
	done := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() { // hints of a group appear at the same time
		for {
			backlogs, err := stores[0].Backlogs(h.ctx)
			if err != nil {
				t.Errorf("backlogs: %v", err)
				return
			}
			for _, d := range backlogs {
				if d.Node != "shared" && d.Hints%group != 0 {
					t.Errorf("%d hints are stored while groups of %d are being put", d.Hints, group)
				}
			}
			select {
			case <-done:
				return
			default:
			}
		}
	})
	for _, err := range concurrently(writers, func(w int) error {
		for g := range groups {
			hints := make([]coord.Hint, 0, group+1)
			for i := range group {
				hints = append(hints, missed(fmt.Sprintf("n%d", w), fmt.Sprintf("%d/%d", g, i), 1, "v"))
			}
			shared := missed("shared", "k", int64(1+(g*7+w*3)%41), "v")
			if err := stores[w%2].PutHints(h.ctx, fmt.Sprintf("c%d", w), append(hints, shared)); err != nil {
				return err
			}
		}
		return nil
	}) {
		if err != nil {
			t.Error(err)
		}
	}
	close(done)
	reader.Wait()
	highest := int64(0)
	for w := range writers {
		for g := range groups {
			highest = max(highest, int64(1+(g*7+w*3)%41))
		}
		if n := len(h.list(t, stores[1], fmt.Sprintf("n%d", w))); n != groups*group {
			t.Errorf("writer %d put %d hints, %d are there", w, groups*group, n)
		}
	}
	h.wantHints(t, "the key that all put", "shared", []coord.Hint{missed("shared", "k", highest, "v")}, stores...)
}

func boundHintCount(t *testing.T, h *hintTest) {
	s, other := h.open(t), h.open(t)
	first := missedMany("n1", 6, 100, "v")
	second := missedMany("n2", 3, 100, "v")
	h.put(t, s, "c1", first...)
	h.put(t, other, "c2", second...)
	// One more hint fits, for any node, because the limit is for all nodes
	// together.
	third := []coord.Hint{missed("n3", "a", 1, "v"), missed("n3", "b", 1, "v"), missed("n3", "c", 1, "v")}
	h.put(t, s, "c1", third...)
	kept := h.list(t, other, "n3")
	if len(kept) != 1 {
		t.Fatalf("with room for one hint %d were stored: %s", len(kept), nameHints(kept))
	}
	lost := slices.DeleteFunc(slices.Clone(third), func(x coord.Hint) bool { return x.Key == kept[0].Key })
	full := []coord.HintBacklog{backlogOf(0, first...), backlogOf(0, second...), backlogOf(rangesOf(lost), kept...)}
	h.wantBacklogs(t, "full", full, s, other)
	// A repeated or older version does not exceed the limit.
	h.put(t, s, "c1", first[2], missed("n1", first[3].Key, 1, "older"))
	h.wantBacklogs(t, "full, and the same again", full, s, other)
	newer := missed("n1", first[2].Key, 500, "newer")
	h.put(t, s, "c2", newer)
	first[2] = newer
	full[0] = backlogOf(0, first...)
	h.wantHints(t, "full, and one replaced", "n1", first, s, other)
	h.wantBacklogs(t, "full, and one replaced", full, s, other)
	h.put(t, s, "c1", lost...)
	h.wantBacklogs(t, "full, and those without room again", full, s, other)
	// Dropping hints makes room.
	h.drop(t, s, first[0])
	h.put(t, other, "c1", lost[0])
	h.wantBacklogs(t, "one dropped and one put", []coord.HintBacklog{
		backlogOf(0, first[1:]...), full[1], backlogOf(rangesOf(lost), kept[0], lost[0]),
	}, s, other)
}

func boundHintBytes(t *testing.T, h *hintTest) {
	s := h.open(t)
	bare := missed("n1", "a", 1, "")
	overhead := bare.Size()
	at := func(node, key string, timestamp, size int64) coord.Hint {
		hint := missed(node, key, timestamp, strings.Repeat("x", int(size-overhead)))
		if hint.Size() != size {
			t.Fatalf("a hint of %d bytes has %d", size, hint.Size())
		}
		return hint
	}
	a, b := at("n1", "a", 1, 6000), at("n2", "b", 1, 4000) // exactly the limit
	h.put(t, s, "c1", a, b)
	h.wantBacklogs(t, "at the bound", []coord.HintBacklog{backlogOf(0, a), backlogOf(0, b)}, s)
	none := missed("n3", "c", 1, "")
	h.put(t, s, "c1", none)
	dirty := coord.HintBacklog{Node: "n3", DirtyRanges: 1}
	h.wantBacklogs(t, "one beyond the bound", []coord.HintBacklog{backlogOf(0, a), backlogOf(0, b), dirty}, s)
	// If a hint grows beyond the limit, its previous version may be kept or
	// dropped, but the range must be dirty for the node.
	h.put(t, s, "c1", at("n1", "a", 2, 6001))
	backlogs, err := s.Backlogs(h.ctx)
	if err != nil || len(backlogs) != 3 || backlogs[0].DirtyRanges != 1 || backlogs[0].Bytes+backlogs[1].Bytes > 10_000 {
		t.Errorf("a hint that grew beyond the bound: backlogs %+v, %v; want its range dirty for n1 and the bound kept", backlogs, err)
	}
	for _, hint := range h.list(t, s, "n1") {
		if hint.Version.Compare(&a.Version.Head) != 0 {
			t.Errorf("a hint that grew beyond the bound was stored: %s", nameHint(&hint))
		}
	}
	// A hint that shrinks makes room for others in its group, or later.
	b = at("n2", "b", 2, 500)
	h.put(t, s, "c1", b)
	d := at("n4", "d", 1, 3500)
	h.put(t, s, "c1", d)
	h.wantHints(t, "after one shrank", "n4", []coord.Hint{d}, s)
	h.wantHints(t, "that shrank", "n2", []coord.Hint{b}, s)
	// A single hint that is larger than the limit is never stored.
	h.drop(t, s, a, b, d)
	h.put(t, s, "c1", at("n5", "e", 1, 10_001))
	h.wantHints(t, "one larger than the bound", "n5", nil, s)
}

func boundHintsConcurrently(t *testing.T, h *hintTest) {
	stores := []coord.Hints{h.open(t), h.open(t)}
	for _, err := range concurrently(6, func(i int) error {
		return stores[i%2].PutHints(h.ctx, "c1", missedMany(fmt.Sprintf("n%d", i), 20, 1, "v"))
	}) {
		if err != nil {
			t.Fatal(err)
		}
	}
	backlogs, err := stores[0].Backlogs(h.ctx)
	if err != nil {
		t.Fatal(err)
	}
	stored := int64(0)
	for _, d := range backlogs {
		stored += d.Hints
		if lost := 20 - d.Hints; lost > 0 && d.DirtyRanges == 0 || int64(d.DirtyRanges) > lost {
			t.Errorf("%s has %d of 20 hints and %d dirty ranges", d.Node, d.Hints, d.DirtyRanges)
		}
	}
	if stored != 50 || len(backlogs) != 6 {
		t.Errorf("%d hints of %d nodes are stored, want 50 of 6", stored, len(backlogs))
	}
}
