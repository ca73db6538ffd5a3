package conformance

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func emptyTopology(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	wantTopology(t, m, "new store", coord.Topology{}, a, b)
	for _, version := range []uint64{0, 2, 3, math.MaxUint64} {
		err := a.SetTopology(m.ctx, coord.TopologyStep{Next: coord.Topology{Version: version, Epoch: 1}})
		wantErr(t, fmt.Sprintf("version %d before the first", version), err, coord.ErrMigrationConflict)
	}
	wantTopology(t, m, "after that", coord.Topology{}, a, b)
	want := step(t, m, b, nil)
	if want.Version != 1 || want.Epoch != 1 {
		t.Errorf("the first step makes %+v", want)
	}
	wantTopology(t, m, "after the first step", want, a, b)
}

// topologyDocument checks that any topology is returned as it was set.
func topologyDocument(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	at := time.Date(2026, 2, 3, 4, 5, 6, 789, time.UTC)
	first := step(t, m, a, func(s *coord.TopologyStep) {
		s.Next.Epoch = math.MaxInt64
		s.Next.TenantsEpoch = 7
		for i, id := range sortedOddIDs(t) {
			s.Next.Nodes = append(s.Next.Nodes, coord.StorageNode{
				ID: id, UUID: strings.Repeat("u", i), Host: "h" + id, Port: 1 + i, VirtualNodes: 1 + i*100,
				CleanupEpoch: uint64(i),
				Status:       []coord.NodeStatus{coord.NodeActive, coord.NodeInactive, coord.NodeDraining}[i%3],
			})
			s.Next.Gone = append(s.Next.Gone, "gone-"+id)
		}
		joining := member("<joining>")
		s.Next.Migrations = []coord.Migration{
			{
				ID: "1", Kind: coord.MigrationRemove, Status: coord.MigrationFailed, Node: "a", Force: true,
				AcceptLoss: true, Joint: 3, CreatedAt: at, StartedAt: at, EndedAt: at, Error: "why\nit failed",
			},
			{
				ID: "2", Kind: coord.MigrationReplace, Status: coord.MigrationInProgress, Node: "b", Joining: &joining,
				Joint: 4, CreatedAt: at, StartedAt: at,
			},
			{
				ID: "3", Kind: coord.MigrationResize, Status: coord.MigrationPending, Tenant: "shop", From: 3,
				To: 5, CreatedAt: at,
			},
		}
	})
	wantTopology(t, m, "every field", first, a, b)
	// A new topology replaces all parts of the old one, and parts may become
	// smaller.
	second := coord.Topology{Version: 2, Epoch: 1, Gone: []string{"x"}}
	if err := b.SetTopology(m.ctx, coord.TopologyStep{Next: second}); err != nil {
		t.Fatal(err)
	}
	wantTopology(t, m, "replaced", second, a, b)
	large := step(t, m, a, func(s *coord.TopologyStep) {
		for i := range 5000 {
			s.Next.Nodes = append(s.Next.Nodes, member(fmt.Sprintf("node-%06d", i)))
		}
	})
	wantTopology(t, m, "five thousand nodes", large, a, b)
	err := a.SetTopology(m.ctx, coord.TopologyStep{Next: coord.Topology{Version: 4, Epoch: math.MaxInt64 + 1}})
	if err == nil || errors.Is(err, coord.ErrMetadataUnavailable) || errors.Is(err, coord.ErrMigrationConflict) {
		t.Errorf("an epoch out of range: got %v, want a plain error", err)
	}
	wantTopology(t, m, "after what was rejected", large, a, b)
}

func outdatedVersion(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	step(t, m, a, nil)
	want := step(t, m, b, func(s *coord.TopologyStep) { s.Next.Nodes = []coord.StorageNode{member("x")} })
	shop := mustCreate(t, m, a, "shop", 3)
	for name, h := range map[string]coord.Metadata{"the same handle": b, "another handle": a} {
		for _, version := range []uint64{0, 1, 2, 4, math.MaxInt64, math.MaxInt64 + 1, math.MaxUint64} {
			err := h.SetTopology(m.ctx, coord.TopologyStep{
				Next:   coord.Topology{Version: version, Epoch: 9, Nodes: []coord.StorageNode{member("z")}},
				Resize: &coord.Resize{Tenant: "shop", Keyspace: "shop", ReplicationFactor: 1},
			})
			wantErr(t, fmt.Sprintf("version %d by %s", version, name), err, coord.ErrMigrationConflict)
			if errors.Is(err, coord.ErrMetadataUnavailable) {
				t.Errorf("version %d by %s: a response must not pass for the lack of one: %v", version, name, err)
			}
		}
		wantTopology(t, m, "after rejected steps", want, h)
		wantTenant(t, m, shop, h)
	}
}

// concurrentTopologyChanges takes n steps from the same version at the same
// time. Exactly one must succeed, and its topology must be kept.
func concurrentTopologyChanges(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const callers = 8
	mustCreate(t, m, handles[0], "shop", 100)
	for round := range uint64(3) {
		winner := -1
		for i, err := range concurrently(callers, func(i int) error {
			return handles[i%2].SetTopology(m.ctx, coord.TopologyStep{
				Next:   coord.Topology{Version: round + 1, Epoch: round + 1, Gone: []string{fmt.Sprint(i)}},
				Resize: &coord.Resize{Tenant: "shop", Keyspace: "shop", ReplicationFactor: 1 + i},
			})
		}) {
			switch {
			case err != nil:
				wantErr(t, "a loser", err, coord.ErrMigrationConflict)
			case winner >= 0:
				t.Errorf("callers %d and %d both took version %d", winner, i, round+1)
			default:
				winner = i
			}
		}
		wantTopology(t, m, "after callers at once",
			coord.Topology{Version: round + 1, Epoch: round + 1, Gone: []string{fmt.Sprint(winner)}}, handles...)
		if shop, err := handles[0].Tenant(m.ctx, "shop"); err != nil || shop.ReplicationFactor != 1+winner {
			t.Errorf("caller %d took the step, and the tenant is %+v, %v", winner, shop, err)
		}
	}
	// A caller that reads the topology again and retries must succeed.
	for _, err := range concurrently(callers, func(i int) error {
		h := handles[i%2]
		for {
			next, err := h.Topology(m.ctx)
			if err != nil {
				return err
			}
			next.Version++
			next.Gone = append(next.Gone, fmt.Sprintf("again-%d", i))
			if err = h.SetTopology(m.ctx, coord.TopologyStep{Next: next}); !errors.Is(err, coord.ErrMigrationConflict) {
				return err
			}
		}
	}) {
		if err != nil {
			t.Fatal(err)
		}
	}
	if topology := mustTopology(t, m, handles[1]); topology.Version != 3+callers || len(topology.Gone) != 1+callers {
		t.Errorf("got version %d with %q, want version %d with a trace of each of %d callers",
			topology.Version, topology.Gone, 3+callers, callers)
	}
}

// topologySnapshot takes steps in which every part contains the epoch. No
// reader may see parts of two steps.
func topologySnapshot(t *testing.T, m *metadataTest) {
	writer := m.open(t)
	readers := []coord.Metadata{writer, m.open(t)}
	take := func(epoch uint64) error {
		node := member("x")
		node.VirtualNodes = int(epoch)
		return writer.SetTopology(m.ctx, coord.TopologyStep{
			Next:   coord.Topology{Version: epoch, Epoch: epoch, Nodes: []coord.StorageNode{node}},
			Resize: &coord.Resize{Tenant: "shop", Keyspace: "shop", ReplicationFactor: int(epoch)},
		})
	}
	mustCreate(t, m, writer, "shop", 1)
	mustCreate(t, m, writer, "other", 1)
	if err := take(1); err != nil {
		t.Fatal(err)
	}
	const changes = 60
	written := make(chan struct{})
	var group sync.WaitGroup
	for _, reader := range readers {
		group.Go(func() {
			var last uint64
			for done := false; !done; {
				select {
				case <-written:
					done = true // check the final state once more
				default:
				}
				topology, err := reader.Topology(m.ctx)
				tenant, err2 := reader.Tenant(m.ctx, "shop")
				tenants, err3 := reader.Tenants(m.ctx, "", 10)
				if err := errors.Join(err, err2, err3); err != nil {
					t.Error(err)
					return
				}
				if len(topology.Nodes) != 1 || uint64(topology.Nodes[0].VirtualNodes) != topology.Epoch ||
					topology.Version != topology.Epoch || topology.Epoch < last {
					t.Errorf("after epoch %d a reader saw the topology %+v", last, topology)
					return
				}
				if uint64(tenant.ReplicationFactor) != tenant.AsOf || tenant.Since != tenant.AsOf ||
					tenant.AsOf < topology.Epoch {
					t.Errorf("after epoch %d a reader saw the tenant %+v", topology.Epoch, tenant)
					return
				}
				if len(tenants) != 2 || tenants[0].AsOf != tenants[1].AsOf || tenants[1].Since != tenants[1].AsOf ||
					uint64(tenants[1].ReplicationFactor) != tenants[1].AsOf || tenants[1].AsOf < tenant.AsOf {
					t.Errorf("after epoch %d a reader saw the tenants %+v", tenant.AsOf, tenants)
					return
				}
				last = tenants[1].AsOf
			}
			if last != changes {
				t.Errorf("the last epoch read is %d, want %d", last, changes)
			}
		})
	}
	for epoch := uint64(2); epoch <= changes; epoch++ {
		if err := take(epoch); err != nil {
			t.Errorf("step to epoch %d: %v", epoch, err)
			break
		}
	}
	close(written)
	group.Wait()
}
