package operations_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// deployment is the cluster of deploy.md. Machine i runs Coordinators[i] and Nodes()[i].
type deployment struct {
	*cluster.Cluster
	before coord.Topology
}

// settling is longer than all waits of a start.
const settling = 12 * time.Second

func deployed(t *testing.T, scenario func(deployment)) {
	t.Parallel()
	cluster.Run(t, cluster.Config{Coordinators: 3, ClusterStore: true}, func(c *cluster.Cluster) {
		c.Put("order", "paid")
		scenario(deployment{c, c.Topology()})
	})
}

func (s deployment) stop(machine int) {
	s.Coordinators[machine].Crash()
	s.Nodes()[machine].Crash()
}

// restart starts a machine with its right configuration.
func (s deployment) restart(machine int) *cluster.Booted {
	co := s.Coordinators[machine]
	co.Metadata.Set(cluster.Up)
	return s.Boot(cluster.Setup{Coordinator: co, Node: s.Nodes()[machine], Store: s.Metadata, Blocks: s.Nodes()})
}

func emptyDisk(*cluster.Node) cluster.Snapshot { return cluster.EmptyDisk() }

// spares returns the setups of three more machines with the same node ids, whose blocks name only each other.
func (s deployment) spares(
	name string, disk func(*cluster.Node) cluster.Snapshot, store *sqlite.Store,
) []cluster.Setup {
	setups := make([]cluster.Setup, 3)
	nodes := make([]*cluster.Node, 3)
	for i, n := range s.Nodes() {
		host := fmt.Sprint(name, i+1)
		nodes[i] = s.SpareNode(n.ID, host, disk(n))
		setups[i] = cluster.Setup{Coordinator: s.SpareCoordinator(host), Node: nodes[i], Store: store, Blocks: nodes}
	}
	return setups
}

// join starts processes together, and waits until all have joined.
func (s deployment) join(setups ...cluster.Setup) {
	var all []*cluster.Booted
	for _, setup := range setups {
		all = append(all, s.Boot(setup))
	}
	for _, b := range all {
		s.Eventually(b.Coordinator.ID+" joins", b.Err)
	}
}

// anotherCluster founds a second cluster in the same network, with the tenant "other".
func (s deployment) anotherCluster() []cluster.Setup {
	setups := s.spares("other", emptyDisk, s.NewStore(s.EmptyDump()))
	s.join(setups...)
	s.wantChanges(setups[0].Coordinator, "other")
	return setups
}

// wantChanges waits until a coordinator has created a tenant, and written to all of its replicas.
func (s deployment) wantChanges(co *cluster.Coordinator, tenant string) {
	s.Eventually(co.ID+" is healthy", func() error {
		_, err := co.Engine().Tenants.CreateTenant(s.Context(), coord.TenantSpec{ID: tenant, ReplicationFactor: 3})
		if err == nil || errors.Is(err, coord.ErrTenantExists) {
			_, err = co.Engine().KV.Write(s.Context(), coord.Free{},
				coord.WriteRequest{Tenant: tenant, Key: "k", Level: coord.All})
		}
		return err
	})
}

func (s deployment) wantOrder(co *cluster.Coordinator) {
	found, err := co.Engine().Locks.Read(s.Context(), coord.Free{},
		coord.ReadRequest{Tenant: cluster.Tenant, Key: "order"})
	if err != nil || string(found.Value) != "paid" {
		s.Errorf("%s reads %q: %v", co.ID, found.Value, err)
	}
}

// wantUntouched checks that a running cluster has the store, the members and the addresses with which it began.
func (s deployment) wantUntouched(co *cluster.Coordinator, before coord.Topology) {
	describe := func(t coord.Topology) string {
		text := fmt.Sprint("store ", t.Store, ", migrations: ", len(t.Migrations))
		for _, n := range t.Nodes {
			text += fmt.Sprint(", ", n.ID, " ", n.UUID, " at ", n.Address())
		}
		return text
	}
	state := co.Engine().Cluster
	s.Must(state.Catalog().Replicate(s.Context(), ""))
	s.Must(state.Refresh(s.Context()))
	if got, want := describe(state.View().Topology), describe(before); got != want {
		s.Errorf("the cluster of %s has %s, want %s", co.ID, got, want)
	}
}

func (s deployment) wantRefusal(err error, reason string) {
	text := fmt.Sprint(err)
	if !errors.Is(err, coord.ErrWrongCluster) || !strings.Contains(text, reason) || !strings.Contains(text, "restore") {
		s.Errorf("got %v, want a refusal with %q and the advice to restore a backup", err, reason)
	}
}

// wantExit starts a process, which must be refused.
func (s deployment) wantExit(setup cluster.Setup, reason string) {
	b := s.Boot(setup)
	s.Until("the start ends", func() bool { return !errors.Is(b.Err(), cluster.ErrStarting) })
	s.wantRefusal(b.Err(), reason)
}
