package cluster_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ring"
)

func allShops() coord.WatchTenantsRequest { return coord.WatchTenantsRequest{Tenants: "shop-*"} }

// watchTenants runs a watch at the first coordinator, until stop is called.
func watchTenants(
	c *cluster.Cluster, req coord.WatchTenantsRequest, send func(coord.TenantUpdate) error,
) (stop func()) {
	return watchMetered(c, fakemeter.AllFree, req, send)
}

func watchMetered(
	c *cluster.Cluster, meterOf func(string) coord.Meter, req coord.WatchTenantsRequest,
	send func(coord.TenantUpdate) error,
) (stop func()) {
	ctx, cancel := context.WithCancel(c.Context())
	var running sync.WaitGroup
	running.Go(func() {
		err := c.Coordinators[0].Call(ctx, func(ctx context.Context, e *engine.Coordinator) error {
			return e.Watches.WatchTenants(ctx, meterOf, req, send)
		})
		if ctx.Err() == nil {
			c.Errorf("the watch has ended: %v", err)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// copyShops continues the copies of all shops from their tokens.
func copyShops(c *cluster.Cluster, copies *cluster.Copies) (stop func()) {
	req := allShops()
	req.Tokens = copies.Tokens()
	return watchTenants(c, req, copies.Apply)
}

// openShop creates a tenant at the last coordinator, with the keys k0, k1 and so on.
func openShop(c *cluster.Cluster, id string, replicationFactor, keys int) *coord.Tenant {
	e := c.Coordinators[len(c.Coordinators)-1].Engine()
	tenant, err := e.Tenants.CreateTenant(c.Context(), coord.TenantSpec{
		ID: id, ReplicationFactor: replicationFactor, PartitionBy: ring.ByTenant,
	})
	c.Must(err)
	c.Must(fillShop(c, &tenant, "k", keys))
	return &tenant
}

func fillShop(c *cluster.Cluster, tenant *coord.Tenant, prefix string, keys int) error {
	var writes errgroup.Group
	writes.SetLimit(100)
	for i := range keys {
		writes.Go(func() error { return cluster.PutInto(c.Context(), c.Engine(), tenant, fmt.Sprint(prefix, i), "v") })
	}
	return writes.Wait()
}

func replicaOfShop(c *cluster.Cluster, tenant *coord.Tenant) string {
	topology := c.Topology()
	members, err := topology.Ring()
	c.Must(err)
	return replicasOn(members, tenant.Token("k"), 1)[0]
}

func TestWatch_NewTenantsJoinTheirShard(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		openShop(c, "shop-0", 3, 2)
		openShop(c, "other", 3, 2)
		var copies [2]*cluster.Copies
		var requests [2]coord.WatchTenantsRequest
		for i := range copies {
			copies[i] = c.NewCopies()
			requests[i] = coord.WatchTenantsRequest{Tenants: "shop-*", Shard: coord.Shard{Index: i, Count: 2}}
			defer watchTenants(c, requests[i], copies[i].Apply)()
		}
		for i := 1; i < 5; i++ {
			openShop(c, fmt.Sprint("shop-", i), 1+i%3, 2)
		}

		// The shards of these ids follow from SHA-256 alone.
		for i, want := range []string{"[shop-2 shop-3 shop-4]", "[shop-0 shop-1]"} {
			copies[i].AwaitEqual(requests[i])
			expect(c, "tenants of the shard", fmt.Sprint(slices.Sorted(maps.Keys(copies[i].Tokens()))), want)
		}
	}}.run(t)
}

func recreateShop(c *cluster.Cluster, id string) {
	c.Must(c.Coordinators[1].Engine().Tenants.DeleteTenant(c.Context(), id))
	openShop(c, id, 3, 2)
}

func TestWatch_DeletionPrecedesTheSuccessor(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		openShop(c, "shop-a", 3, 3)
		copies := c.NewCopies()
		defer copyShops(c, copies)()
		copies.AwaitEqual(allShops())

		recreateShop(c, "shop-a")
		copies.AwaitEqual(allShops())
		expect(c, "events", copies.Events("shop-a"), "[reset synced deleted reset synced]")
	}}.run(t)
}

var deletionsOutlastDisconnection = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	openShop(c, "shop-again", 3, 3)
	openShop(c, "shop-gone", 3, 3)
	openShop(c, "shop-stays", 3, 3)
	copies := c.NewCopies()
	stop := copyShops(c, copies)
	copies.AwaitEqual(allShops())
	stop()

	recreateShop(c, "shop-again")
	recreateShop(c, "shop-again")
	c.Must(c.Engine().Tenants.DeleteTenant(c.Context(), "shop-gone"))
	c.Coordinators[0].Crash()
	c.Coordinators[0].Start()

	defer copyShops(c, copies)()
	copies.AwaitEqual(allShops())
	expect(c, "events of the id with a successor", copies.Events("shop-again"), "[reset synced deleted reset synced]")
	expect(c, "events of the deleted tenant", copies.Events("shop-gone"), "[reset synced deleted]")
	expect(c, "events of the other tenant", copies.Events("shop-stays"), "[reset synced]")
}}

func TestWatch_DeletionsOutlastADisconnection(t *testing.T) { deletionsOutlastDisconnection.run(t) }

var halfListedTenantIsDeleted = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	openShop(c, "shop-a", 3, 3)
	copies := c.NewCopies()
	var listed atomic.Bool
	stop := watchTenants(c, allShops(), func(u coord.TenantUpdate) error {
		if listed.Load() {
			return nil // The connection has broken.
		}
		listed.Store(len(u.Keys) > 0)
		return copies.Apply(u)
	})
	c.Until("the listing has sent a key", listed.Load)
	stop()

	recreateShop(c, "shop-a")
	defer copyShops(c, copies)()
	copies.AwaitEqual(allShops())
	expect(c, "events", copies.Events("shop-a"), "[reset deleted reset synced]")
}}

func TestWatch_ReportsTheDeletionOfAHalfListedTenant(t *testing.T) { halfListedTenantIsDeleted.run(t) }

var strangeTokensAreErrors = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	openShop(c, "shop-a", 3, 1)
	openShop(c, "shop-b", 3, 1)
	copies := c.NewCopies()
	stop := copyShops(c, copies)
	copies.AwaitEqual(allShops())
	stop()
	recreateShop(c, "shop-a")
	recreateShop(c, "shop-b")

	ofA := copies.Tokens()["shop-a"]
	ofOtherCluster := slices.Clone(ofA)
	ofOtherCluster[1]++
	req := allShops()
	req.Tokens = map[string][]byte{"shop-a": ofOtherCluster, "shop-b": ofA, "shop-never": ofA, "ignored": {7}}
	strange := c.NewCopies()
	defer watchTenants(c, req, strange.Apply)()
	time.Sleep(5 * time.Second)
	for _, id := range []string{"shop-a", "shop-b", "shop-never"} {
		expect(c, "events of "+id, strange.Events(id), "[error]")
	}

	req.Tokens = map[string][]byte{"shop-a": ofA[:len(ofA)-1]}
	err := c.Engine().Watches.WatchTenants(c.Context(), fakemeter.AllFree, req, strange.Apply)
	expectError(c, "a truncated token", err, coord.ErrInvalidRequest)
}}

func TestWatch_StrangeTokensAreNoDeletions(t *testing.T) { strangeTokensAreErrors.run(t) }

func TestWatch_ALostDiskResyncsOnlyItsTenants(t *testing.T) {
	scenario{cluster.Config{Nodes: 6}, func(c *cluster.Cluster) {
		shops := []*coord.Tenant{openShop(c, "shop-0", 3, 2)}
		lost := replicaOfShop(c, shops[0])
		var group []string
		for _, nodes := range c.Groups() {
			if slices.Contains(nodes, lost) {
				group = nodes
			}
		}
		for slices.Contains(group, replicaOfShop(c, shops[len(shops)-1])) {
			shops = append(shops, openShop(c, fmt.Sprint("shop-", len(shops)), 3, 2))
		}
		openShop(c, "shop-five", 5, 2)
		copies := c.NewCopies()
		defer copyShops(c, copies)()
		copies.AwaitEqual(allShops())

		c.Node(lost).LoseDisk()
		c.Await(c.Add(c.Node(lost)))
		for _, shop := range shops {
			c.Must(fillShop(c, shop, "later", 2))
		}
		copies.AwaitEqual(allShops())
		expect(c, "events on the lost disk", copies.Events("shop-0"), "[reset synced reset synced]")
		expect(c, "events in the other group", copies.Events(shops[len(shops)-1].ID), "[reset synced]")
	}}.run(t)
}

// expectPrompt writes a key, which must reach the copy within a second.
func expectPrompt(c *cluster.Cluster, copies *cluster.Copies, tenant *coord.Tenant, key string) {
	c.Must(cluster.PutInto(c.Context(), c.Engine(), tenant, key, "v"))
	time.Sleep(time.Second)
	expect(c, "the copy of "+tenant.ID+" has "+key, copies.Has(tenant.ID, key), true)
}

// More tenants are unreachable than there are permits.
func TestWatch_UnreachableTenantsHoldUpNoOther(t *testing.T) {
	scenario{steadyCluster(), func(c *cluster.Cluster) {
		var unreachable []*coord.Tenant
		healthy := openShop(c, "shop-healthy", 3, 0)
		for i := 0; len(unreachable) < 20; i++ {
			id := fmt.Sprint("shop-", i)
			if replicaOfShop(c, &coord.Tenant{ID: id, PartitionBy: ring.ByTenant}) == "n1" {
				unreachable = append(unreachable, openShop(c, id, 1, 1))
			}
		}
		running := c.NewCopies()
		defer copyShops(c, running)()
		running.AwaitEqual(allShops())

		c.Node("n1").SetReach(cluster.Silent)
		time.Sleep(coord.WatchLag + time.Second) // The coordinator notices the silence.
		starting := c.NewCopies()
		defer copyShops(c, starting)()
		for i := range 3 {
			expectPrompt(c, starting, healthy, fmt.Sprint("a", i))
			expectPrompt(c, running, healthy, fmt.Sprint("b", i))
			time.Sleep(10 * time.Second)
		}
		expect(c, "events of a watch that cannot start", starting.Events(unreachable[0].ID), "[error]")
		expect(c, "events of a silent watch", running.Events(unreachable[0].ID), "[reset synced error]")
		expect(c, "events of the healthy tenant", running.Events(healthy.ID), "[reset synced]")

		c.Heal()
		c.Refresh()
		c.Must(fillShop(c, unreachable[0], "later", 1))
		starting.AwaitEqual(allShops())
		running.AwaitEqual(allShops())
	}}.run(t)
}

// oneReadMeter returns a meter that pays for one read, and then makes its watch pause for ever.
func oneReadMeter(paused *atomic.Int64) coord.Meter {
	var once sync.Once
	m := &fakemeter.Meter{Size: coord.Work{Bytes: 1}}
	m.Delays = func(next coord.Work) time.Duration {
		if next.Bytes == 0 || m.Bytes.Load() == 0 {
			return 0
		}
		once.Do(func() { paused.Add(1) })
		return time.Hour
	}
	return m
}

func TestWatch_PausedTenantsHoldUpNoOther(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		const limited = 20 // That is more than the permits for listings.
		for i := range limited {
			openShop(c, fmt.Sprint("shop-", i), 3, 2)
		}
		var paused atomic.Int64
		meterOf := func(tenant string) coord.Meter {
			if tenant == "shop-free" {
				return coord.Free{}
			}
			return oneReadMeter(&paused)
		}
		copies := c.NewCopies()
		defer watchMetered(c, meterOf, allShops(), copies.Apply)()
		time.Sleep(time.Second / 2)
		expect(c, "paused tenants", paused.Load(), limited)

		expectPrompt(c, copies, openShop(c, "shop-free", 3, 0), "k")
		c.Must(c.Engine().Tenants.DeleteTenant(c.Context(), "shop-0"))
		time.Sleep(time.Second)
		expect(c, "events of a tenant that is deleted in its pause", copies.Events("shop-0"), "[reset deleted]")
	}}.run(t)
}

func TestWatch_AFloodingTenantAdvancesAndHoldsUpNoOther(t *testing.T) {
	tier.Long(t)
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		flooding := openShop(c, "shop-flood", 3, 300)
		quiet := openShop(c, "shop-quiet", 3, 0)
		copies := c.NewCopies()
		var floods atomic.Bool
		floods.Store(true)
		tokens := map[string]bool{}
		var batches, distinct atomic.Int64
		defer watchTenants(c, allShops(), func(u coord.TenantUpdate) error {
			if u.Tenant == flooding.ID && floods.Load() {
				// Each key that arrives is replaced by a new one, so the watch never catches up.
				_ = fillShop(c, flooding, fmt.Sprint("new", batches.Add(1), "/"), len(u.Keys))
				tokens[string(u.Token)] = true
				distinct.Store(int64(len(tokens)))
				time.Sleep(20 * time.Millisecond)
			}
			return copies.Apply(u)
		})()

		expectPrompt(c, copies, quiet, "k")
		c.Until("the flooding tenant's token has advanced", func() bool { return distinct.Load() >= 4 })
		floods.Store(false)
		copies.AwaitEqual(allShops())
	}}.run(t)
}

// As many tenants as there are permits have a batch that takes many messages.
func TestWatch_LongBatchesHoldUpNoOtherTenant(t *testing.T) {
	tier.Long(t)
	scenario{cluster.Config{Nodes: 1, ReplicationFactor: 1, Coordinators: 1}, func(c *cluster.Cluster) {
		const busy, keys = 16, 1000
		var shops []*coord.Tenant
		for i := range busy {
			shops = append(shops, openShop(c, fmt.Sprint("shop-", i), 1, 0))
		}
		quiet := openShop(c, "shop-quiet", 1, 0)

		var mu sync.Mutex
		received := map[string]int{}
		var longest atomic.Int64 // longest is the most keys of one tenant that have preceded the quiet tenant's.
		written := make(chan struct{})
		defer watchTenants(c, allShops(), func(u coord.TenantUpdate) error {
			if len(u.Keys) == 0 {
				return nil
			}
			mu.Lock()
			received[u.Tenant] += len(u.Keys)
			if u.Tenant == quiet.ID {
				longest.Store(int64(slices.Max(slices.Collect(maps.Values(received)))))
			}
			mu.Unlock()
			<-written
			time.Sleep(time.Second / 2)
			return nil
		})()
		time.Sleep(time.Second)

		for _, shop := range shops {
			c.Must(fillShop(c, shop, "first", 1))
			time.Sleep(time.Second / 10) // The tenant waits for the consumer, so that all further keys form one batch.
			c.Must(fillShop(c, shop, "k", keys))
		}
		close(written)
		time.Sleep(time.Second * 3 / 4)
		c.Must(fillShop(c, quiet, "k", 1))
		c.Until("the quiet tenant's key arrives", func() bool { return longest.Load() > 0 })
		if longest.Load() > keys*2/3 {
			c.Errorf("the quiet tenant has waited for %d keys of a batch of %d", longest.Load(), keys)
		}
	}}.run(t)
}

// A consumer that takes nothing must not make the coordinator read the values of all tenants.
func TestWatch_ASlowConsumerLimitsTheTenantsThatRead(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		for i := range 20 {
			openShop(c, fmt.Sprint("shop-", i), 3, 1)
		}
		copies := c.NewCopies()
		var waiting atomic.Int64
		resume := make(chan struct{})
		defer watchTenants(c, allShops(), func(u coord.TenantUpdate) error {
			if u.Reset {
				waiting.Add(1)
				<-resume
			}
			return copies.Apply(u)
		})()

		time.Sleep(time.Minute)
		expect(c, "tenants that wait for the consumer", waiting.Load(), 16)
		close(resume)
		copies.AwaitEqual(allShops())
		for i := range 20 {
			expect(c, "events", copies.Events(fmt.Sprint("shop-", i)), "[reset synced]")
		}
	}}.run(t)
}

func TestWatch_IdleTenantsCostNoMessagesAndNoLookups(t *testing.T) {
	var misses atomic.Int64
	config := cluster.Config{Coordinators: 1, Options: func(o *engine.Options) {
		o.TenantTTL = 5 * time.Second
		o.Events.TenantCache = func(hit bool) {
			if !hit {
				misses.Add(1)
			}
		}
	}}
	scenario{config, func(c *cluster.Cluster) {
		const shops = 10
		for i := range shops {
			openShop(c, fmt.Sprint("shop-", i), 3, 1)
		}
		var updates, heartbeats atomic.Int64
		defer watchTenants(c, allShops(), func(u coord.TenantUpdate) error {
			if u.Tenant == "" {
				heartbeats.Add(1)
			} else {
				updates.Add(1)
			}
			return nil
		})()
		time.Sleep(21 * time.Second)

		updates.Store(0)
		heartbeats.Store(0)
		misses.Store(0)
		before := c.Topology().Version
		time.Sleep(40 * time.Second)
		expect(c, "updates", updates.Load(), 0)
		expect(c, "heartbeats", heartbeats.Load(), 4)
		// A watch needs its tenant for each new topology.
		if most := shops * int64(c.Topology().Version-before); misses.Load() > most {
			c.Errorf("tenants were loaded %d times, want at most %d", misses.Load(), most)
		}
	}}.run(t)
}

// A broken connection voids the unfinished listings, so the first tenants must finish before the last begin.
func TestWatch_FewListingsAreUnfinishedAtOnce(t *testing.T) {
	tier.Long(t)
	scenario{cluster.Config{Nodes: 1, ReplicationFactor: 1, Coordinators: 1}, func(c *cluster.Cluster) {
		for i := range 17 {
			openShop(c, fmt.Sprint("shop-", i), 1, 1001)
		}
		var mu sync.Mutex
		var begun, complete, most int
		listed := map[string]int{}
		// With slow pages, every listing that has a permit begins before the first one ends.
		node := c.Node("n1")
		node.Intercept(hooked{Replica: node.Store(), page: func() { time.Sleep(50 * time.Millisecond) }})
		defer watchTenants(c, allShops(), func(u coord.TenantUpdate) error {
			mu.Lock()
			defer mu.Unlock()
			listed[u.Tenant] += len(u.Keys)
			if u.Reset {
				begun++
			} else if len(u.Keys) > 0 && listed[u.Tenant] == 1001 {
				complete++
			}
			most = max(most, begun-complete)
			return nil
		})()
		time.Sleep(10 * time.Second)

		mu.Lock()
		defer mu.Unlock()
		expect(c, "complete listings", complete, 17)
		expect(c, "unfinished listings", most, 16)
	}}.run(t)
}

func TestWatch_ANodeThatReturnsDuringAListingCausesNoError(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		openShop(c, "shop-a", 3, 3)
		c.Node("n1").SetReach(cluster.Rejected)
		var holds atomic.Bool
		holds.Store(true)
		req := allShops()
		meter := &fakemeter.Meter{Delays: func(next coord.Work) time.Duration {
			if next.Names > 0 && holds.Load() {
				return time.Minute
			}
			return 0
		}}
		copies := c.NewCopies()
		defer watchMetered(c, func(string) coord.Meter { return meter }, req, copies.Apply)()
		c.Until("the listing begins", func() bool { return copies.Events("shop-a") == "[reset]" })

		c.Heal()
		c.Until("the listing is void", func() bool { return copies.Events("shop-a") != "[reset]" })
		holds.Store(false)
		copies.AwaitEqual(req)
		expect(c, "events", copies.Events("shop-a"), "[reset reset synced]")
	}}.run(t)
}

func TestWatch_ALateReplicaRepeatsNoChangeOfAQuietTenant(t *testing.T) {
	scenario{steadyCluster(), func(c *cluster.Cluster) {
		shop := openShop(c, "shop-a", 3, 0)
		var changes atomic.Int64
		defer watchTenants(c, allShops(), func(u coord.TenantUpdate) error {
			changes.Add(int64(len(u.Keys)))
			return nil
		})()
		time.Sleep(12 * time.Second)

		c.Node("n3").SlowDisk(100 * time.Millisecond)
		c.Must(fillShop(c, shop, "k", 2))
		time.Sleep(2 * time.Second)
		expect(c, "changes", changes.Load(), 2)
	}}.run(t)
}
