package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

// hidingAll makes listings skip even single dead names, and leaves stale replicas as they are.
func hidingAll(o *engine.Options) {
	withoutHealing(o)
	o.GapRun = 1
}

func singleNode() cluster.Config {
	return cluster.Config{Nodes: 1, ReplicationFactor: 1, Latency: time.Millisecond, Options: hidingAll}
}

// firstKeys lists the first keys with a prefix, and lets the reports of dead names arrive.
func firstKeys(c *cluster.Cluster, prefix string, count int) (keys []string) {
	req := coord.KeysRequest{Tenant: cluster.Tenant, Prefix: prefix}
	for more := true; more; more = req.After != nil && len(keys) < count {
		req.Limit = count - len(keys)
		page, err := c.Engine().Keys(c.Context(), coord.Free{}, req)
		c.Must(err)
		keys = append(keys, page.Keys...)
		req.After = page.Next
	}
	time.Sleep(50 * time.Millisecond)
	return keys
}

func expectListed(c *cluster.Cluster, want ...string) {
	expect(c, "listed keys", fmt.Sprint(firstKeys(c, "k", 100)), fmt.Sprint(want))
}

func nodesWithGaps(c *cluster.Cluster) (count int) {
	for _, n := range c.Nodes() {
		count += min(n.Store().Stats().Gaps.Bytes, 1)
	}
	return count
}

// foreignVersion returns a version of another coordinator, some nanoseconds after a time. An empty value is a deletion.
func foreignVersion(at time.Time, later int64, value string) coord.Version {
	writer := coord.Writer{ID: "elsewhere", Incarnation: 1}
	head := coord.Head{Timestamp: at.UnixNano() + later, Writer: writer, Tombstone: value == ""}
	return coord.Version{Head: head, Value: []byte(value)}
}

func storeOn(c *cluster.Cluster, key string, v coord.Version, ids ...string) {
	at := coord.Position{Token: c.Token(key), Keyspace: cluster.Tenant, Key: key}
	for _, id := range ids {
		callDirectly(c, c.Node(id), coord.CallApply, at, v)
	}
}

// reportSettled sends a report of one version to all nodes, bypassing the network.
func reportSettled(c *cluster.Cluster, key string, head coord.Head) {
	settled := []coord.SettledVersion{{Key: key, Checksum: coord.VersionChecksum(key, &head)}}
	req := coord.HideRequest{Keyspace: cluster.Tenant, Settled: settled}
	for _, n := range c.Nodes() {
		_, err := n.Store().Ask(c.Context(), coord.Header{}, req)
		c.Must(err)
	}
}

// onlyListings is a wrapper for Intercept, which fails all calls on keys, and the copies of a migration.
type onlyListings struct{ withoutCopies }

func (onlyListings) Do(call *coord.Call) { call.Finish(coord.ErrReplicaRejected) }

// listWithoutReads makes a listing that can settle nothing by a read.
func listWithoutReads(c *cluster.Cluster) {
	for _, n := range c.Nodes() {
		n.Intercept(onlyListings{withoutCopies{n.Store()}})
		defer n.Intercept(withoutCopies{n.Store()})
	}
	_, err := c.Engine().Keys(c.Context(), coord.Free{},
		coord.KeysRequest{Tenant: cluster.Tenant, Prefix: "k", Limit: 10})
	c.Logf("the listing without reads ends with: %v", err)
	time.Sleep(time.Second)
}

// expectAbsentWithoutN1 reads the key "k", which a listing has left out, from the other two replicas.
func expectAbsentWithoutN1(c *cluster.Cluster) {
	c.Node("n3").SetReach(cluster.Up)
	c.Node("n1").SetReach(cluster.Rejected)
	time.Sleep(time.Second)
	expect(c, "value after the listing", c.Get("k"), "")
}

// A put counts as acknowledged by n3, and by n1, which has a later deletion that has reached no other node.
var unfinishedDeleteIsNotHidden = scenario{cluster.Config{Options: hidingAll}, func(c *cluster.Cluster) {
	now := time.Now()
	first := foreignVersion(now, 0, "")
	storeOn(c, "k", first, "n1", "n2", "n3")
	expectListed(c)

	storeOn(c, "k", foreignVersion(now, 2, ""), "n1")
	storeOn(c, "k", foreignVersion(now, 1, "v"), "n1", "n3")
	reportSettled(c, "k", first.Head) // A report may be late.
	c.Node("n3").SetReach(cluster.Rejected)
	listWithoutReads(c)

	expectListed(c)
	expectAbsentWithoutN1(c)
}}

func TestKV_GapHidesNoUnfinishedDelete(t *testing.T) { unfinishedDeleteIsNotHidden.run(t) }

// No replica has the value any more, but neither deletion has a majority, and an update has read the value.
var rivalDeletesAreSettled = scenario{cluster.Config{Options: hidingAll}, func(c *cluster.Cluster) {
	now := time.Now()
	at := coord.Position{Token: c.Token("k"), Keyspace: cluster.Tenant, Key: "k"}
	update := foreignVersion(now, 2, "updated")
	storeOn(c, "k", foreignVersion(now, 0, "v"), "n1", "n3")
	for _, n := range c.Nodes()[:2] {
		callDirectly(c, n, coord.CallPrepare, at, update)
	}
	storeOn(c, "k", foreignVersion(now, 1, ""), "n3")
	storeOn(c, "k", foreignVersion(now, 3, ""), "n1")
	expectListed(c)

	for _, n := range c.Nodes() {
		done := make(received)
		n.Store().Do(&coord.Call{
			Kind: coord.CallApply, Intent: coord.IntentPropose, Keyspace: at.Keyspace, Key: at.Key, Token: at.Token,
			Version: update, Caller: done,
		})
		<-done
	}
	expectAbsentWithoutN1(c)
}}

func TestKV_ListingSettlesDeletesEvenIfAllRespond(t *testing.T) { rivalDeletesAreSettled.run(t) }

var renewedValueIsNotHidden = scenario{cluster.Config{Options: hidingAll}, func(c *cluster.Cluster) {
	putExpiring(c, "k")
	c.Coordinators[0].Route(c.Node("n3")).Set(cluster.Rejected)
	renewOnlyOnN3(c)
	awaitStripped(c, "k", c.Node("n1"), c.Node("n2"))
	listWithoutReads(c)

	expectListed(c)
	expectAbsentWithoutN1(c)
}}

func TestKV_GapHidesNoValueWhoseRenewalIsUndecided(t *testing.T) { renewedValueIsNotHidden.run(t) }

var gapsNeedBothRings = scenario{cluster.Config{ReplicationFactor: 1, Options: hidingAll}, func(c *cluster.Cluster) {
	old := replicaIDs(c, "k")
	for _, n := range c.Nodes() {
		n.Intercept(withoutCopies{n.Store()})
	}
	c.AwaitStatus(c.Resize(3), coord.MigrationInProgress)
	c.Refresh()
	storeOn(c, "k", foreignVersion(time.Now(), 0, ""), old...)

	listWithoutReads(c)
	expect(c, "nodes that hide a deletion which the new replicas lack", nodesWithGaps(c), 0)
	expectListed(c)
	expect(c, "a majority hides it after a read", nodesWithGaps(c) >= 2, true)
}}

func TestKV_GapHidesNothingThatOnlyTheOldReplicasHave(t *testing.T) { gapsNeedBothRings.run(t) }

var oneClockHidesNothing = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	putExpiring(c, "k")
	reportSettled(c, "k", c.Node("n1").Head("k")) // The clock of the reporting coordinator is ahead.
	expectListed(c, "k")
}}

func TestKV_GapNeedsTheClockOfItsNode(t *testing.T) { oneClockHidesNothing.run(t) }

var insertSplitsGap = scenario{cluster.Config{Options: hidingAll}, func(c *cluster.Cluster) {
	for _, key := range []string{"k1", "k3"} {
		storeOn(c, key, foreignVersion(time.Now(), 0, ""), "n1", "n2", "n3")
	}
	expectListed(c)
	expect(c, "nodes with gaps", nodesWithGaps(c), 3)

	c.Put("k2", "v")
	expectListed(c, "k2")
	for _, n := range c.Nodes() {
		n.Restart()
	}
	expectListed(c, "k2")
}}

func TestKV_NewNameInAGapIsListed(t *testing.T) { insertSplitsGap.run(t) }

// tokenMovesBetweenScans has a token that is in one of two ranges, or in both. Before each of a transaction's first
// scans, the token leaves the scanned range, and its tombstone is hidden.
func tokenMovesBetweenScans(restarts bool) scenario {
	return scenario{singleNode(), func(c *cluster.Cluster) {
		scans := 0
		exclusive := make(chan struct{}, 1)
		moveAway := func(from string) {
			if scans == 3 && restarts {
				c.Node("n1").Restart()
			}
			c.Put(map[string]string{"a": "b", "b": "a"}[from], "token")
			c.Put(from, "")
			if scans <= 2 {
				time.Sleep(300 * time.Millisecond) // A crash loses this running time.
			}
			reportSettled(c, from, c.Node("n1").Head(from))
		}
		around := func(ctx context.Context, req coord.ListRequest, send cluster.ListFunc) (coord.ScanPage, error) {
			exclusive <- struct{}{}
			defer func() { <-exclusive }()
			scans++
			if scans <= 4 {
				moveAway(req.Prefix)
			}
			return send(ctx, req)
		}
		reader := c.AddCoordinator(func(o *engine.Options) {
			connect := o.Connect
			o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
				link, err := connect(n)
				return aroundListings{link, around}, err
			}
		})

		c.Put("a", "token")
		both := cluster.OnRanges(nil, nil, cluster.Folder("a", 1), cluster.Folder("b", 1))
		result, err := reader.Engine().Transactions.Transact(c.Context(), coord.Free{}, both)
		c.Must(err)
		expect(c, "tokens", len(result.Response.(cluster.Values)), 1)
	}}
}

// aroundListings is a replica whose listings go through a function.
type aroundListings struct {
	coord.Replica
	around func(context.Context, coord.ListRequest, cluster.ListFunc) (coord.ScanPage, error)
}

func (r aroundListings) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	return cluster.AroundListings(ctx, r.Replica, h, req, r.around)
}

func TestRangescan_CheckFailsIfAGapHasGrown(t *testing.T) {
	tokenMovesBetweenScans(false).merged().run(t)
}

func TestRangescan_CheckTrustsNoGapOfARestartedNode(t *testing.T) {
	tokenMovesBetweenScans(true).merged().run(t)
}

// listingCost counts what the nodes do for listings.
type listingCost struct{ scans, longScans, names, calls atomic.Int64 }

func measureListings(c *cluster.Cluster) *listingCost {
	cost := new(listingCost)
	count := func(ctx context.Context, req coord.ListRequest, send cluster.ListFunc) (coord.ScanPage, error) {
		page, err := send(ctx, req)
		cost.scans.Add(1)
		cost.names.Add(int64(page.Visited))
		if req.Limit > 128 {
			cost.longScans.Add(1)
		}
		return page, err
	}
	for _, n := range c.Nodes() {
		n.Intercept(aroundListings{callsForK{n.Store(), &cost.calls}, count})
	}
	return cost
}

func job(number int) string { return fmt.Sprintf("k%06d", number) }

// storeJobs gives all nodes the jobs from one number up to another.
func storeJobs(c *cluster.Cluster, first, end int, version func(number int) coord.Version) {
	var writers sync.WaitGroup
	for _, n := range c.Nodes() {
		for w := range 50 {
			writers.Go(func() {
				for i := first + w; i < end; i += 50 {
					storeOn(c, job(i), version(i), n.ID)
				}
			})
		}
	}
	writers.Wait()
}

// fillQueue leaves ten jobs behind some that are deleted or expired.
func fillQueue(c *cluster.Cluster, dead int) {
	now := time.Now()
	storeJobs(c, 0, dead+10, func(i int) coord.Version {
		v := foreignVersion(now, 0, "v")
		if i < dead && i%4 > 0 {
			return foreignVersion(now, 0, "")
		}
		if i < dead {
			v.Expires = now.Add(time.Millisecond).UnixNano()
		}
		return v
	})
	time.Sleep(time.Second)
}

func steadyCluster() cluster.Config { return cluster.Config{Latency: time.Millisecond} }

// expectOrdinaryListing checks that ten jobs cost one scan of a majority, which visits only those jobs.
func expectOrdinaryListing(c *cluster.Cluster, when string) {
	cost := measureListings(c)
	expect(c, "jobs "+when, len(firstKeys(c, "k", 10)), 10)
	expect(c, "scans "+when, cost.scans.Load(), 2)
	expect(c, "names "+when, cost.names.Load(), 2*10)
	expect(c, "calls on keys "+when, cost.calls.Load(), 0)
}

func TestKV_DeadNamesCostOnlyTheFirstListing(t *testing.T) {
	scenario{steadyCluster(), func(c *cluster.Cluster) {
		fillQueue(c, 1500)
		firstKeys(c, "k", 10)
		expectOrdinaryListing(c, "behind dead names")

		for _, n := range c.Nodes() {
			n.Restart()
			time.Sleep(5 * time.Second)
			cost := measureListings(c)
			firstKeys(c, "k", 10)
			expect(c, "reads in the first listing after a restart", cost.calls.Load(), 0)
			expectOrdinaryListing(c, "after the restart of "+n.ID)
		}

		time.Sleep(cluster.TombstoneGrace)
		c.Until("the dead names are collected", func() bool { return c.Node("n1").Store().Stats().Keys == 10 })
		expectOrdinaryListing(c, "after the collection")
	}}.run(t)
}

func TestKV_LastJobsOfAQueueCostNoMoreThanTheFirst(t *testing.T) {
	scenario{steadyCluster(), func(c *cluster.Cluster) {
		fillQueue(c, 0)
		var names []int64
		for part := range 4 {
			cost := measureListings(c)
			for i := 80 * part; i < 80*(part+1); i++ {
				expect(c, "the first job", firstKeys(c, "k", 1)[0], job(i))
				c.Put(job(i), "")
				c.Put(job(i+10), "v")
			}
			names = append(names, cost.names.Load())
		}
		if 10*names[3] > 11*names[0] {
			c.Errorf("the quarters have visited %v names", names)
		}
	}}.run(t)
}

// readJobs counts all jobs in a transaction.
func readJobs(c *cluster.Cluster) (int, error) {
	all := cluster.OnRanges(nil, nil, cluster.Folder("k", coord.MaxRangeEntries))
	result, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{}, all)
	found, _ := result.Response.(cluster.Values)
	time.Sleep(50 * time.Millisecond)
	return len(found), err
}

func TestRangescan_TenKeysTakeTwoShortScansOnceTheDeadNamesAreHidden(t *testing.T) {
	scenario{steadyCluster(), func(c *cluster.Cluster) {
		fillQueue(c, 300)
		_, err := readJobs(c)
		c.Must(err)

		cost := measureListings(c)
		jobs, err := readJobs(c)
		c.Must(err)
		expect(c, "jobs", jobs, 10)
		expect(c, "scans that need an RPC", cost.longScans.Load(), 0)
		expect(c, "scans", cost.scans.Load(), 2*2)
		expect(c, "names", cost.names.Load(), 2*2*10)
	}}.merged().run(t)
}

func TestRangescan_HiddenNamesDoNotCountForTheLimit(t *testing.T) {
	tier.Long(t)
	scenario{singleNode(), func(c *cluster.Cluster) {
		fillQueue(c, coord.MaxScannedNames+1)
		n := c.Node("n1")
		n.Intercept(cluster.WithoutGaps(n.Store()))
		_, err := readJobs(c)
		expectError(c, "with a node that hides nothing", err, coord.ErrTransactionLimit)

		n.Intercept(n.Store())
		jobs, err := readJobs(c)
		c.Must(err)
		expect(c, "jobs", jobs, 10)

		n.Restart()
		var tenths []*coord.RangeAccess
		for first := 0; first <= coord.MaxScannedNames; first += 5000 {
			tenths = append(tenths, &coord.RangeAccess{Start: job(first), End: job(first + 5000), Limit: 1})
		}
		_, err = c.Engine().Transactions.Transact(c.Context(), coord.Free{}, cluster.OnRanges(nil, nil, tenths...))
		expectError(c, "with several ranges, after a restart", err, nil)
	}}.merged().run(t)
}

func TestRangescan_DeadNamesCostOnlyTheFirstReading(t *testing.T) {
	scenario{steadyCluster(), func(c *cluster.Cluster) {
		fillQueue(c, 3000)
		scanned := func() uint64 {
			before := c.Engine().Locks.Stats().ScannedNames
			jobs, err := readJobs(c)
			c.Must(err)
			expect(c, "jobs", jobs, 10)
			return c.Engine().Locks.Stats().ScannedNames - before
		}
		expect(c, "names of the first range", scanned(), 3010)
		expect(c, "names of the second", scanned(), 10)
	}}.run(t)
}

// Each report makes a gap grow, and so fails the next check, but leaves as much to report.
func TestRangescan_RangeStopsReportingToANodeThatHidesLittle(t *testing.T) {
	scenario{singleNode(), func(c *cluster.Cluster) {
		fillQueue(c, 2500)
		n := c.Node("n1")
		var reports atomic.Int64
		hideFew := func(ctx context.Context, h coord.Header, req coord.HideRequest) (coord.Done, error) {
			reports.Add(1)
			req.Settled = req.Settled[:128]
			return coord.Ask(ctx, n.Store(), h, req)
		}
		n.Intercept(cluster.Override(n.Store(), hideFew))
		_, err := readJobs(c)
		c.Must(err)
		expect(c, "reports, with that of the last check", reports.Load(), 3)
	}}.merged().run(t)
}

// No claim stops an expiry, so the gap would grow between any two scans.
var rangeOutlastsExpiries = scenario{singleNode(), func(c *cluster.Cluster) {
	now := time.Now()
	storeJobs(c, 0, 400, func(i int) coord.Version {
		v := foreignVersion(now, 0, "v")
		v.Expires = now.Add(time.Duration(i+1) * 5 * time.Millisecond).UnixNano()
		return v
	})
	c.Coordinators[0].Route(c.Node("n1")).SetRoundTrip(40 * time.Millisecond)
	first := coord.KeysRequest{Tenant: cluster.Tenant, Prefix: "k", Limit: 10}
	c.Start(func(c *cluster.Cluster) func() {
		c.Client(5*time.Millisecond, func() {
			_, _ = c.Coordinators[1].Engine().Keys(c.Context(), coord.Free{}, first)
		})
		return func() {}
	})

	jobs, err := readJobs(c)
	c.Must(err)
	expect(c, "the range was read before the last key expired", jobs > 0, true)
}}

func TestRangescan_RangeGetsThroughWhileListingsHideExpiringKeys(t *testing.T) {
	rangeOutlastsExpiries.runBothWays(t)
}
