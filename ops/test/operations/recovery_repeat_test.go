package operations_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// The first attempt is stored, but reaches no node. Every later command finds nothing left to change.
func TestCatalog_RepeatedCommandsWaitForAMajority(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		co := w.found()
		e := co.Engine()
		n4 := w.NewNode()
		for _, n := range w.Nodes() {
			n.Intercept(deaf{n.Store()})
		}
		add := func() error { _, err := e.Members.AddNode(w.Context(), n4.Registration()); return err }
		want := func(what string, err error) {
			if !errors.Is(err, coord.ErrNoQuorum) {
				t.Errorf("%s: got %v, want ErrNoQuorum", what, err)
			}
		}
		want("add", add())
		w.Must(e.Cluster.Refresh(w.Context()))
		if e.Cluster.View().Topology.Node(n4.ID) == nil {
			t.Fatal("the first attempt was not stored")
		}
		want("add again", add())
		if err := add(); !errors.Is(err, coord.ErrUnconfirmed) {
			t.Errorf("got %v, want ErrUnconfirmed, after which -accept-data-loss goes on", err)
		}
		_, _, err := e.Members.SetReplicationFactor(w.Context(), cluster.Tenant, 3)
		want("keep the replication factor", err)
		_, err = e.Members.AcceptOlder(w.Context(), []string{"n1"})
		want("accept a disk", err)
		co.Metadata.Set(cluster.Rejected)
		w.Until("the outage is noticed", e.Cluster.Catalog().Reader().StoreDown)
		want("add again without the store", add())
		for _, n := range w.Nodes() {
			n.Intercept(n.Store())
		}
		w.Must(add())
	})
}

func TestCatalog_IdleCoordinatorNoticesTheFence(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		noticed := func(co *cluster.Coordinator) {
			time.Sleep(5 * time.Second)
			if err := co.Engine().Status(w.Context()).Catalog.Fenced; !errors.Is(err, coord.ErrFenced) {
				t.Errorf("%s: the status has %v, want ErrFenced", co.ID, err)
			}
		}
		c1 := w.found(w.seeds)
		time.Sleep(5 * time.Second)
		mistyped, _ := w.emptyStore()
		c2 := w.start(w.seeds, mistyped)
		w.recover(c2)
		noticed(c1)
		w.recover(c1)
		noticed(c2)
	})
}

func TestCatalog_SilentNodesOfTheLastTopologyPreventFounding(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		var last coord.Topology
		co := w.found(func(o *engine.Options) { o.LastTopology = last })
		last = w.Topology()
		old := w.Nodes()
		together(func() {
			w.loseStore()
			for _, n := range old {
				n.SetReach(cluster.Silent)
			}
		}, co)
		fresh := w.NewNode().Registration()
		_, err := co.Engine().Members.AddNode(w.Context(), fresh)
		if !errors.Is(err, coord.ErrNotFounded) || !strings.Contains(err.Error(), "topology.json") {
			t.Fatalf("add a node: got %v, want ErrNotFounded with the way out", err)
		}
		if _, _, err := co.Engine().Idempotency.Switch(w.Context(), false); !errors.Is(err, coord.ErrNotFounded) {
			t.Errorf("change the idempotency store: got %v, want ErrNotFounded", err)
		}
		for _, n := range old {
			n.LoseDisk()
		}
		w.Heal()
		w.Eventually("empty nodes allow a new cluster", func() error {
			_, err := co.Engine().Members.AddNode(w.Context(), fresh)
			return err
		})
	})
}
