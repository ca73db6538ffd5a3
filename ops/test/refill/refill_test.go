package refill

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

func run(t *testing.T, config cluster.Config, test func(world)) {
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
		o.Seeds, o.LastTopology = nil, coord.Topology{}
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
	return func(o *engine.Options) { o.Metadata, o.Hints = store, store }, store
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
	_, err := co.Engine().Tenants.CreateTenant(w.Context(), id, 3)
	return err
}

func fenced(co *cluster.Coordinator) error { return co.Engine().Counters().Catalog.Fenced }

func (w world) wantServes(co *cluster.Coordinator, tenant string) {
	_, err := co.Engine().KV.Write(w.Context(), coord.WriteRequest{Tenant: tenant, Key: co.ID, Value: []byte("v")})
	found, failure := co.Engine().Transactions.Read(w.Context(), coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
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
	if text := fmt.Sprint(fenced(co)); !strings.Contains(text, reason) || !strings.Contains(text, "coordinator recover") {
		w.Fatalf("%s: the status says %q, want %q and the way out", co.ID, text, reason)
	}
}

func (w world) recover(co *cluster.Coordinator) {
	_, err := co.Engine().Cluster.Recover(w.Context(), []coord.StorageNode{{Host: "n1", Port: 1}}, false)
	w.Must(err)
}

func TestRunningCoordinatorsGiveAnEmptyStoreANewIdentity(t *testing.T) {
	run(t, cluster.Config{}, func(w world) {
		c1, c2 := w.found(), w.start()
		w.Node("n3").Crash()
		for round := range 2 {
			before := w.Topology()
			w.loseStore()
			w.wantOrders(c1, fmt.Sprint("a", round))
			w.wantOrders(c2, fmt.Sprint("b", round))
			if after := w.Topology(); before.Store == "" || after.Store == before.Store || after.Cluster != before.Cluster {
				t.Errorf("store %q of cluster %s became %q of %s", before.Store, before.Cluster, after.Store, after.Cluster)
			}
		}
	})
}

func TestStartingCoordinatorsRefillTheStore(t *testing.T) {
	for _, source := range []string{"seeds", "last topology"} {
		t.Run(source, func(t *testing.T) {
			run(t, cluster.Config{}, func(w world) {
				var last coord.Topology
				leads := w.seeds
				if source != "seeds" {
					leads = func(o *engine.Options) { o.LastTopology = last }
				}
				all := []*cluster.Coordinator{w.found(leads), w.start(leads), w.start(leads)}
				for round, starting := range [][]*cluster.Coordinator{all, all[:1]} {
					for _, co := range all {
						co.Crash()
					}
					last = w.Topology()
					together(w.loseStore, starting...)
					for _, co := range starting {
						w.wantServes(co, cluster.Tenant)
						w.Must(w.create(co, fmt.Sprint(co.ID, "-", round)))
					}
					if now := w.Topology(); now.Epoch != last.Epoch+1 {
						t.Errorf("epoch %d became %d, want one new epoch", last.Epoch, now.Epoch)
					}
				}
			})
		})
	}
}

func TestRefillWaitsForAMajority(t *testing.T) {
	run(t, cluster.Config{}, func(w world) {
		co := w.found(w.seeds)
		together(func() {
			w.loseStore()
			w.Node("n1").Crash()
			w.Node("n2").SetReach(cluster.Silent)
		}, co)
		time.Sleep(10 * time.Second)
		w.wantFenced(co, "majority")
		if _, err := co.Engine().Members.RegisterNode(w.Context(), w.Node("n1").Registration()); err == nil || w.Topology().Version != 0 {
			t.Fatalf("a second cluster was founded: %v", err)
		}
		w.Node("n1").Start()
		w.wantOrders(co, "shop")
	})
}

func TestNodesThatDisagreeDoNotRefill(t *testing.T) {
	run(t, cluster.Config{}, func(w world) {
		co := w.found(w.seeds)
		together(func() {
			for i, n := range w.Nodes() {
				ring := w.Topology()
				ring.Epoch++
				ring.Nodes[0].VirtualNodes += i
				encoded, err := ring.Encode()
				w.Must(err)
				_, err = n.Store().Catalog(w.Context(), coord.CatalogRequest{Stamp: ring.Stamp(), Topology: encoded})
				w.Must(err)
			}
			w.loseStore()
		}, co)
		time.Sleep(10 * time.Second)
		w.wantFenced(co, "do not agree")
		w.recover(co)
		w.wantOrders(co, "shop")
	})
}

func formerStoreIsFenced(w world) {
	c1 := w.found(w.seeds)
	mistyped, _ := w.emptyStore()
	c2 := w.start(w.seeds, mistyped)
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
	if _, err := co.Engine().Members.RegisterNode(w.Context(), w.Node("n1").Registration()); !errors.Is(err, coord.ErrNotFounded) {
		w.Fatalf("register a node: got %v, want ErrNotFounded", err)
	}
	w.Heal()
	w.wantOrders(co, "shop")
}

func TestFormerStoreIsFenced(t *testing.T) {
	t.Parallel()
	if err := try(t, formerStoreIsFenced); err != nil {
		t.Error(err)
	}
}

func TestSilentClusterIsNotFoundedAgain(t *testing.T) {
	t.Parallel()
	if err := try(t, silentClusterIsNotFoundedAgain); err != nil {
		t.Error(err)
	}
}

func TestOneOfTwoEmptyStoresWins(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			run(t, cluster.Config{Seed: seed}, func(w world) {
				w.found().Crash()
				stores := []option{func(*engine.Options) {}, func(*engine.Options) {}}
				rivals := make([]*cluster.Coordinator, len(stores))
				for i := range rivals {
					rivals[i] = w.start(w.seeds, func(o *engine.Options) { stores[i](o) })
				}
				together(func() {
					for i := range stores {
						stores[i], _ = w.emptyStore()
					}
				}, rivals...)
				winners := map[string]bool{}
				for round := range 5 {
					for _, co := range rivals {
						if w.create(co, fmt.Sprint(co.ID, "-", round)) == nil {
							winners[co.ID] = true
						}
					}
					time.Sleep(3 * time.Second)
				}
				if len(winners) != 1 {
					t.Fatalf("changes were acknowledged by %v, want one coordinator", winners)
				}
				for _, co := range rivals {
					if w.wantServes(co, cluster.Tenant); !winners[co.ID] {
						w.wantFenced(co, "another store")
					}
				}
			})
		})
	}
}

func TestRestoredDumpKeepsItsIdentity(t *testing.T) {
	run(t, cluster.Config{}, func(w world) {
		co := w.found(w.seeds)
		dump, before := w.DumpMetadata(), w.Topology()
		w.Must(w.create(co, "shop"))
		together(func() { w.RevertMetadata(dump) }, co)
		w.wantServes(co, "shop")
		w.wantOrders(co, "bank")
		if after := w.Topology(); after.Store != before.Store || after.Epoch != before.Epoch {
			t.Errorf("store %q at epoch %d became %q at %d", before.Store, before.Epoch, after.Store, after.Epoch)
		}
	})
}

func TestStoresOfClusterVersion1(t *testing.T) {
	run(t, cluster.Config{Supports: coord.ClusterVersions{Oldest: 1, Newest: 1}}, func(w world) {
		c1 := w.found(w.seeds)
		w.loseStore()
		w.wantOrders(c1, "shop")
		if now := w.Topology(); now.Store != "" || now.ClusterVersion() != 1 {
			t.Errorf("store %q at cluster version %d, want none at 1", now.Store, now.ClusterVersion())
		}
		// Nothing could fence c1's store, so only an operator may fill another one.
		mistyped, _ := w.emptyStore()
		c2 := w.start(w.seeds, mistyped)
		w.wantFenced(c2, "cluster version 2")
		w.wantServes(c2, "shop")
		c1.Crash()
		w.recover(c2)
		w.wantOrders(c2, "bank")
	})
}

func foundingWaitsForAllConfiguredNodes(w world) {
	w.Node("n2").Crash()
	all := []*cluster.Coordinator{w.start(w.seeds), w.start(w.seeds), w.start(w.seeds)}
	w.Node("n3").SetReach(cluster.Silent)
	_, err := all[0].Engine().Members.RegisterNode(w.Context(), w.Node("n1").Registration())
	if !errors.Is(err, coord.ErrNotFounded) || !strings.Contains(err.Error(), "waiting for n2 at n2:1, n3 at n3:1") || w.Topology().Version != 0 {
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
	w.Until("the cluster has three members and a store", func() bool { now := w.Topology(); return now.Members() == 3 && now.Store != "" })
	w.Must(w.create(all[0], cluster.Tenant))
	w.Put("k", "v")
	for _, co := range all {
		w.wantOrders(co, co.ID)
	}
}

func TestFoundingWaitsForAllConfiguredNodes(t *testing.T) {
	run(t, cluster.Config{}, foundingWaitsForAllConfiguredNodes)
}

// Each coordinator starts after its own node, and registers all nodes, like processes that have both roles.
func TestProcessesThatStartInTurnFoundOneCluster(t *testing.T) {
	run(t, cluster.Config{}, func(w world) {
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
func TestOneNodeOfAClusterPreventsFounding(t *testing.T) {
	run(t, cluster.Config{}, func(w world) {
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

// unfillable is a metadata store that fails at the last step of a refill.
type unfillable struct{ coord.Metadata }

func (unfillable) Restore(context.Context, coord.Restoration) error {
	return coord.ErrMetadataUnavailable
}

// deaf is a storage node that no topology reaches.
type deaf struct{ coord.Replica }

func (d deaf) Catalog(ctx context.Context, req coord.CatalogRequest) (coord.CatalogResponse, error) {
	if req.Topology != nil {
		return coord.CatalogResponse{}, coord.ErrReplicaUnavailable
	}
	return d.Replica.Catalog(ctx, req)
}

// The coordinator of a new store dies when some nodes have the store's identity, but the store is still empty.
func TestCrashDuringARefill(t *testing.T) {
	for reached := range 4 {
		t.Run(fmt.Sprint(reached, " nodes"), func(t *testing.T) {
			run(t, cluster.Config{}, func(w world) {
				c1 := w.found(w.seeds)
				c1.Crash()
				before, dying := w.Topology(), true
				other, store := w.emptyStore()
				c2 := w.start(w.seeds, other, func(o *engine.Options) {
					if connect := o.Connect; dying {
						o.Metadata = unfillable{o.Metadata}
						o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
							r, err := connect(n)
							if n.ID > fmt.Sprint("n", reached) {
								r = deaf{r}
							}
							return r, err
						}
					}
				})
				c2.Crash()
				claims := 0
				for _, n := range w.Nodes() {
					if who, err := n.Store().Describe(w.Context()); err == nil && who.Epoch > before.Epoch {
						claims++
					}
				}
				if held, err := store.Topology(w.Context()); err != nil || held.Version != 0 || claims != reached {
					t.Fatalf("at the crash, %d nodes have the new epoch, and the store has version %d: %v", claims, held.Version, err)
				}

				c1.Start()
				if w.wantServes(c1, cluster.Tenant); reached == 0 {
					w.Must(w.create(c1, "early"))
				} else {
					w.wantFenced(c1, "another store")
				}
				dying = false
				c2.Start()
				w.Must(w.create(c2, "shop"))
				w.wantFenced(c1, "another store")
				if w.wantServes(c1, "shop"); reached == 0 {
					w.wantServes(c2, "early")
				}
			})
		})
	}
}
