package engine_test

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ring"
)

// startHinted is start with hints in the cluster's metadata store.
func (c *cluster) startHinted(t testing.TB, id string, change func(*engine.Options)) *engine.Coordinator {
	t.Helper()
	return c.start(t, id, func(o *engine.Options) {
		o.Hints = c.metadata
		if change != nil {
			change(o)
		}
	})
}

func debtOf(t testing.TB, c *engine.Coordinator, node string) coord.HintBacklog {
	t.Helper()
	for _, n := range c.Status(t.Context()).Nodes {
		if n.ID == node {
			return n.Backlog
		}
	}
	return coord.HintBacklog{}
}

// stored returns the hints that are stored for a node, by key.
func (c *cluster) stored(t testing.TB, node string) map[string]coord.Hint {
	t.Helper()
	list, err := c.metadata.Hints(t.Context(), node, "", time.Now().Add(time.Hour), nil, math.MaxInt32, math.MaxInt64)
	if err != nil {
		t.Fatal(err)
	}
	byKey := map[string]coord.Hint{}
	for _, h := range list {
		byKey[h.Key] = h
	}
	return byKey
}

// paid waits until no node is owed anything, according to the store and to
// every engine.
func (c *cluster) paid(t testing.TB, engines ...*engine.Coordinator) {
	t.Helper()
	eventually(t, "no hints left", func() bool {
		debts, err := c.metadata.Backlogs(t.Context())
		return err == nil && len(debts) == 0
	})
	for _, e := range engines {
		for id := range c.nodes {
			eventually(t, "no hints left for "+id+" in Status", func() bool { return debtOf(t, e, id) == coord.HintBacklog{} })
		}
	}
}

func TestMissedWritesAreReplayed(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	c := cluster.startHinted(t, "c1", nil)
	away := cluster.nodes["storage-2"]
	began := time.Now()
	put(t, c, "deleted", "v", coord.All)
	away.cut()
	const keys = 60
	for i := range keys {
		put(t, c, fmt.Sprint("key-", i), strings.Repeat("x", 100*i), coord.Quorum)
		// A hint is always visible: while pending, while being stored, and
		// when stored.
		if d := debtOf(t, c, "storage-2"); d.Hints != int64(i+1) {
			t.Errorf("after %d writes the node is owed %d hints", i+1, d.Hints)
		}
	}
	for i := range 20 { // newer versions replace the older ones
		put(t, c, fmt.Sprint("key-", i), "newer", coord.Quorum)
		put(t, c, fmt.Sprint("key-", i), "newest", coord.One)
	}
	remove(t, c, "key-30", coord.Quorum)
	remove(t, c, "deleted", coord.Quorum)
	remove(t, c, "never written", coord.Quorum)

	eventually(t, "a hint for each key, by Status", func() bool { return debtOf(t, c, "storage-2").Hints == keys+2 })
	var size int64
	var oldest time.Time
	current := func(key string) coord.Head { return held(t, cluster.nodes["storage-1"], key) }
	eventually(t, "the newest versions stored", func() bool {
		hints := cluster.stored(t, "storage-2")
		size, oldest = 0, time.Time{}
		for key, h := range hints {
			want := current(key)
			if h.Version.Compare(&want) != 0 || h.Version.Tombstone != want.Tombstone {
				return false
			}
			size += h.Size()
			if oldest.IsZero() || h.Since.Before(oldest) {
				oldest = h.Since
			}
		}
		return len(hints) == keys+2
	})
	eventually(t, "bytes and age in Status", func() bool {
		d := debtOf(t, c, "storage-2")
		return d.Bytes == size && d.Oldest.Equal(oldest) && d.DirtyRanges == 0
	})
	if oldest.Before(began) || oldest.After(time.Now()) {
		t.Errorf("the oldest hint is of %v, want a time since %v", oldest, began)
	}
	for _, other := range []string{"storage-1", "storage-3"} {
		if d := debtOf(t, c, other); d != (coord.HintBacklog{}) {
			t.Errorf("%s is owed %+v", other, d)
		}
	}

	away.mend()
	cluster.paid(t, c)
	for i := range keys {
		key := fmt.Sprint("key-", i)
		want, got := current(key), held(t, away, key)
		if !got.Exists() || got.Compare(&want) != 0 {
			t.Errorf("%s: the node that was away holds %v, another %v", key, &got, &want)
		}
	}
	for _, key := range []string{"key-30", "deleted", "never written"} {
		if h := held(t, away, key); !h.Exists() || !h.Tombstone {
			t.Errorf("%s was deleted: the node that was away holds %v", key, &h)
		}
	}
	if v, err := get(t, c, "key-7", coord.All); v != "newest" || err != nil {
		t.Errorf("read %q, %v", v, err)
	}
}

func TestWhatIsNotHinted(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	faults := cluster.makeFaulty()
	c := cluster.startHinted(t, "c1", nil)
	write := func(key string, level coord.Level, want coord.Outcome) {
		t.Helper()
		_, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "shop", Key: key, Value: []byte("v"), Level: level})
		if err == nil || outcome(err) != want {
			t.Errorf("write of %q: %v, outcome %v; want %v", key, err, outcome(err), want)
		}
	}
	cluster.nodes["storage-2"].cut()
	write("all with one down", coord.All, coord.NotApplied)
	cluster.nodes["storage-3"].cut()
	write("quorum with two down", coord.Quorum, coord.NotApplied)
	if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "nobody", Key: "no tenant"}); !errors.Is(err, coord.ErrTenantNotFound) {
		t.Error(err)
	}
	if _, err := get(t, c, "absent", coord.One); !errors.Is(err, coord.ErrKeyNotFound) {
		t.Errorf("read: %v", err)
	}
	cluster.nodes["storage-2"].mend()
	cluster.nodes["storage-3"].mend()
	for _, f := range faults {
		f.refuse.Store(true)
	}
	write("all refuse", coord.Quorum, coord.NotApplied)
	for id := range cluster.nodes {
		if d := debtOf(t, c, id); d != (coord.HintBacklog{}) {
			t.Errorf("%s is owed %+v", id, d)
		}
	}
	// A version on one replica may be read, so the other replicas get hints.
	faults["storage-1"].refuse.Store(false)
	write("one took it", coord.Quorum, coord.InDoubt)
	// A node that rejects versions keeps its hints, however often they are
	// replayed.
	hinted := func(node string, keys ...string) {
		t.Helper()
		eventually(t, "hints for "+node, func() bool { return len(cluster.stored(t, node)) == len(keys) })
		hints := cluster.stored(t, node)
		for _, key := range keys {
			if _, ok := hints[key]; !ok {
				t.Errorf("%s missed %q: there is no hint", node, key)
			}
		}
	}
	hinted("storage-1")
	hinted("storage-2", "one took it")
	hinted("storage-3", "one took it")
	faults["storage-2"].refuse.Store(false)
	put(t, c, "two took it", "v", coord.Quorum)
	hinted("storage-1")
	hinted("storage-3", "one took it", "two took it")
	faults["storage-3"].refuse.Store(false)
	cluster.paid(t, c)
}

func TestHintsOfADeletedTenant(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	c := cluster.startHinted(t, "c1", nil)
	away := cluster.nodes["storage-2"]
	away.cut()
	put(t, c, "kept", "v", coord.Quorum)
	if _, err := c.CreateTenant(t.Context(), "gone", 3); err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		if _, err := c.Write(t.Context(), coord.WriteRequest{Tenant: "gone", Key: fmt.Sprint(i), Value: []byte("v")}); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.DeleteTenant(t.Context(), "gone"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the hints stored", func() bool { return len(cluster.stored(t, "storage-2")) == 11 })
	away.mend()
	cluster.paid(t, c)
	page, err := away.Scan(t.Context(), coord.ScanRequest{Span: ring.Everything(), Keyspace: "gone", Limit: 100})
	if err != nil || len(page.Items) != 0 {
		t.Errorf("the node got %d keys of a tenant that was deleted, %v", len(page.Items), err)
	}
	if h := held(t, away, "kept"); !h.Exists() {
		t.Error("the node lacks a key of another tenant")
	}
}

func TestExpiredHints(t *testing.T) {
	t.Parallel()
	cluster := newCluster(t, 3)
	c := cluster.startHinted(t, "c1", func(o *engine.Options) { o.HintLifetime = time.Millisecond })
	cluster.nodes["storage-2"].cut()
	for i := range 20 {
		put(t, c, fmt.Sprint(i), "v", coord.Quorum)
	}
	eventually(t, "ranges owed for hints", func() bool {
		d := debtOf(t, c, "storage-2")
		return d.Hints == 0 && d.DirtyRanges > 0
	})
	if d := debtOf(t, c, "storage-2"); d.DirtyRanges > 20 || d.Bytes != 0 || !d.Oldest.IsZero() {
		t.Errorf("owed %+v, want only ranges, no more than keys", d)
	}
}
