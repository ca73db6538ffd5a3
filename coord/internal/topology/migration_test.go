package topology

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
)

func topologyOf(ids ...string) coord.Topology {
	var t coord.Topology
	for _, id := range ids {
		t = WithMember(&t, coord.StorageNode{ID: id, UUID: "uuid-" + id, Host: "h", Port: 1, VirtualNodes: 8})
	}
	return t
}

func ringIDs(t *testing.T, r *ring.Ring, err error) []string {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	if r == nil {
		return nil
	}
	var ids []string
	for _, n := range r.Nodes() {
		ids = append(ids, n.ID)
	}
	return ids
}

// Each migration has two epochs. In the first, both rings count.
func TestMigrationSteps(t *testing.T) {
	now := time.Unix(1_700_000_000, 0).UTC()
	joining := &coord.StorageNode{ID: "d", UUID: "uuid-d", Host: "h", Port: 4, VirtualNodes: 8}
	other := &coord.StorageNode{ID: "a", UUID: "another", Host: "h", Port: 9, VirtualNodes: 8}
	for _, c := range []struct {
		name                     string
		m                        coord.Migration
		old, joint, after        []string
		cancelled                []string // members after a cancellation; nil: it is rejected
		uncleaned, undoUncleaned []string
	}{
		{"add", coord.Migration{Kind: coord.MigrationAdd, Node: "d", Joining: joining},
			[]string{"a", "b", "c"}, []string{"a", "b", "c", "d"}, []string{"a", "b", "c", "d"},
			[]string{"a", "b", "c"}, []string{"a", "b", "c"}, nil},
		{"remove", coord.Migration{Kind: coord.MigrationRemove, Node: "b"},
			[]string{"a", "b", "c"}, []string{"a", "c"}, []string{"a", "c"}, []string{"a", "b", "c"}, nil,
			[]string{"a", "c"}},
		{"force", coord.Migration{Kind: coord.MigrationRemove, Node: "b", Force: true},
			[]string{"a", "b", "c"}, []string{"a", "c"}, []string{"a", "c"}, nil, nil, nil},
		{"replace", coord.Migration{Kind: coord.MigrationReplace, Node: "a", Joining: other},
			[]string{"a", "b", "c"}, nil, []string{"a", "b", "c"}, nil, nil, nil},
		{"fewer replicas", coord.Migration{Kind: coord.MigrationResize, Tenant: "t", From: 3, To: 2},
			[]string{"a", "b", "c"}, nil, []string{"a", "b", "c"}, []string{"a", "b", "c"},
			[]string{"a", "b", "c"}, nil},
		{"more replicas", coord.Migration{Kind: coord.MigrationResize, Tenant: "t", From: 1, To: 2},
			[]string{"a", "b", "c"}, nil, []string{"a", "b", "c"}, []string{"a", "b", "c"}, nil,
			[]string{"a", "b", "c"}},
		{"zones", coord.Migration{Kind: coord.MigrationZones},
			[]string{"a", "b", "c"}, []string{"a", "b", "c"}, []string{"a", "b", "c"}, []string{"a", "b", "c"},
			[]string{"a", "b", "c"}, []string{"a", "b", "c"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			start := topologyOf("a", "b", "c")
			c.m.ID = "m"
			queued := must.Value(Queue(&start, c.m))(t)
			if queued.Epoch != start.Epoch || queued.Version != start.Version+1 {
				t.Errorf("waiting has epoch %d and version %d, want %d and %d",
					queued.Epoch, queued.Version, start.Epoch, start.Version+1)
			}
			if got := memberIDs(t, &queued); !slices.Equal(got, c.old) {
				t.Errorf("while it waits the members are %v", got)
			}
			if _, err := Cancel(&queued, "m", now); errors.Is(err, coord.ErrMigrationConflict) != c.m.Force {
				t.Errorf("cancel while it waits: %v", err)
			}
			joint := must.Value(Begin(&queued, "m", now))(t)
			if joint.Epoch != start.Epoch+1 || joint.Current() == nil || joint.Current().Joint != joint.Epoch {
				t.Errorf("in progress: epoch %d, %+v", joint.Epoch, joint.Current())
			}
			if got := memberIDs(t, &joint); !slices.Equal(got, c.old) {
				t.Errorf("during the change the members before are %v, want %v", got, c.old)
			}
			next, err := joint.NextRing()
			if got := ringIDs(t, next, err); !slices.Equal(got, c.joint) {
				t.Errorf("during the change the members after are %v, want %v", got, c.joint)
			}
			done, resize, err := Finish(&joint, now)
			if err != nil || done.Epoch != start.Epoch+2 || done.Current() != nil {
				t.Fatalf("finished: epoch %d, %v", done.Epoch, err)
			}
			if got := memberIDs(t, &done); !slices.Equal(got, c.after) {
				t.Errorf("afterwards the members are %v, want %v", got, c.after)
			}
			if (resize != nil) != (c.m.Kind == coord.MigrationResize) ||
				(resize != nil && (resize.ReplicationFactor != c.m.To || done.TenantsEpoch != done.Epoch)) {
				t.Errorf("finished: resize %+v, tenants' epoch %d of %d", resize, done.TenantsEpoch, done.Epoch)
			}
			if got := uncleaned(&done); !slices.Equal(got, c.uncleaned) {
				t.Errorf("not cleaned up afterwards: %v, want %v", got, c.uncleaned)
			}
			undone, err := Cancel(&joint, "m", now)
			if c.cancelled == nil {
				if !errors.Is(err, coord.ErrMigrationConflict) {
					t.Errorf("cancel of one that gave up on a node: %v", err)
				}
				return
			}
			if err != nil || undone.Epoch != start.Epoch+2 {
				t.Fatalf("cancelled: epoch %d, %v", undone.Epoch, err)
			}
			if got := memberIDs(t, &undone); !slices.Equal(got, c.cancelled) {
				t.Errorf("cancelled: members %v, want %v", got, c.cancelled)
			}
			if got := uncleaned(&undone); !slices.Equal(got, c.undoUncleaned) {
				t.Errorf("cancelled: not cleaned up: %v, want %v", got, c.undoUncleaned)
			}
			if _, err := Cancel(&done, "m", now); !errors.Is(err, coord.ErrMigrationConflict) {
				t.Errorf("cancel of one that is done: %v", err)
			}
		})
	}
}

func memberIDs(t *testing.T, topology *coord.Topology) []string {
	t.Helper()
	r, err := topology.Ring()
	return ringIDs(t, r, err)
}

func uncleaned(t *coord.Topology) (ids []string) {
	for _, n := range t.Nodes {
		if n.CleanupEpoch != 0 {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// A node that may hold keys that it no longer owns is cleaned up before it receives
// more.
func TestUncleanedNodesWait(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	grown := must.Value(func() (coord.Topology, error) {
		start := topologyOf("a", "b", "c")
		q, err := Queue(&start, coord.Migration{
			ID: "1", Kind: coord.MigrationAdd, Node: "d", Joining: &coord.StorageNode{ID: "d", VirtualNodes: 8},
		})
		if err != nil {
			return q, err
		}
		if q, err = Begin(&q, "1", now); err != nil {
			return q, err
		}
		q, _, err = Finish(&q, now)
		return q, err
	}())(t)
	queued := must.Value(Queue(&grown, coord.Migration{ID: "2", Kind: coord.MigrationRemove, Node: "d"}))(t)
	if nodes := NodesToClean(&queued, queued.Migration("2")); !slices.Equal(nodes, []string{"a", "b", "c"}) {
		t.Errorf("to be cleaned up: %v", nodes)
	}
	if _, err := WithCleaned(&queued, "a", queued.Epoch-1); !errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("cleaned at an older epoch: %v", err)
	}
	for _, id := range []string{"a", "b", "c"} {
		queued = must.Value(WithCleaned(&queued, id, queued.Epoch))(t)
	}
	if nodes := NodesToClean(&queued, queued.Migration("2")); len(nodes) > 0 {
		t.Errorf("still to be cleaned up: %v", nodes)
	}
}

func TestQueueBounds(t *testing.T) {
	q := topologyOf("a", "b", "c")
	resize := func(i int) coord.Migration {
		return coord.Migration{
			ID: fmt.Sprint(i), Kind: coord.MigrationResize, Tenant: fmt.Sprint("t", i), From: 1, To: 2,
		}
	}
	for i := range maxWaitingMigrations {
		q = must.Value(Queue(&q, resize(i)))(t)
	}
	if _, err := Queue(&q, resize(maxWaitingMigrations)); !errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("one too many: %v", err)
	}
	if _, err := Queue(&q, resize(0)); !errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("another of the same tenant: %v", err)
	}
	for i := range maxWaitingMigrations {
		q = must.Value(Cancel(&q, fmt.Sprint(i), time.Unix(int64(i+1), 0)))(t)
	}
	for i := range 50 {
		q = must.Value(Queue(&q, resize(1000+i)))(t)
		q = must.Value(Cancel(&q, fmt.Sprint(1000+i), time.Unix(5000, 0)))(t)
	}
	if len(q.Migrations) != keptMigrations || q.Migrations[len(q.Migrations)-1].ID != "1049" ||
		q.Migration("0") != nil {
		t.Errorf("%d ended migrations are remembered, the last is %s",
			len(q.Migrations), q.Migrations[len(q.Migrations)-1].ID)
	}
}

// A coordinator that has missed the removal of a node recognises the new membership.
func TestNodeThatReturnsIsANewMember(t *testing.T) {
	n := coord.StorageNode{ID: "a", UUID: "uuid-a", Host: "h", Port: 1, VirtualNodes: 8}
	before := WithMember(&coord.Topology{}, n)
	updated := WithNode(&before, *before.Node("a"))
	gone := NextVersion(&updated)
	dropNode(&gone, "a")
	after := WithMember(&gone, n)
	first := before.Node("a").Joined
	same := updated.Node("a").Joined
	second := after.Node("a").Joined
	if first == 0 || same != first || second <= first {
		t.Errorf("joined with version %d, then %d, and %d after its return", first, same, second)
	}
}
