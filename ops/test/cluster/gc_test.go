package cluster_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

func awaitEmpty(c *cluster.Cluster, nodes ...*cluster.Node) {
	for _, n := range nodes {
		c.Until(n.ID+" is empty", func() bool { return len(n.Contents()) == 0 })
	}
}

func oldestDead(e *engine.Coordinator) int64 { return int64(maintenance(e).OldestDead) }

var tombstonesWaitForAllReplicas = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 5, "v")
	c.Converge()
	missWrites(c, c.Node("n3"), 5, "")
	time.Sleep(cluster.TombstoneGrace + 15*time.Second)
	expect(c, "tombstones collected while n3 has the values", total(c, keysCollected), 0)
	expect(c, "the oldest dead record is older than the grace", total(c, oldestDead) > int64(cluster.TombstoneGrace),
		true)
	c.Verify()
	expectValues(c, keys, "")
	awaitEmpty(c, c.Nodes()...)
	c.Until("no dead record is reported", func() bool { return total(c, oldestDead) == 0 })
}}

func TestGC_TombstonesWaitForAllReplicas(t *testing.T) { tombstonesWaitForAllReplicas.run(t) }

func TestGC_ExpiredValuesAreCollected(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), TTL: 10 * time.Second, Level: coord.All,
		})
		c.Must(err)
		expect(c, "value before its expiry", c.Get("k"), "v")
		time.Sleep(10 * time.Second)
		expect(c, "value after its expiry", c.Get("k"), "")
		awaitEmpty(c, c.Nodes()...)
		expect(c, "collected", total(c, keysCollected) > 0, true)
		c.Put("k", "again")
		expect(c, "value after the collection", c.Get("k"), "again")
	}}.run(t)
}

// The tombstone is due long before the value would have expired.
var deletionBeforeExpiryIsCollected = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	c.Must(putFor(c, "k", []byte("v"), 24*time.Hour))
	c.Put("k", "")
	awaitEmpty(c, c.Nodes()...)
}}

func TestGC_DeletionBeforeExpiryIsCollected(t *testing.T) { deletionBeforeExpiryIsCollected.run(t) }

// A write must be ordered after a collected tombstone, even on a replica that never held it.
var lowWaterMarksMove = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	deleted := time.Now().UnixNano()
	keys := c.Fill("k", 20, "")
	c.Converge()
	awaitEmpty(c, c.Nodes()...)
	n4 := c.NewNode()
	c.Await(c.Add(n4))
	c.Refresh()
	moved := 0
	for _, key := range keys {
		x := explain(c, key)
		if !slices.ContainsFunc(x.Replicas, func(r coord.ExplainedReplica) bool { return r.Node.ID == n4.ID }) {
			continue
		}
		moved++
		call := coord.Call{
			Kind: coord.CallHead, Keyspace: cluster.Tenant, Key: key, Token: x.Token, Epoch: x.Epoch,
			Deadline: time.Now().Add(time.Second),
		}
		doDirectly(c, n4, &call)
		expect(c, "the low-water mark covers the tombstone of "+key, call.LowWaterMark >= deleted, true)
	}
	expect(c, "keys have moved", moved > 0, true)
}}

func TestGC_LowWaterMarksMoveWithRanges(t *testing.T) { lowWaterMarksMove.run(t) }

// A node that gets a range back must first drop its old copies, whose tombstones are gone.
var formerOwnerIsCleaned = scenario{
	cluster.Config{Options: func(o *engine.Options) { o.CleanupDelay = time.Hour }},
	func(c *cluster.Cluster) {
		keys := c.Fill("k", 20, "v")
		c.Converge()
		n4 := c.NewNode()
		c.Await(c.Add(n4))
		c.Fill("k", 20, "")
		c.Until("the tombstones are collected", func() bool { return total(c, keysCollected) >= 20 })
		awaitEmpty(c, n4)
		left := 0
		for _, n := range c.Nodes() {
			left += len(n.Contents())
		}
		expect(c, "former owners have old copies", left > 0, true)
		c.Await(c.Remove(n4, coord.Removal{}))
		c.Converge()
		expectValues(c, keys, "")
	},
}

func TestGC_FormerOwnerDoesNotResurrectKeys(t *testing.T) { formerOwnerIsCleaned.run(t) }

func TestGC_DeletedTenantIsPurged(t *testing.T) {
	scenario{cluster.Config{Options: func(o *engine.Options) { o.TenantTTL = time.Second }}, func(c *cluster.Cluster) {
		ctx := c.Context()
		e := c.Engine()
		c.Fill("k", 20, "v")
		c.Converge()
		c.Node("n3").Crash()
		c.Must(e.Tenants.DeleteTenant(ctx, cluster.Tenant))
		_, err := readKey(c, "k0")
		expectError(c, "read of a deleted tenant", err, coord.ErrTenantNotFound)
		_, err = e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
		c.Must(err)
		expect(c, "key of the former tenant", c.Get("k0"), "")
		awaitEmpty(c, c.Node("n1"), c.Node("n2"))

		c.Heal()
		c.Put("k0", "new")
		c.Until("the keyspace is forgotten", func() bool {
			keyspaces, err := c.Metadata.DeletedKeyspaces(ctx, "", 1)
			return err == nil && len(keyspaces) == 0
		})
		expect(c, "keys on n3", len(c.Node("n3").Contents()), 1)
		expect(c, "key of the new tenant", c.Get("k0"), "new")
	}}.run(t)
}

func putFor(c *cluster.Cluster, key string, value []byte, ttl time.Duration) error {
	_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: value, TTL: ttl, Level: coord.All,
	})
	return err
}

// acquire returns the fencing token, or 0 if another holder has the lease.
func acquire(c *cluster.Cluster, name, holder string, ttl time.Duration) int64 {
	result, err := c.Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: name, Lease: true, NeedsValue: true, Update: coord.AcquireLease(holder, "", ttl),
	})
	c.Must(err)
	if result.Response.(coord.LeaseResponse).Left > 0 {
		return 0
	}
	return result.Change.Timestamp
}

func storedSize(c *cluster.Cluster) int64 {
	tenant, err := c.Metadata.Tenant(c.Context(), cluster.Tenant)
	c.Must(err)
	sizes, err := c.Engine().Cluster.StoredSizes(c.Context(), []coord.Tenant{tenant})
	c.Must(err)
	return sizes.Usage[0].Live
}

var agesSurviveRestarts = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	const ttl = 40 * time.Second
	c.Put("deleted", "")
	acquire(c, "job", "first", ttl)
	restartAfter := func(d time.Duration) {
		time.Sleep(d)
		for _, n := range c.Nodes() {
			n.Restart()
		}
		time.Sleep(time.Second)
	}
	restartAfter(ttl - 3*time.Second)
	expect(c, "the lease is held until its end", acquire(c, "job", "second", ttl), 0)
	time.Sleep(8 * time.Second) // each crash loses up to five seconds
	expect(c, "the lease has ended", acquire(c, "job", "second", time.Hour) != 0, true)
	for range 3 {
		restartAfter(cluster.TombstoneGrace / 3)
	}
	expect(c, "the tombstone is collected", total(c, keysCollected) > 0, true)
}}

func TestGC_AgesSurviveRestarts(t *testing.T) { agesSurviveRestarts.run(t) }

var fastClockStripsNothing = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	c.Must(putFor(c, "short", []byte("v"), time.Second))
	c.Must(putFor(c, "long", []byte("v"), time.Hour))
	c.Node("n1").SetSkew(24 * time.Hour)
	for _, co := range c.Coordinators {
		co.SetSkew(24 * time.Hour)
	}
	expectStripped := func(key string, want bool) {
		for _, n := range c.Nodes() {
			expect(c, key+" is stripped on "+n.ID, n.Head(key).Stripped, want)
		}
	}
	time.Sleep(coord.DefaultMaxClockOffset)
	expectStripped("short", false)
	time.Sleep(15 * time.Second)
	expectStripped("short", true)
	expectStripped("long", false)
	c.Heal()
	time.Sleep(2 * time.Second)
	expect(c, "size", storedSize(c), int64(len("long"+"v")))
}}

func TestGC_FastClockStripsNothing(t *testing.T) { fastClockStripsNothing.run(t) }

// One replica has stripped values that are live by the clocks of all others.
var strippedIsNeverEmpty = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	value := make([]byte, 2<<10) // too long for the response to a prepare
	for i := range 60 {
		n := c.Nodes()[i%3]
		key := fmt.Sprint("k", i)
		c.Must(putFor(c, key, value, time.Hour-time.Duration(i)*time.Second*10))
		expires := n.Head(key).Expires
		n.SetSkew(time.Hour)
		_, err := coord.Ask(c.Context(), n.Store(), coord.Header{}, coord.StripRequest{Before: expires + 1})
		n.SetSkew(0)
		c.Must(err)
		expect(c, key+" is stripped", n.Head(key).Stripped, true)

		if got, err := readKey(c, key); !errors.Is(err, coord.ErrKeyNotFound) {
			c.Must(err)
			expect(c, "bytes that a read finds", len(got.Value), len(value))
		}
		_, err = c.Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: key, NeedsValue: true,
			Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
				if found.Exists {
					expect(c, "bytes that an update finds", len(found.Value), len(value))
				}
				return coord.Mutation{}, nil
			},
		})
		c.Must(err)
		expect(c, "the whole copy of "+key+" is stripped", c.Nodes()[(i+1)%3].Head(key).Stripped, false)
	}
}}

func TestGC_StrippedIsNeverEmpty(t *testing.T) { strippedIsNeverEmpty.run(t) }

func TestGC_StrippedVersionReplacesOlderValue(t *testing.T) {
	scenario{cluster.Config{Options: func(o *engine.Options) { o.Hints = nil }}, func(c *cluster.Cluster) {
		c.Must(putFor(c, "k", []byte("older"), 0))
		c.Node("n3").Crash()
		_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), TTL: time.Second,
		})
		c.Must(err)
		c.Until("the value is stripped", func() bool {
			return c.Node("n1").Head("k").Stripped && c.Node("n2").Head("k").Stripped
		})
		c.Verify()
		expect(c, "n3 has the stripped version", c.Node("n3").Head("k").Stripped, true)
		expect(c, "value", c.Get("k"), "")
	}}.run(t)
}

var (
	cacheRate = flag.Int("cluster.cache-rate", 5, "writes per second of TestGC_CacheStaysSmall")
	cacheTime = flag.Duration("cluster.cache-time", 2*time.Minute, "virtual duration of TestGC_CacheStaysSmall")
)

func TestGC_CacheStaysSmall(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		const ttl, size = 10, 1000 // seconds, and bytes of a key with its value
		live := int64(*cacheRate * ttl * size)
		highest := int64(0)
		written := 0
		for tick, began := time.Tick(time.Second), time.Now(); time.Since(began) < *cacheTime; <-tick {
			var writes sync.WaitGroup
			for range *cacheRate {
				key := fmt.Sprintf("%010d", written)
				value := make([]byte, size-10)
				written++
				for i := range value {
					value[i] = byte(c.Rand.Uint32())
				}
				writes.Go(func() { expectError(c, "write", putFor(c, key, value, ttl*time.Second), nil) })
			}
			writes.Wait()
			highest = max(highest, storedSize(c))
		}
		whole := len(slices.DeleteFunc(c.Node("n1").Contents(), func(item coord.ScanItem) bool {
			return item.Head.Stripped
		}))
		t.Logf("%d values written; %d bytes live; at most %d counted; n1 has %d whole values and %d bytes in tables",
			written, live, highest, whole, c.Node("n1").Store().Stats().TableBytes)
		expect(c, "the size stays within twice the live size", live <= highest && highest <= 2*live, true)
		expect(c, "only the values of the last 90 s are whole", whole <= 90**cacheRate, true)
	}}.run(t)
}

func TestGC_PagesSkipDeadRecords(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond}, func(c *cluster.Cluster) {
		c.Fill("deleted", 100, "")
		for i := range 100 {
			c.Must(putFor(c, fmt.Sprint("expired", i), nil, time.Second))
		}
		want := c.Fill("live", 5, "v")
		time.Sleep(time.Second)
		req := coord.KeysRequest{Tenant: cluster.Tenant, Limit: 3}
		first, err := c.Engine().Keys(c.Context(), coord.Free{}, req)
		c.Must(err)
		req.After = first.Next
		second, err := c.Engine().Keys(c.Context(), coord.Free{}, req)
		c.Must(err)
		expect(c, "keys of the first page", len(first.Keys), 3)
		expect(c, "keys of two pages", fmt.Sprint(slices.Sorted(slices.Values(append(first.Keys, second.Keys...)))),
			fmt.Sprint(want))
		expect(c, "the end", second.Next, nil)
	}}.run(t)
}

func TestGC_EndedLeasesAreCollected(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Put("key", "v")
		ended := acquire(c, "ended", "a", 100*time.Millisecond)
		held := acquire(c, "held", "b", time.Hour)
		time.Sleep(time.Second)
		page, err := c.Engine().Keys(c.Context(), coord.Free{},
			coord.KeysRequest{Tenant: cluster.Tenant, Leases: true, Limit: 10})
		c.Must(err)
		l := page.Leases
		if len(l) != 1 || l[0].Name != "held" || l[0].Holder != "b" || l[0].Token != held ||
			l[0].Left > time.Hour-time.Second {
			c.Errorf("listed %+v, want the lease that is held", page)
		}
		expect(c, "size", storedSize(c), int64(len("key"+"v")))
		for _, n := range c.Nodes() {
			c.Until(n.ID+" has only the key and the held lease", func() bool { return len(n.Contents()) == 2 })
		}

		// No process remembers a later time than that of the collected lease.
		c.SetSkew(-time.Hour)
		for _, n := range c.Nodes() {
			n.Restart()
		}
		for _, co := range c.Coordinators {
			co.Crash()
			co.Start()
		}
		time.Sleep(time.Second)
		expect(c, "the next fencing token is higher", acquire(c, "ended", "c", time.Second) > ended, true)
		expect(c, "token of a second holder", acquire(c, "held", "c", time.Second), 0)
	}}.run(t)
}

// outdatedScans lists every lease as ended, like a scan from before its renewal.
type outdatedScans struct{ coord.Replica }

func (r outdatedScans) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if g, ok := req.(coord.GarbageRequest); ok {
		req = coord.ScanRequest{Span: g.Span, Keyspace: g.Keyspace, After: g.After, Limit: g.Limit}
	}
	return r.Replica.Ask(ctx, h, req)
}

var renewedLeaseIsKept = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	acquire(c, "job", "first", time.Hour)
	for _, n := range c.Nodes() {
		n.Intercept(outdatedScans{n.Store()})
	}
	time.Sleep(15 * time.Second)
	expect(c, "token of a second holder", acquire(c, "job", "second", time.Second), 0)
}}

func TestGC_RenewedLeaseIsKept(t *testing.T) { renewedLeaseIsKept.run(t) }

func TestGC_LiveValueThatIsListedAsGarbageViolatesAnInvariant(t *testing.T) {
	var value string
	err := cluster.Try(t, cluster.Config{}, func(c *cluster.Cluster) {
		c.Put("k", "v")
		for _, n := range c.Nodes() {
			n.Intercept(outdatedScans{n.Store()})
		}
		time.Sleep(15 * time.Second)
		value = c.Get("k")
	})
	if value != "v" || !strings.Contains(fmt.Sprint(err), coord.InvariantWork) {
		t.Errorf("the key has %q, and the run ends with: %v", value, err)
	}
}
