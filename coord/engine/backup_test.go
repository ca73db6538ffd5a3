package engine_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// exported returns everything that an engine exports for the tenant, by key.
func exported(t testing.TB, e *engine.Coordinator) map[string]coord.Version {
	t.Helper()
	all := map[string]coord.Version{}
	ended := false
	err := e.Backups.Export(t.Context(), coord.ExportRequest{Tenant: cluster.Tenant}, func(p coord.ExportPage) error {
		for _, v := range p.Versions {
			if _, twice := all[v.Key]; twice {
				t.Errorf("%s is exported twice", v.Key)
			}
			all[v.Key] = v.Version
		}
		ended = p.After == nil
		return nil
	})
	if err != nil || !ended {
		t.Fatalf("export: %v, end seen: %t", err, ended)
	}
	return all
}

func imported(t testing.TB, e *engine.Coordinator, versions map[string]coord.Version) coord.ImportResult {
	t.Helper()
	var list []coord.KeyVersion
	for key, v := range versions {
		list = append(list, coord.KeyVersion{Key: key, Version: v})
	}
	result, err := e.Backups.Import(t.Context(), cluster.Tenant, list)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func sameHead(x, y coord.Head) bool {
	return x.Compare(&y) == 0 && x.Tombstone == y.Tombstone && x.Expires == y.Expires && slices.Equal(x.Clock, y.Clock)
}

func sameVersions(t testing.TB, got, want map[string]coord.Version) {
	t.Helper()
	if len(got) != len(want) {
		t.Errorf("%d keys, want %d", len(got), len(want))
	}
	for key, w := range want {
		if g := got[key]; !sameHead(g.Head, w.Head) || !bytes.Equal(g.Value, w.Value) {
			t.Errorf("%s is %v with %d bytes, want %v with %d", key, &g.Head, len(g.Value), &w.Head, len(w.Value))
		}
	}
}

// fill writes values, deletions, values that expire and some that have
// expired, and a large value.
func fill(t testing.TB, e *engine.Coordinator) {
	t.Helper()
	for i := range 100 {
		key := fmt.Sprintf("k%03d", i)
		req := coord.WriteRequest{
			Tenant: cluster.Tenant, Key: key, Value: []byte(strings.Repeat("v", i)), Level: coord.All,
		}
		switch {
		case i%10 == 1:
			req.TTL = time.Nanosecond
		case i%10 == 2:
			req.TTL = 24 * time.Hour
		case i == 50:
			req.Value = bytes.Repeat([]byte{0, 255}, 1<<20)
		}
		if _, err := e.KV.Write(t.Context(), coord.Free{}, req); err != nil {
			t.Fatal(err)
		}
		if i%10 == 3 {
			remove(t, e, key, coord.All)
		}
	}
}

func TestBackup_ExportAndImportKeepVersions(t *testing.T) {
	run(t, func(t *testing.T) {
		from := newCluster(t, 3)
		to := newCluster(t, 4)
		source := start(from, nil)
		fill(t, source)
		want := exported(t, source)
		if v := want["k003"]; !v.Tombstone || len(want) != 100 {
			t.Errorf("%d keys, k003 is %v, want 100 and a deletion", len(want), &v.Head)
		}
		if _, err := get(t, source, "k001", coord.Quorum); !errors.Is(err, coord.ErrKeyNotFound) {
			t.Errorf("k001, which has ended: %v", err)
		}
		if v := want["k001"]; v.Expires == 0 || len(v.Value) != 1 {
			t.Errorf("k001, which has ended, is %v with %q", &v.Head, v.Value)
		}

		start(to, nil)
		target := start(to, nil) // c2, so that its writes differ from those of the source
		if r := imported(t, target, want); r.Written != 100 || r.Kept != 0 {
			t.Errorf("import: %+v, want all 100 written", r)
		}
		sameVersions(t, exported(t, target), want)
		for key, v := range want { // its replicas hold it, and no other node does
			must.Eventually(t, "three nodes hold "+key, func() bool {
				holders := 0
				for _, n := range to.Nodes() {
					if sameHead(held(t, n, key), v.Head) {
						holders++
					}
				}
				return holders == 3
			})
		}
		if r := imported(t, target, want); r.Written != 0 || r.Kept != 100 {
			t.Errorf("imported again: %+v, want all 100 kept", r)
		}
		// A write descends from what was restored, and a read finds it.
		if v, err := get(t, target, "k005", coord.Quorum); err != nil || v != "vvvvv" {
			t.Errorf("read of a restored key: %q, %v", v, err)
		}
		if r := put(t, target, "k005", "new", coord.Quorum); r.Clock.String() != "{c1:1 c2:1}" {
			t.Errorf("a write over a restored key has the clock %v", r.Clock)
		}
		if _, err := get(t, target, "k003", coord.Quorum); !errors.Is(err, coord.ErrKeyNotFound) {
			t.Errorf("read of a restored deletion: %v", err)
		}
	})
}

func TestBackup_ImportKeepsHigherVersions(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		put(t, e, "changed", "old", coord.All)
		put(t, e, "deleted", "old", coord.All)
		old := exported(t, e)
		put(t, e, "changed", "new", coord.All)
		remove(t, e, "deleted", coord.All)
		now := exported(t, e)
		if r := imported(t, e, old); r.Kept != 2 || r.Written != 0 {
			t.Errorf("import of older versions: %+v, want both kept out", r)
		}
		sameVersions(t, exported(t, e), now)
		// A backup may be ahead of every clock.
		ahead := now["changed"]
		ahead.Timestamp += int64(time.Hour)
		ahead.Value = []byte("ahead")
		if r := imported(t, e, map[string]coord.Version{"changed": ahead}); r.Written != 1 {
			t.Errorf("import of a version of the future: %+v, want it written", r)
		}
		put(t, e, "changed", "after it", coord.Quorum)
		if v, err := get(t, e, "changed", coord.Quorum); err != nil || v != "after it" {
			t.Errorf("a write after it: %q, %v", v, err)
		}
	})
}

// A replica that has promised a conditional operation the key accepts an old version only
// in a new guise. It was restored all the same.
func TestBackup_ImportAfterAPromise(t *testing.T) {
	run(t, func(t *testing.T) {
		source := start(newCluster(t, 3), nil)
		target := start(newCluster(t, 3), nil)
		put(t, source, "k", "v", coord.All)
		old := exported(t, source)
		reject := func(coord.State, time.Time) (coord.Mutation, any) { return coord.Mutation{}, nil }
		_, err := target.Writes.Update(t.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: "k", Update: reject,
		})
		if err != nil {
			t.Fatal(err)
		}
		if r := imported(t, target, old); r != (coord.ImportResult{Written: 1}) {
			t.Errorf("import: %+v, want it written", r)
		}
		if v, err := get(t, target, "k", coord.Quorum); err != nil || v != "v" {
			t.Errorf("%q, %v", v, err)
		}
	})
}

func TestBackup_ImportNeedsAQuorum(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		put(t, e, "k", "v", coord.All)
		versions := exported(t, e)
		versions["other"] = versions["k"]
		a := c.Node("n1")
		b := c.Node("n2")
		a.SetReach(cluster.Rejected)
		if r := imported(t, e, versions); r.Written != 1 || r.Kept != 1 {
			t.Errorf("with a node down: %+v, want one written and one kept", r)
		}
		b.SetReach(cluster.Rejected)
		versions["third"] = versions["k"]
		_, err := e.Backups.Import(t.Context(), cluster.Tenant,
			[]coord.KeyVersion{{Key: "third", Version: versions["k"]}})
		if quorum := (*coord.QuorumError)(nil); !errors.As(err, &quorum) {
			t.Errorf("with two nodes down: %v, want a QuorumError", err)
		}
		err = e.Backups.Export(t.Context(), coord.ExportRequest{Tenant: cluster.Tenant},
			func(coord.ExportPage) error { return nil })
		if !errors.As(err, new(*coord.QuorumError)) {
			t.Errorf("export with two nodes down: %v, want a QuorumError", err)
		}
		a.SetReach(cluster.Up)
		b.SetReach(cluster.Up)
		// Replicas that missed a version receive it when it is imported again,
		// even if a majority holds it. Third always counts as written, because
		// only a minority holds it. Other also does, unless its two holders respond
		// and the third node is late.
		if r := imported(t, e, versions); r.Written < 1 || r.Written > 2 || r.Written+r.Kept != 3 {
			t.Errorf("imported again: %+v, want third written, perhaps other, and the rest kept", r)
		}
		for key := range versions {
			for _, n := range c.Nodes() {
				must.Eventually(t, n.ID+" holds "+key, func() bool {
					return sameHead(held(t, n, key), versions["k"].Head)
				})
			}
		}
	})
}

// If only a minority holds a higher version, it is first made durable before
// it may replace the backup's version.
func TestBackup_ImportReplicatesAHigherVersion(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		put(t, e, "k", "old", coord.All)
		old := exported(t, e)
		a := c.Node("n1")
		b := c.Node("n2")
		a.SetReach(cluster.Rejected)
		b.SetReach(cluster.Rejected)
		put(t, e, "k", "new", coord.One)
		a.SetReach(cluster.Up)
		b.SetReach(cluster.Up)
		if r := imported(t, e, old); r.Kept != 1 {
			t.Errorf("import: %+v, want it kept out", r)
		}
		c.Node("n3").SetReach(cluster.Rejected)
		if v, err := get(t, e, "k", coord.Quorum); err != nil || v != "new" {
			t.Errorf("without the node that had it: %q, %v", v, err)
		}
	})
}

// A node that does not respond delays an import only for a moment.
func TestBackup_ImportPassesAFrozenNode(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		put(t, e, "k", "v", coord.All)
		versions := exported(t, e)
		versions["other"] = versions["k"]
		hold(t, c.Node("n1"))
		if r := imported(t, e, versions); r.Written != 1 || r.Kept != 1 {
			t.Errorf("with a frozen node: %+v, want one written and one kept", r)
		}
	})
}

func TestBackup_ExportResumes(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		fill(t, e)
		want := exported(t, e)
		got := map[string]coord.Version{}
		errEnough := errors.New("enough")
		req := coord.ExportRequest{Tenant: cluster.Tenant}
		rounds := 0
		for done := false; !done; rounds++ {
			err := e.Backups.Export(t.Context(), req, func(p coord.ExportPage) error {
				for _, v := range p.Versions {
					got[v.Key] = v.Version
				}
				req.Keyspace = p.Keyspace
				req.After = p.After
				done = p.After == nil
				return errEnough
			})
			if !errors.Is(err, errEnough) {
				t.Fatal(err)
			}
		}
		if rounds < 2 {
			t.Errorf("%d pages, want the 2 MiB value to end one", rounds)
		}
		sameVersions(t, got, want)
	})
}

func TestBackup_ExportOfADeletedTenantFails(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		put(t, e, "k", "v", coord.All)
		var keyspace string
		err := e.Backups.Export(t.Context(), coord.ExportRequest{Tenant: cluster.Tenant},
			func(p coord.ExportPage) error { keyspace = p.Keyspace; return nil })
		if err != nil {
			t.Fatal(err)
		}
		if err := e.Tenants.DeleteTenant(t.Context(), cluster.Tenant); err != nil {
			t.Fatal(err)
		}
		nothing := func(coord.ExportPage) error { return nil }
		err = e.Backups.Export(t.Context(), coord.ExportRequest{Tenant: cluster.Tenant}, nothing)
		if !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("export of a deleted tenant: %v", err)
		}
		if _, err := e.Tenants.CreateTenant(t.Context(),
			coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3}); err != nil {
			t.Fatal(err)
		}
		err = e.Backups.Export(t.Context(), coord.ExportRequest{Tenant: cluster.Tenant, Keyspace: keyspace}, nothing)
		if !errors.Is(err, coord.ErrTenantNotFound) || !strings.Contains(err.Error(), "deleted and created again") {
			t.Errorf("export that continues with another tenant of the same id: %v", err)
		}
		_, err = e.Backups.Import(t.Context(), "nobody", []coord.KeyVersion{{Key: "k", Version: exampleVersion()}})
		if !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("import into no tenant: %v", err)
		}
	})
}

func exampleVersion() coord.Version {
	return coord.Version{Head: coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c", Incarnation: 1}}}
}

// Versions are restored while the members change, and none is lost.
func TestBackup_ImportDuringAChangeOfMembers(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		e := start(c, nil)
		head := exampleVersion().Head
		head.Timestamp = time.Now().UnixNano()
		all := map[string]coord.Version{}
		m, err := e.Members.RemoveNode(t.Context(), "n2", coord.Removal{})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 40 {
			batch := map[string]coord.Version{}
			for j := range 20 {
				key := fmt.Sprintf("%d-%d", i, j)
				batch[key] = coord.Version{Head: head, Value: []byte(key)}
				all[key] = batch[key]
			}
			imported(t, e, batch)
		}
		completed(t, e, m)
		sameVersions(t, exported(t, e), all)
	})
}

// The nodes reject a coordinator that missed a membership change. It continues
// with the same versions once it knows the newer ring.
func TestBackup_TransferThroughAnOutdatedCoordinator(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 4)
		e := start(c, nil)
		late := start(c, func(o *engine.Options) { o.TopologyInterval = time.Hour })
		all := map[string]coord.Version{}
		for i := range 20 {
			v := coord.Version{Head: exampleVersion().Head, Value: fmt.Append(nil, i)}
			v.Timestamp = time.Now().UnixNano()
			all[fmt.Sprint(i)] = v
		}
		remove := func(id string) {
			t.Helper()
			m, err := e.Members.RemoveNode(t.Context(), id, coord.Removal{})
			if err != nil {
				t.Fatal(err)
			}
			completed(t, e, m)
		}
		remove("n2")
		if r := imported(t, late, all); r.Written != 20 {
			t.Errorf("import: %+v, want all 20 written", r)
		}
		sameVersions(t, exported(t, e), all)
		if _, err := e.Members.AddNode(t.Context(), c.Node("n2").Registration()); err != nil {
			t.Fatal(err)
		}
		must.Eventually(t, "the node is a member again", func() bool {
			nodes, err := e.Nodes(t.Context())
			return err == nil && len(nodes) == 4 &&
				!slices.ContainsFunc(nodes, func(n coord.NodeState) bool { return n.Status != coord.NodeActive })
		})
		sameVersions(t, exported(t, late), all)
	})
}
