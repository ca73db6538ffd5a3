package handoff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ops/test/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// groupStore records what a handoff stores, in the same groups.
type groupStore struct {
	mu     sync.Mutex // guards groups
	groups [][]coord.Hint
	dirty  map[string][]uint16
	err    error  // the error of every call
	unread error  // the error of Backlogs
	during func() // called while a group is being stored
}

func (s *groupStore) PutHints(_ context.Context, _ string, hints []coord.Hint) error {
	if s.during != nil {
		s.during()
	}
	if s.err == nil {
		s.mu.Lock()
		s.groups = append(s.groups, hints)
		s.mu.Unlock()
	}
	return s.err
}

// stored returns the number of groups, and of hints in them.
func (s *groupStore) stored() (groups, hints int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, group := range s.groups {
		hints += len(group)
	}
	return len(s.groups), hints
}

func (s *groupStore) MarkDirty(_ context.Context, node string, ranges []uint16) error {
	if s.err == nil {
		s.dirty[node] = append(s.dirty[node], ranges...)
	}
	return s.err
}

func (s *groupStore) Backlogs(context.Context) ([]coord.HintBacklog, error) {
	backlogs := map[string]coord.HintBacklog{}
	for _, group := range s.groups {
		for i := range group {
			d := backlogs[group[i].Node]
			d.Node = group[i].Node
			d.Hints++
			d.Bytes += group[i].Size()
			backlogs[d.Node] = d
		}
	}
	var list []coord.HintBacklog
	for _, d := range backlogs {
		list = append(list, d)
	}
	return list, errors.Join(s.err, s.unread)
}

func (s *groupStore) Hints(context.Context, string, string, time.Time, *coord.Position, int, int64) ([]coord.Hint, error) {
	return nil, s.err
}
func (s *groupStore) DirtyRanges(_ context.Context, node string) ([]uint16, error) {
	return slices.Sorted(slices.Values(s.dirty[node])), s.err
}
func (s *groupStore) MarkClean(_ context.Context, node string, ranges []uint16) error {
	s.dirty[node] = slices.DeleteFunc(s.dirty[node], func(r uint16) bool { return slices.Contains(ranges, r) })
	return s.err
}
func (s *groupStore) DropHints(context.Context, []coord.Hint) error { return s.err }
func (s *groupStore) ExpireHints(context.Context, time.Time, int) (int, error) {
	return 0, s.err
}

func newTestHandoff(t testing.TB) (*Handoff, *groupStore) {
	store := &groupStore{dirty: map[string][]uint16{}}
	c, err := cluster.New(t.Context(), cluster.Options{Metadata: emptyMetadata{}, Wall: time.Now, TenantCacheSize: 1, Supports: coord.SupportedVersions()})
	if err != nil {
		t.Fatal(err)
	}
	h, err := New(t.Context(), c, store, Options{ReplayInterval: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return h, store
}

// emptyMetadata is a metadata store with an empty topology, and nothing else.
type emptyMetadata struct{ coord.Metadata }

func (emptyMetadata) Topology(context.Context) (coord.Topology, error) { return coord.Topology{}, nil }

func testHint(node, key string, timestamp int64, value []byte) coord.Hint {
	return coord.Hint{Node: node, Keyspace: "shop", Key: key, Token: ring.KeyToken("shop", key),
		Version: coord.Version{Head: coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "c1", Incarnation: 1}}, Value: value}}
}

// checkBytes compares the counted size with that of the pending hints.
func (h *Handoff) checkBytes(t *testing.T) {
	t.Helper()
	var bytes int64
	for _, hints := range []map[hintKey]coord.Hint{h.pending, h.taken} {
		for _, hint := range hints {
			bytes += hint.Size()
		}
	}
	pending := len(h.pending) + len(h.taken)
	var waits coord.HintBacklog
	for _, d := range h.waits {
		waits.Hints += d.Hints
		waits.Bytes += d.Bytes
	}
	if waits.Hints != int64(pending) || waits.Bytes != bytes {
		t.Errorf("%d hints of %d bytes are pending, by node %d of %d", pending, bytes, waits.Hints, waits.Bytes)
	}
	if bytes != h.bytes || bytes > maxPendingHintBytes || pending > maxPendingHints {
		t.Errorf("%d hints of %d bytes are pending, and %d bytes are counted", pending, bytes, h.bytes)
	}
}

func TestPendingHintsAreBoundedInNumber(t *testing.T) {
	h, store := newTestHandoff(t)
	lost := map[uint16]bool{}
	for i := range maxPendingHints + 100 {
		hint := testHint("n1", fmt.Sprint(i), 1, nil)
		h.Add(hint)
		if i >= maxPendingHints {
			lost[coord.RangeOf(hint.Token)] = true
		}
	}
	h.checkBytes(t)
	// A newer version of a pending key takes no additional room.
	h.Add(testHint("n1", "7", 2, []byte("newer")))
	h.Add(testHint("n1", "7", 1, []byte("older")))
	h.checkBytes(t)
	if d := h.Backlogs()["n1"]; d.Hints != maxPendingHints || d.DirtyRanges != len(lost) || h.lost.Load() != 100 {
		t.Errorf("the backlog says %+v, %d lost; want %d hints and the ranges of 100", d, h.lost.Load(), maxPendingHints)
	}
	if err := h.flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	stored := 0
	for _, group := range store.groups {
		stored += len(group)
		if len(group) > hintGroup {
			t.Errorf("a group of %d hints, want at most %d", len(group), hintGroup)
		}
		for i := range group {
			if group[i].Key == "7" && string(group[i].Version.Value) != "newer" {
				t.Errorf("of two versions %q was stored", group[i].Version.Value)
			}
		}
	}
	if stored != maxPendingHints || len(store.groups) != (maxPendingHints+hintGroup-1)/hintGroup || len(store.dirty["n1"]) != len(lost) {
		t.Errorf("%d hints in %d groups and %d dirty ranges were stored", stored, len(store.groups), len(store.dirty["n1"]))
	}
	for _, r := range store.dirty["n1"] {
		if !lost[r] {
			t.Errorf("range %d is dirty, of which no hint was lost", r)
		}
	}
	if len(h.pending) != 0 || h.bytes != 0 || len(h.dirty) != 0 {
		t.Errorf("after all was stored %d hints, %d bytes and %d nodes with dirty ranges are pending", len(h.pending), h.bytes, len(h.dirty))
	}
}

func TestPendingHintsAreBoundedInBytes(t *testing.T) {
	h, store := newTestHandoff(t)
	value := make([]byte, 9<<20)
	for i := range 9 { // 81 MiB, of which 64 MiB may wait
		h.Add(testHint("n1", fmt.Sprint(i), 1, value))
	}
	h.checkBytes(t)
	if d := h.Backlogs()["n1"]; d.Hints != 7 || d.DirtyRanges != 2 {
		t.Errorf("the backlog says %+v, want 7 hints and 2 ranges", d)
	}
	// If a version grows beyond the limit, its previous version is dropped
	// too, because it is outdated.
	h.Add(testHint("n2", "small", 1, nil))
	h.Add(testHint("n2", "small", 2, value))
	h.checkBytes(t)
	if d := h.Backlogs()["n2"]; d.Hints != 0 || d.DirtyRanges != 1 {
		t.Errorf("the backlog says %+v of a hint that grew too large, want its range", d)
	}
	if err := h.flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if len(store.groups) != 7 {
		t.Errorf("7 hints of 9 MiB were stored in %d groups, want one each", len(store.groups))
	}
}

// Hints that the store did not accept stay in memory, within the limits. Newer
// ones take precedence.
func TestHintsThatWereNotStored(t *testing.T) {
	h, store := newTestHandoff(t)
	store.err = errors.New("planted")
	for i := range hintGroup {
		h.Add(testHint("n1", fmt.Sprint(i), 1, nil))
	}
	h.markDirty("n2", 5)
	store.during = func() { // newer versions, and then as many others as fit
		h.Add(testHint("n1", "3", 2, nil))
		for i := range maxPendingHints - 1 {
			h.Add(testHint("n3", fmt.Sprint(i), 1, nil))
		}
	}
	if err := h.flush(t.Context()); !errors.Is(err, store.err) {
		t.Errorf("flush: %v", err)
	}
	h.checkBytes(t)
	if newest := h.pending[hintKey{"n1", "shop", "3"}]; newest.Version.Timestamp != 2 {
		t.Errorf("the newer version was replaced by %v", &newest.Version.Head)
	}
	backlogs := h.Backlogs()
	if n := h.lost.Load(); n != hintGroup-1 || backlogs["n1"].Hints != 1 || backlogs["n1"].DirtyRanges == 0 || backlogs["n2"].DirtyRanges != 1 {
		t.Errorf("%d hints were lost, and the backlog says %+v", n, backlogs)
	}
	store.err, store.during = nil, nil
	if err := h.flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(store.dirty["n2"], []uint16{5}) || len(store.dirty["n1"]) != backlogs["n1"].DirtyRanges {
		t.Errorf("stored as dirty: %v", store.dirty)
	}
}

// If a flush fails halfway, the next one stores the rest.
func TestFlushIsTakenUpAgain(t *testing.T) {
	h, store := newTestHandoff(t)
	const hints = 2*hintGroup + 1
	for i := range hints {
		h.Add(testHint("n1", fmt.Sprint(i), 1, nil))
	}
	store.unread = errors.New("planted")
	if err := h.flush(t.Context()); !errors.Is(err, store.unread) {
		t.Errorf("flush: %v", err)
	}
	h.checkBytes(t)
	if n := len(h.pending); n != hints-hintGroup {
		t.Errorf("%d hints are pending after one group was stored, want %d", n, hints-hintGroup)
	}
	store.unread = nil
	if err := h.flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	stored := map[string]bool{}
	for _, group := range store.groups {
		for i := range group {
			stored[group[i].Key] = true
		}
	}
	if len(stored) != hints || h.Backlogs()["n1"].Hints != hints {
		t.Errorf("%d of %d hints are stored, and the backlog says %+v", len(stored), hints, h.Backlogs()["n1"])
	}
}

// A flush ends even if new hints keep coming, and the backlog always includes
// every hint.
func TestFlushEndsWhileHintsKeepComing(t *testing.T) {
	h, store := newTestHandoff(t)
	n := 0
	more := func() {
		h.Add(testHint("n1", fmt.Sprint(n), 1, nil))
		n++
	}
	more()
	store.during = func() {
		more()
		if d := h.Backlogs()["n1"]; d.Hints != int64(n) {
			t.Errorf("of %d hints the backlog counts %d", n, d.Hints)
		}
		if n > 100 {
			t.Fatal("a flush went on with hints that came after it had begun")
		}
	}
	for range 3 {
		if err := h.flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		if d := h.Backlogs()["n1"]; d.Hints != int64(n) {
			t.Errorf("of %d hints the backlog counts %d", n, d.Hints)
		}
	}
}

// While a node is down, every write leaves a hint. They are stored in few
// large groups. A slower store gets fewer, but still soon.
func TestHintsAreStoredTogether(t *testing.T) {
	const writing = 20 * time.Second
	for name, test := range map[string]struct {
		slow   time.Duration // how long the store needs for a group
		groups int           // at most
	}{
		"quick store":     {time.Millisecond, int(writing/storeEvery) + 2},
		"slow store":      {200 * time.Millisecond, int(writing/(storeRest*200*time.Millisecond)) + 2},
		"very slow store": {2 * time.Second, int(writing/storeLatest) + 2},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				h, store := newTestHandoff(t)
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					h.Run(ctx)
				}()
				var latest time.Duration
				store.during = func() {
					time.Sleep(test.slow)
					for _, hint := range h.storing {
						latest = max(latest, time.Since(hint.Since))
					}
				}
				timestamp := int64(0)
				for began := time.Now(); time.Since(began) < writing; time.Sleep(time.Millisecond) {
					timestamp++
					hint := testHint("n1", fmt.Sprint(timestamp), timestamp, []byte("value"))
					hint.Since = time.Now()
					h.Add(hint)
				}
				groups, _ := store.stored()
				if groups > test.groups || groups < 3 {
					t.Errorf("%d groups were stored in %v, want at most %d", groups, writing, test.groups)
				}
				time.Sleep(storeLatest + 6*test.slow)
				if _, stored := store.stored(); stored != int(timestamp) {
					t.Errorf("%d of %d hints are stored", stored, timestamp)
				}
				cancel()
				<-ended
				// Three groups may be in flight when the last hint arrives.
				if most := storeLatest + 6*test.slow; latest > most {
					t.Errorf("a hint waited for %v, want at most %v", latest, most)
				}
			})
		})
	}
}

// When the memory limits are near, hints are stored without a pause.
func TestManyHintsAreStoredAtOnce(t *testing.T) {
	for name, few := range map[string]int{"in number": 0, "in bytes": 40} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				h, store := newTestHandoff(t)
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan struct{})
				go func() {
					defer close(ended)
					h.Run(ctx)
				}()
				h.Add(testHint("n1", "the first", 1, nil))
				synctest.Wait() // it is stored, and the next ones wait for storeEvery
				hints, value := manyPendingHints, []byte(nil)
				if few > 0 {
					hints, value = few, make([]byte, manyPendingHintBytes/few)
				}
				for i := range hints {
					h.Add(testHint("n1", fmt.Sprint(i), 1, value))
				}
				synctest.Wait()
				if _, stored := store.stored(); stored != hints+1 {
					t.Errorf("%d of %d hints were stored at once", stored, hints+1)
				}
				cancel()
				<-ended
			})
		})
	}
}
