package operations_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// world is a cluster of three nodes, whose coordinators know nothing about the nodes unless a test says so.
type world struct {
	*cluster.Cluster
	t       *testing.T
	cleanup func(func())
}

type option = func(*engine.Options)

func inWorld(t *testing.T, config cluster.Config, test func(world)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) { test(world{cluster.New(t, config), t, t.Cleanup}) })
}

// try runs a scenario on a cluster that is founded already, and returns the failures.
func try(t *testing.T, scenario func(world)) error {
	return cluster.Try(t, cluster.Config{}, func(c *cluster.Cluster) {
		last := func() {}
		defer func() { last() }()
		for _, co := range c.Coordinators {
			co.Crash()
		}
		scenario(world{c, t, func(f func()) { last = f }})
	})
}

func (w world) start(options ...option) *cluster.Coordinator {
	return w.AddCoordinator(func(o *engine.Options) {
		o.Seeds = nil
		o.LastTopology = coord.Topology{}
		for _, set := range options {
			set(o)
		}
	})
}

// found starts a coordinator on the usual store, makes the nodes members, and writes a key.
func (w world) found(options ...option) *cluster.Coordinator {
	co := w.start(options...)
	if w.Topology().Version == 0 {
		w.Bootstrap()
	}
	w.Put("k", "v")
	return co
}

func (w world) seeds(o *engine.Options) {
	for _, n := range w.Nodes() {
		o.Seeds = append(o.Seeds, n.Registration())
	}
}

// emptyStore returns an option that gives coordinators one new store, and that store.
func (w world) emptyStore() (option, *sqlite.Store) {
	store, err := sqlite.Open(w.Context(), sqlite.Options{Path: filepath.Join(w.t.TempDir(), "metadata.db")})
	w.Must(err)
	w.cleanup(func() {
		for _, co := range w.Coordinators {
			co.Crash()
		}
		w.Must(store.Close())
	})
	return func(o *engine.Options) {
		o.Metadata = store
		o.Hints = store
	}, store
}

// together starts the coordinators at the same moment, after a fault that finds all of them down.
func together(fault func(), coordinators ...*cluster.Coordinator) {
	for _, co := range coordinators {
		co.Crash()
	}
	fault()
	var all sync.WaitGroup
	for _, co := range coordinators {
		all.Go(co.Start)
	}
	all.Wait()
}

func (w world) loseStore() { w.RevertMetadata(w.EmptyDump()) }

func (w world) create(co *cluster.Coordinator, id string) error {
	_, err := co.Engine().Tenants.CreateTenant(w.Context(), coord.TenantSpec{ID: id, ReplicationFactor: 3})
	return err
}

func fenced(co *cluster.Coordinator) error { return co.Engine().Counters().Catalog.Fenced }

func (w world) wantServes(co *cluster.Coordinator, tenant string) {
	_, err := co.Engine().KV.Write(w.Context(), coord.Free{},
		coord.WriteRequest{Tenant: tenant, Key: co.ID, Value: []byte("v")})
	found, failure := co.Engine().Locks.Read(w.Context(), coord.Free{},
		coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
	if err != nil || failure != nil || string(found.Value) != "v" {
		w.Fatalf("%s: write to %s: %v; read: %q, %v", co.ID, tenant, err, found.Value, failure)
	}
}

// wantOrders checks that a coordinator has the keys, and comes to create a tenant.
func (w world) wantOrders(co *cluster.Coordinator, tenant string) {
	w.Until(co.ID+" creates a tenant", func() bool { return w.create(co, tenant) == nil })
	w.wantServes(co, tenant)
}

func (w world) wantFenced(co *cluster.Coordinator, reason string) {
	err := w.create(co, "refused")
	if !errors.Is(err, coord.ErrFenced) || !errors.Is(err, coord.ErrMetadataUnavailable) {
		w.Fatalf("%s creates a tenant: got %v, want ErrFenced", co.ID, err)
	}
	text := fmt.Sprint(fenced(co))
	if !strings.Contains(text, reason) || !strings.Contains(text, "coordinator recover") {
		w.Fatalf("%s: the status says %q, want %q and the way out", co.ID, text, reason)
	}
}

func (w world) recover(co *cluster.Coordinator) {
	_, err := co.Engine().Cluster.Recover(w.Context(), []coord.StorageNode{{Host: "n1", Port: 1}}, false)
	w.Must(err)
}

func emptyStoreWaitsForRecover(w world) {
	c1 := w.found()
	c2 := w.start()
	w.Node("n3").Crash()
	for round := range 2 {
		before := w.Topology()
		w.loseStore()
		time.Sleep(40 * time.Second)
		for _, co := range []*cluster.Coordinator{c1, c2} {
			w.wantFenced(co, "it is empty")
			w.wantServes(co, cluster.Tenant)
		}
		w.recover(c1)
		w.wantOrders(c1, fmt.Sprint("a", round))
		w.wantOrders(c2, fmt.Sprint("b", round))
		if after := w.Topology(); after.Store == before.Store || after.Cluster != before.Cluster {
			w.Errorf("store %q of cluster %s became %q of %s", before.Store, before.Cluster, after.Store, after.Cluster)
		}
	}
}

func TestCatalog_EmptyStoreWaitsForRecover(t *testing.T) {
	t.Parallel()
	if err := try(t, emptyStoreWaitsForRecover); err != nil {
		t.Error(err)
	}
}

func TestCatalog_StartWithAnEmptyStoreLeavesTheRealOneAlone(t *testing.T) {
	for _, source := range []string{"seeds", "last topology"} {
		t.Run(source, func(t *testing.T) {
			inWorld(t, cluster.Config{}, func(w world) {
				c1 := w.found()
				leads := w.seeds
				if source != "seeds" {
					leads = func(o *engine.Options) { o.LastTopology = w.Topology() }
				}
				mistyped, store := w.emptyStore()
				c2 := w.start(leads, mistyped)
				w.Node("n3").Crash()
				w.wantServes(c2, cluster.Tenant)
				time.Sleep(5 * time.Second)
				w.wantFenced(c2, "coordinator recover n1:1 n2:1 n3:1")
				w.Must(w.create(c1, "shop"))
				w.wantServes(c2, "shop")
				if backlogs, err := store.Backlogs(w.Context()); err != nil || len(backlogs) > 0 {
					t.Errorf("the wrong store has the hints %v: %v", backlogs, err)
				}
			})
		})
	}
}

func TestCatalog_MinorityOfAClusterPreventsFounding(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		co := w.found(w.seeds)
		together(func() {
			w.loseStore()
			w.Node("n1").Crash()
			w.Node("n2").SetReach(cluster.Silent)
		}, co)
		time.Sleep(10 * time.Second)
		w.wantFenced(co, "it is empty")
		_, err := co.Engine().Members.RegisterNode(w.Context(), w.Node("n1").Registration())
		if err == nil || w.Topology().Version != 0 {
			t.Fatalf("a second cluster was founded: %v", err)
		}
		w.Node("n1").Start()
		w.recover(co)
		w.wantOrders(co, "shop")
	})
}

func TestCatalog_RecoverChoosesAmongNodesThatDisagree(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		co := w.found(w.seeds)
		together(func() {
			for i, n := range w.Nodes() {
				ring := w.Topology()
				ring.Epoch++
				ring.Nodes[0].VirtualNodes += i
				encoded, err := ring.Encode()
				w.Must(err)
				_, err = n.Store().Catalog(w.Context(), coord.CatalogRequest{TopologyID: ring.ID(), Topology: encoded})
				w.Must(err)
			}
			w.loseStore()
		}, co)
		time.Sleep(10 * time.Second)
		w.wantFenced(co, "confirm no cluster")
		w.recover(co)
		w.wantOrders(co, "shop")
	})
}

func formerStoreIsFenced(w world) {
	c1 := w.found(w.seeds)
	mistyped, _ := w.emptyStore()
	c2 := w.start(w.seeds, mistyped)
	w.recover(c2)
	w.Must(w.create(c2, "shop"))
	w.wantFenced(c1, "another store")
	w.wantServes(c1, "shop")
	together(func() {}, c1)
	w.wantServes(c1, "shop")
	time.Sleep(40 * time.Second)
	w.wantFenced(c1, "another store")
	if c1.Engine().Status(w.Context()).Maintenance.LeaseHolder {
		w.Errorf("the coordinator of the former store runs the maintenance")
	}

	w.recover(c1)
	w.Must(w.create(c1, "bank"))
	w.wantServes(c1, "shop")
	w.wantFenced(c2, "another store")
	w.wantServes(c2, "bank")
}

func silentClusterIsNotFoundedAgain(w world) {
	co := w.found(w.seeds)
	together(func() {
		w.loseStore()
		for _, n := range w.Nodes() {
			n.SetReach(cluster.Silent)
		}
	}, co)
	_, err := co.Engine().Members.RegisterNode(w.Context(), w.Node("n1").Registration())
	if !errors.Is(err, coord.ErrNotFounded) {
		w.Fatalf("register a node: got %v, want ErrNotFounded", err)
	}
	w.Heal()
	w.recover(co)
	w.wantOrders(co, "shop")
}

func TestCatalog_FormerStoreIsFenced(t *testing.T) {
	t.Parallel()
	if err := try(t, formerStoreIsFenced); err != nil {
		t.Error(err)
	}
}

func TestCatalog_SilentClusterIsNotFoundedAgain(t *testing.T) {
	t.Parallel()
	if err := try(t, silentClusterIsNotFoundedAgain); err != nil {
		t.Error(err)
	}
}

func TestCatalog_RestoredDumpKeepsItsIdentity(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		co := w.found(w.seeds)
		dump := w.DumpMetadata()
		before := w.Topology()
		w.Must(w.create(co, "shop"))
		together(func() { w.RevertMetadata(dump) }, co)
		w.wantServes(co, "shop")
		w.wantOrders(co, "bank")
		if after := w.Topology(); after.Store != before.Store || after.Epoch != before.Epoch {
			t.Errorf("store %q at epoch %d became %q at %d", before.Store, before.Epoch, after.Store, after.Epoch)
		}
	})
}

func foundingWaitsForAllConfiguredNodes(w world) {
	w.Node("n2").Crash()
	all := []*cluster.Coordinator{w.start(w.seeds), w.start(w.seeds), w.start(w.seeds)}
	w.Node("n3").SetReach(cluster.Silent)
	_, err := all[0].Engine().Members.RegisterNode(w.Context(), w.Node("n1").Registration())
	if !errors.Is(err, coord.ErrNotFounded) || !strings.Contains(err.Error(), "waiting for n2 at n2:1, n3 at n3:1") ||
		w.Topology().Version != 0 {
		w.Fatalf("got %v, want ErrNotFounded with the silent nodes", err)
	}
	w.Node("n2").Start()
	w.Heal()
	errs := make([]error, len(all))
	var registering sync.WaitGroup
	for i, co := range all {
		registering.Go(func() {
			for _, n := range w.Nodes() {
				_, err := co.Engine().Members.RegisterNode(w.Context(), n.Registration())
				errs[i] = errors.Join(errs[i], err)
			}
		})
	}
	registering.Wait()
	w.Must(errors.Join(errs...))
	w.Until("the cluster has three members and a store", func() bool {
		now := w.Topology()
		return now.Members() == 3 && now.Store != ""
	})
	w.Must(w.create(all[0], cluster.Tenant))
	w.Put("k", "v")
	for _, co := range all {
		w.wantOrders(co, co.ID)
	}
}

func TestCatalog_FoundingWaitsForAllConfiguredNodes(t *testing.T) {
	inWorld(t, cluster.Config{}, foundingWaitsForAllConfiguredNodes)
}

// Each coordinator starts after its own node, and registers all nodes, like processes that have both roles.
func TestCatalog_ProcessesThatStartInTurnFoundOneCluster(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		for _, n := range w.Nodes() {
			n.Crash()
		}
		for i, own := range w.Nodes() {
			own.Start()
			co := w.start(w.seeds)
			if waits := co.Engine().Counters().Catalog.NotFounded; (waits == nil) != (i == 2) {
				t.Fatalf("%s waits: %v", co.ID, waits)
			}
			for _, n := range w.Nodes() {
				if _, err := co.Engine().Members.RegisterNode(w.Context(), n.Registration()); (err == nil) != (i == 2) {
					t.Fatalf("%s registers %s: %v", co.ID, n.ID, err)
				}
			}
		}
		w.Must(w.create(w.Coordinators[0], cluster.Tenant))
		w.Put("k", "v")
		for _, co := range w.Coordinators {
			w.wantOrders(co, co.ID)
			w.Until(co.ID+" waits no longer", func() bool { return co.Engine().Counters().Catalog.NotFounded == nil })
		}
	})
}

// Two of the three configured nodes have new disks, and the third has the cluster.
func TestCatalog_OneNodeOfAClusterPreventsFounding(t *testing.T) {
	inWorld(t, cluster.Config{}, func(w world) {
		co := w.found(w.seeds)
		w.Converge()
		together(func() {
			w.loseStore()
			w.Node("n1").LoseDisk()
			w.Node("n2").LoseDisk()
		}, co)
		_, err := co.Engine().Members.RegisterNode(w.Context(), w.Node("n1").Registration())
		if !errors.Is(err, coord.ErrFenced) || w.Topology().Version != 0 {
			t.Fatalf("got %v and version %d, want ErrFenced and an empty store", err, w.Topology().Version)
		}
	})
}

// deaf is a storage node that no topology reaches.
type deaf struct{ coord.Replica }

func (d deaf) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.CatalogRequest); ok && req.Topology != nil {
		return nil, coord.ErrReplicaUnavailable
	}
	return d.Replica.Ask(ctx, h, req)
}
