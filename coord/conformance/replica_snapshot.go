package conformance

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

var snapshotCases = []struct {
	name string
	run  func(*replicaCase)
}{
	{"a hold delays writes, but not reads", holdDelaysWrites},
	{"a hold ends at its limit, and the snapshot is lost", holdEnds},
	{"a hold that is late or stale takes no snapshot", holdRejected},
	{"a snapshot keeps its versions, whatever the epoch", snapshotKeeps},
	{"a scan of a snapshot since a mark finds changed and locked keys", snapshotSince},
	{"the number of snapshots is limited", snapshotsLimited},
	{"clearing a disk ends snapshots and forgets marks", clearEndsSnapshots},
	{"only the drop of a newer tombstone breaks a lineage", lineageOfDrops},
}

func (c *replicaCase) wantError(what string, got, want error) {
	c.t.Helper()
	if !errors.Is(got, want) {
		c.t.Fatalf("%s: got error %v, want %v", what, got, want)
	}
}

func (c *replicaCase) hold(id coord.SnapshotID, limit time.Duration) (coord.NodeMark, error) {
	at, err := askWith(c, coord.Header{Epoch: c.describe().Epoch}, coord.HoldRequest{Snapshot: id, Limit: limit})
	return coord.NodeMark{Snapshot: id, At: at}, err
}

// snapshot takes a snapshot, which must have the wanted relation to base.
func (c *replicaCase) snapshot(id coord.SnapshotID, base coord.NodeMark, want coord.Lineage) coord.NodeMark {
	c.t.Helper()
	mark, err := c.hold(id, coord.MaxHoldTime)
	c.wantError("hold", err, nil)
	if got, err := ask(c, coord.ReleaseRequest{Snapshot: id, Base: base}); err != nil || got.Lineage != want {
		c.t.Fatalf("snapshot %d: got lineage %d, error %v, want %d", id, got.Lineage, err, want)
	}
	return mark
}

// mark takes a snapshot, and closes it as a successful backup does.
func (c *replicaCase) mark(id coord.SnapshotID, base coord.NodeMark, want coord.Lineage) coord.NodeMark {
	c.t.Helper()
	mark := c.snapshot(id, base, want)
	for range 2 {
		c.wantError("close", c.closeSnapshot(mark, true), nil)
	}
	return mark
}

func (c *replicaCase) wantLost(id coord.SnapshotID) {
	c.t.Helper()
	_, err := ask(c, coord.SnapshotRequest{Snapshot: id, Keyspace: "t", Limit: 1})
	c.wantError("scan", err, coord.ErrSnapshotLost)
	c.wantError("read", c.do(&coord.Call{Kind: coord.CallRead, Keyspace: "t", Key: "k", Snapshot: id}).Err,
		coord.ErrSnapshotLost)
}

func (c *replicaCase) wantInSnapshot(id coord.SnapshotID, key string, want coord.Version) {
	c.t.Helper()
	for kind, value := range map[coord.CallKind][]byte{coord.CallHead: nil, coord.CallRead: want.Value} {
		call := c.do(&coord.Call{Kind: kind, Keyspace: "t", Key: key, Snapshot: id, Epoch: 1})
		if call.Err != nil || !sameHead(call.Held.Head, want.Head) || !bytes.Equal(call.Held.Value, value) {
			c.t.Errorf("%s of %q in snapshot %d: got %s with %d bytes, error %v, want %s",
				kind, key, id, &call.Held.Head, len(call.Held.Value), call.Err, &want.Head)
		}
	}
}

func holdDelaysWrites(c *replicaCase) {
	c.open()
	var held coord.Version
	var last coord.NodeMark
	for id := coord.SnapshotID(1); id <= 2; id++ {
		mark, err := c.hold(id, coord.MaxHoldTime)
		c.wantError("hold", err, nil)
		if !mark.At.After(last.At) {
			c.t.Errorf("snapshot %d has the moment %+v, want one after %+v", id, mark.At, last.At)
		}
		next := version(now(), "c1", "v")
		done := make(responses, 1)
		c.r.Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentWrite, Keyspace: "t", Key: "k", Token: plainToken("t", "k"),
			Deadline: time.Now().Add(responseTimeout), Version: next, Caller: done,
		})
		for range 5 {
			c.holds("t", "k", held)
		}
		if len(done) > 0 {
			c.t.Error("a write has ended during a hold")
		}
		_, err = ask(c, coord.ReleaseRequest{Snapshot: id})
		c.wantError("release", err, nil)
		c.wantError("write", (<-done).Err, nil)
		c.wantInSnapshot(id, "k", held)
		held = next
		last = mark
	}
}

func holdEnds(c *replicaCase) {
	c.open()
	mark, err := c.hold(1, time.Millisecond)
	c.wantError("hold", err, nil)
	c.apply("t", "k", version(now(), "c1", "v"))
	_, err = ask(c, coord.ReleaseRequest{Snapshot: 1})
	c.wantError("release", err, coord.ErrSnapshotLost)
	c.wantLost(1)
	c.wantError("remember", c.closeSnapshot(mark, true), coord.ErrSnapshotLost)
	c.wantError("close", c.closeSnapshot(mark, false), nil)
	c.snapshot(2, mark, coord.LineageUnknown)
}

func holdRejected(c *replicaCase) {
	c.open()
	_, err := ask(c, coord.ReleaseRequest{Snapshot: 1})
	c.wantError("release before the hold", err, coord.ErrSnapshotLost)
	_, err = c.hold(1, coord.MaxHoldTime)
	c.wantError("hold after the release", err, coord.ErrSnapshotLost)
	c.adopt(4, "four")
	_, err = askWith(c, coord.Header{Epoch: 3}, coord.HoldRequest{Snapshot: 2, Limit: time.Second})
	if !errors.As(err, new(*coord.StaleRingError)) {
		c.t.Errorf("hold at a former epoch: got error %v", err)
	}
	_, err = askWith(c, coord.Header{Epoch: 4, Generation: 9}, coord.HoldRequest{Snapshot: 3, Limit: time.Second})
	if err == nil {
		c.t.Error("an older disk has taken a snapshot")
	}
	for id := range coord.SnapshotID(3) {
		c.wantLost(id + 1)
	}
}

func snapshotKeeps(c *replicaCase) {
	c.open()
	old := map[string]coord.Version{}
	at := now()
	for key, size := range map[string]int{"short": 10, "long": 5 << 10, "large": 1 << 20} {
		v := version(at, "c1", "")
		v.Value = noise(size)
		old[key] = v
		c.apply("t", key, v)
	}
	mark := c.snapshot(1, coord.NodeMark{}, coord.LineageUnknown)
	next := version(at+1, "c1", "new")
	old["absent"] = coord.Version{}
	for key := range old {
		c.apply("t", key, next)
	}
	c.drop("t", "long", next.Head)
	c.apply("t", "long", next)
	c.adopt(4, "four")
	for key, v := range old {
		c.wantInSnapshot(1, key, v)
		got := c.do(&coord.Call{Kind: coord.CallRead, Keyspace: "t", Key: key, Epoch: 4})
		if got.Err != nil || string(got.Held.Value) != "new" {
			c.t.Errorf("read of %q after a read of the snapshot: got %.10q, error %v", key, got.Held.Value, got.Err)
		}
	}
	page, err := ask(c, coord.SnapshotRequest{
		Snapshot: 1, Keyspace: "t", Limit: 10, ValueBytes: 8 << 10,
	})
	if err != nil || len(page.Items) != 3 {
		c.t.Fatalf("scan: got %d items, error %v", len(page.Items), err)
	}
	for _, item := range page.Items {
		key := item.Position.Key
		if !sameHead(item.Head, old[key].Head) || (key == "short" && !item.Valued) ||
			(item.Valued && !bytes.Equal(item.Value, old[key].Value)) {
			c.t.Errorf("scan: %q has %s with %d bytes", key, &item.Head, len(item.Value))
		}
	}
	c.wantError("close", c.closeSnapshot(mark, false), nil)
	c.wantLost(1)
	c.snapshot(2, mark, coord.LineageUnknown)
}

func snapshotSince(c *replicaCase) {
	c.open()
	locked := version(now(), "c1", "v")
	locked.History = locked.Repeated()
	locked.Lock = &coord.Lock{ID: coord.TransactionID{1}, Record: "c1/0", Since: 1}
	c.apply("t", "locked", locked)
	c.apply("t", "same", version(now(), "c1", "v"))
	base := c.mark(1, coord.NodeMark{}, coord.LineageUnknown)
	c.repair("changed", version(1, "c1", "written long ago"))
	c.r = c.suite.Reopen(c.t, c.r)
	c.apply("t", "deleted", deletion(now(), "c1"))
	c.snapshot(2, base, coord.LineageIntact)
	c.apply("t", "later", version(now(), "c1", "v"))
	page, err := ask(c, coord.SnapshotRequest{
		Snapshot: 2, Since: base.At, Keyspace: "t", Limit: 10,
	})
	var keys []string
	for _, item := range page.Items {
		keys = append(keys, item.Position.Key)
	}
	slices.Sort(keys)
	if err != nil || !slices.Equal(keys, []string{"changed", "deleted", "locked"}) {
		c.t.Errorf("scan: got %q, error %v", keys, err)
	}
	c.r = c.suite.Reopen(c.t, c.r)
	c.wantLost(2)
}

func snapshotsLimited(c *replicaCase) {
	c.open()
	for id := range coord.SnapshotID(coord.MaxSnapshots) {
		c.snapshot(id+1, coord.NodeMark{}, coord.LineageUnknown)
	}
	_, err := c.hold(100, coord.MaxHoldTime)
	c.wantError("one snapshot too many", err, coord.ErrOverloaded)
	c.wantError("close", c.closeSnapshot(coord.NodeMark{Snapshot: 1}, false), nil)
	c.snapshot(101, coord.NodeMark{}, coord.LineageUnknown)
}

func clearEndsSnapshots(c *replicaCase) {
	c.open()
	base := c.mark(1, coord.NodeMark{}, coord.LineageUnknown)
	open := c.snapshot(2, base, coord.LineageIntact)
	_, err := ask(c, coord.ClearRequest{Below: 9, UUID: "fresh"})
	c.wantError("clear", err, nil)
	c.wantLost(2)
	c.wantError("remember", c.closeSnapshot(open, true), coord.ErrSnapshotLost)
	c.snapshot(3, base, coord.LineageUnknown)
}

func lineageOfDrops(c *replicaCase) {
	c.open()
	older := deletion(now(), "c1")
	c.apply("t", "older", older)
	base := c.mark(1, coord.NodeMark{}, coord.LineageUnknown)
	collect := func(tenant, key string) {
		gone := deletion(now(), "c1")
		c.apply(tenant, key, gone)
		c.drop(tenant, key, gone.Head)
	}
	c.drop("t", "older", older.Head)
	collect("t", coord.ReceiptKey("k"))
	c.apply("deleted", "k", older)
	c.catalog(coord.CatalogRequest{Tenants: []coord.TenantRecord{{ID: "deleted", Deleted: true}}})
	c.drop("deleted", "k", older.Head)
	c.mark(2, base, coord.LineageIntact)
	collect("t", "newer")
	next := c.mark(3, base, coord.LineageCollected)
	c.r = c.suite.Reopen(c.t, c.r)
	c.mark(4, base, coord.LineageCollected)
	c.mark(5, next, coord.LineageIntact)
}

func (c *replicaCase) closeSnapshot(mark coord.NodeMark, remember bool) error {
	_, err := ask(c, coord.CloseSnapshotRequest{Mark: mark, Remember: remember})
	return err
}
