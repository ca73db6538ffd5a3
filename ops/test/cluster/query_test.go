package cluster_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ring"
)

// indexOn returns an index on all keys.
func indexOn(fields ...string) coord.Index {
	return coord.Index{Tenants: coord.AllTenants, Fields: fields}
}

func createIndex(c *cluster.Cluster, fields ...string) {
	ctx, cancel := context.WithTimeout(c.Context(), 200*time.Millisecond) // No other coordinator is awaited.
	defer cancel()
	c.Must(c.Engine().Indexes.Create(ctx, indexOn(fields...)))
	awaitIndexes(c)
}

func indexesOf(c *cluster.Cluster, n *cluster.Node) []coord.IndexProgress {
	who, err := n.Store().Describe(c.Context())
	c.Must(err)
	return who.Indexes
}

// awaitIndexes waits until all members have built exactly the indexes of the topology.
func awaitIndexes(c *cluster.Cluster) {
	built := func(p coord.IndexProgress, x coord.Index) bool { return p.Complete && p.ID == x.ID() }
	for _, n := range c.Members() {
		c.Until(n.ID+" has the indexes", func() bool {
			return slices.EqualFunc(indexesOf(c, n), c.Topology().Indexes, built)
		})
	}
}

// indexed returns a scenario that begins with an index on a field, and in which only reads heal a replica.
func indexed(config cluster.Config, field string, script func(*cluster.Cluster)) scenario {
	config.Coordinators = 1
	config.Options = withoutHealing
	config.Latency = time.Millisecond
	return scenario{config, func(c *cluster.Cluster) {
		createIndex(c, field)
		script(c)
	}}
}

func ranked(rank int) string { return fmt.Sprintf(`{"rank":%d}`, rank) }

// withTags returns a document that has the tag 1 several times.
func withTags(count int) string { return `{"tags":[1` + strings.Repeat(",1", count-1) + `]}` }

func byRank(limit int) coord.QueryRequest {
	return coord.QueryRequest{Tenant: cluster.Tenant, OrderBy: []string{"rank"}, Limit: limit}
}

func where(conditions string) coord.QueryRequest {
	return coord.QueryRequest{Tenant: cluster.Tenant, Where: conditions, Limit: 100}
}

func byTag(limit int) coord.QueryRequest {
	return coord.QueryRequest{Tenant: cluster.Tenant, Where: `{"tags[]":1}`, Limit: limit}
}

// expectFound checks the keys of all pages of a query.
func expectFound(c *cluster.Cluster, req coord.QueryRequest, want ...string) coord.QueryPage {
	all, err := c.Query(req)
	c.Must(err)
	expect(c, fmt.Sprint("keys of the query ", req.Where, req.OrderBy), fmt.Sprint(all.Keys), fmt.Sprint(want))
	return all
}

// putOn gives some nodes a value that is newer than all before.
func putOn(c *cluster.Cluster, key, value string, ids ...string) {
	time.Sleep(time.Microsecond)
	storeOn(c, key, foreignVersion(time.Now(), 0, value), ids...)
}

// askOnly makes all other nodes unreachable.
func askOnly(c *cluster.Cluster, ids ...string) { reachOnly(c, ids, cluster.Rejected) }

var entriesFollowWrites = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	c.Put("a", ranked(1))
	c.Put("a", ranked(2))
	expectFound(c, where(ranked(1)))

	transact(c, cluster.Values{"a": ranked(3), "b": ranked(3)})
	expect(c, "commits in one round", c.Commits().Paths[coord.PathOneRound], 1)
	expectFound(c, where(ranked(3)), "a", "b")
})

func TestQuery_EntriesFollowWrites(t *testing.T) { entriesFollowWrites.runBothWays(t) }

func transact(c *cluster.Cluster, values cluster.Values) {
	write := func(cluster.Values) cluster.Values { return values }
	req := cluster.Transaction([]string{"absent"}, slices.Sorted(maps.Keys(values)), write)
	_, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{}, req)
	c.Must(err)
}

var entriesExpireWithTheirValues = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	c.Must(putFor(c, "renewed", []byte(ranked(1)), time.Second))
	c.Must(putFor(c, "renewed", []byte(ranked(1)), time.Hour))
	c.Must(putFor(c, "expired", []byte(ranked(1)), time.Second))
	time.Sleep(time.Second + c.Engine().Cluster.Clock.Lag())
	expect(c, "reads", expectFound(c, byRank(10), "renewed").Cost.Reads, 0)
})

func TestQuery_EntriesExpireWithTheirValues(t *testing.T) {
	entriesExpireWithTheirValues.runBothWays(t)
}

// noUnlocks is a wrapper for Intercept that stores a client's key only with a lock.
type noUnlocks struct{ coord.Replica }

func (r noUnlocks) Do(call *coord.Call) {
	if call.Kind == coord.CallApply && call.Version.Lock == nil && !coord.IsInternalKey(call.Key) {
		call.Finish(coord.ErrReplicaUnavailable)
		return
	}
	r.Replica.Do(call)
}

// commitAndDie has a transaction acknowledged, whose coordinator dies before it has unlocked the keys on some nodes.
// All nodes are reachable afterwards.
func commitAndDie(c *cluster.Cluster, values cluster.Values, locked ...string) {
	for _, id := range locked {
		c.Node(id).Intercept(noUnlocks{c.Node(id).Store()})
	}
	transact(c, values)
	time.Sleep(10 * time.Millisecond) // The unlocks follow the response.
	restartOn(c, func() {
		time.Sleep(10 * time.Millisecond) // The last messages arrive.
		for _, n := range c.Nodes() {
			n.Intercept(n.Store())
			n.SetReach(cluster.Up)
		}
	})
}

var lockedKeysAreInTheirNewPlaces = indexed(cluster.Config{AlwaysLock: true}, "rank", func(c *cluster.Cluster) {
	for rank, key := range []string{"moved", "a", "b", "c"} {
		c.Put(key, ranked(rank))
	}
	commitAndDie(c, cluster.Values{"moved": ranked(8)}, "n1", "n2", "n3")
	expectFound(c, byRank(2), "a", "b", "c", "moved")

	commitAndDie(c, cluster.Values{"created": ranked(9)}, "n1", "n2", "n3")
	expectFound(c, where(ranked(9)), "created")
})

func TestQuery_LockedKeysAreInTheirNewPlaces(t *testing.T) {
	lockedKeysAreInTheirNewPlaces.runBothWays(t)
}

// One node misses a transaction, and one or both of the others keep its lock. Each node plays each role, because a page
// asks one for entries, one for a digest, and may spare the third.
var opaqueOnOneNodeIsEnough = indexed(cluster.Config{AlwaysLock: true}, "rank", func(c *cluster.Cluster) {
	for i := range 6 {
		quorum := []string{c.Nodes()[i%3].ID, c.Nodes()[(i+1)%3].ID}
		askOnly(c, quorum...)
		commitAndDie(c, cluster.Values{job(i): ranked(i)}, quorum[i/3:]...)
		expectFound(c, where(ranked(i)), job(i))
	}
})

func TestQuery_OpaqueOnOneNodeIsEnough(t *testing.T) { opaqueOnOneNodeIsEnough.runBothWays(t) }

var crowdedKeyIsFoundOnce = indexed(cluster.Config{}, "tags[]", func(c *cluster.Cluster) {
	keys := c.Fill("k", 6, withTags(1))
	c.Put(keys[1], withTags(term.MaxElements+1))
	expectFound(c, byTag(2), keys...)
})

func TestQuery_CrowdedKeyIsFoundOnce(t *testing.T) { crowdedKeyIsFoundOnce.runBothWays(t) }

// afterFirstPage lets something happen when a node has made its first page. The node's pages have no values.
func afterFirstPage(n *cluster.Node, event func()) {
	var happened atomic.Bool
	around := func(ctx context.Context, req coord.ListRequest, send cluster.ListFunc) (coord.ScanPage, error) {
		req.ValueFilter = coord.NoValues
		page, err := send(ctx, req)
		if req.ForClient && !happened.Load() {
			happened.Store(true)
			event()
		}
		return page, err
	}
	n.Intercept(aroundListings{n.Store(), around})
}

// One node has more than its share of the page, and so is asked again.
var continuedPageKeepsOpaque = indexed(cluster.Config{ReplicationFactor: 1}, "tags[]", func(c *cluster.Cluster) {
	n := replicasOf(c, job(0))[0]
	var keys []string
	for i := 0; len(keys) < 14; i++ {
		if replicasOf(c, job(i))[0] == n {
			keys = append(keys, job(i))
			c.Put(job(i), withTags(1))
		}
	}
	afterFirstPage(n, func() { putOn(c, keys[13], withTags(term.MaxElements+1), n.ID) })
	expectFound(c, byTag(15), keys...)
})

func TestQuery_ContinuedPageKeepsItsOpaqueKeys(t *testing.T) {
	continuedPageKeepsOpaque.merged().run(t)
}

var valueBelongsToItsEntry = indexed(oneReplica, "rank", func(c *cluster.Cluster) {
	c.Put("k", ranked(1))
	afterFirstPage(c.Node("n1"), func() { putOn(c, "k", ranked(2), "n1") })
	req := where(ranked(1))
	req.Values = true
	expectFound(c, req)
})

func TestQuery_ValueBelongsToItsEntry(t *testing.T) { valueBelongsToItsEntry.merged().run(t) }

var queryNeedsThreeOfFive = indexed(cluster.Config{Nodes: 5, ReplicationFactor: 5}, "rank", func(c *cluster.Cluster) {
	putOn(c, "k", ranked(1), "n1", "n2", "n3")
	askOnly(c, "n4", "n5")
	_, err := c.Query(byRank(10))
	expectError(c, "a query of two nodes", err, coord.ErrNoQuorum)

	askOnly(c, "n3", "n4", "n5")
	expectFound(c, byRank(10), "k")
})

func TestQuery_NeedsThreeOfFiveReplicas(t *testing.T) { queryNeedsThreeOfFive.runBothWays(t) }

// The first pages of n1 have only outdated entries.
var staleEntriesEndNoQuery = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	keys := c.Fill("k", 4, ranked(1))
	for _, key := range c.Fill("moved", 4, ranked(0)) {
		putOn(c, key, ranked(2), "n2", "n3")
		keys = append(keys, key)
	}
	askOnly(c, "n1", "n2")
	expectFound(c, byRank(2), keys...)
})

func TestQuery_StaleEntriesEndNoQuery(t *testing.T) { staleEntriesEndNoQuery.runBothWays(t) }

// Two nodes have each missed every other key, so their pages together exceed the limit.
var cursorFollowsTheLastResult = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	keys := []string{"a", "b", "c", "d", "e", "f"}
	for i, key := range keys {
		putOn(c, key, ranked(1), c.Nodes()[i%2].ID, "n3")
	}
	askOnly(c, "n1", "n2")
	expectFound(c, byRank(2), keys...)
})

func TestQuery_CursorFollowsTheLastResult(t *testing.T) { cursorFollowsTheLastResult.runBothWays(t) }

// resultsLast has a query find the keys x and y, which a failed write has left on n1 alone.
func resultsLast(fail func(*cluster.Cluster)) scenario {
	return indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		askOnly(c, "n1", "n2")
		fail(c)
		found := expectFound(c, byRank(10), "x", "y")
		askOnly(c, "n2", "n3")
		expectValues(c, found.Keys, ranked(1))
	})
}

var resultOfFailedPutLasts = resultsLast(func(c *cluster.Cluster) {
	putOn(c, "x", ranked(1), "n1")
	putOn(c, "y", ranked(1), "n1")
})

func TestQuery_ResultOfFailedPutLasts(t *testing.T) { resultOfFailedPutLasts.runBothWays(t) }

var resultOfUndecidedRoundLasts = resultsLast(func(c *cluster.Cluster) {
	round := abandonRound(c, "n1", "n2")
	round.propose(coord.Version{Head: round.ballot, Value: []byte(ranked(1))}, []string{"n1"})
})

func TestQuery_ResultOfUndecidedRoundLasts(t *testing.T) { resultOfUndecidedRoundLasts.runBothWays(t) }

// beginWithoutCopies starts a migration that stays in progress.
func beginWithoutCopies(c *cluster.Cluster, begin func() coord.Migration) {
	for _, n := range c.Nodes() {
		n.Intercept(withoutCopies{n.Store()})
	}
	c.AwaitStatus(begin(), coord.MigrationInProgress)
	awaitIndexes(c)
}

var onePartition = cluster.Config{ReplicationFactor: 1, PartitionBy: ring.ByTenant}

var queryNeedsBothRings = indexed(onePartition, "rank", func(c *cluster.Cluster) {
	old := replicaIDs(c, "k")
	beginWithoutCopies(c, func() coord.Migration { return c.Resize(3) })
	askOnly(c, old...)
	_, err := c.Query(byRank(10))
	expectError(c, "a query of the old replica alone", err, coord.ErrNoQuorum)

	c.Heal()
	putOn(c, "k", ranked(1), old...)
	expectFound(c, byRank(10), "k")
	expect(c, "a majority of the new replicas has the result", copiesOnDisk(c) >= 2, true)
})

func TestQuery_MergedPageNeedsBothRings(t *testing.T) { queryNeedsBothRings.merged().run(t) }

var lostDiskHidesNoKey = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	putOn(c, "k", ranked(1), "n1", "n2")
	c.Node("n1").LoseDisk()
	beginWithoutCopies(c, func() coord.Migration { return c.Add(c.Node("n1")) })
	askOnly(c, "n1", "n3")
	_, err := c.Query(byRank(10))
	expectError(c, "a query without the only holder", err, coord.ErrNoQuorum)

	c.Heal()
	expectFound(c, byRank(10), "k")
})

func TestQuery_LostDiskHidesNoKey(t *testing.T) { lostDiskHidesNoKey.runBothWays(t) }

// putJobsOn gives some nodes many keys with one version.
func putJobsOn(c *cluster.Cluster, count int, v coord.Version, ids ...string) {
	const writers = 100
	var writing sync.WaitGroup
	for first := range writers {
		writing.Go(func() {
			for i := first; i < count; i += writers {
				storeOn(c, job(i), v, ids...)
			}
		})
	}
	writing.Wait()
}

func TestQuery_OutdatedEntriesCauseNoReads(t *testing.T) {
	tier.Long(t)
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		const outdated = 10_000
		putJobsOn(c, outdated, foreignVersion(time.Now(), 0, ranked(1)), "n1")
		putJobsOn(c, outdated, foreignVersion(time.Now(), 1, ranked(2)), "n2", "n3")
		c.Put("last", ranked(1))
		for _, p := range c.Engine().Cluster.View().Members {
			p.Behind.Store(p.Node.ID == "n1") // Otherwise a page might ask only the other two.
		}

		cost := expectFound(c, where(ranked(1)), "last").Cost
		expect(c, "the query has met outdated entries", cost.Visited > 10, true)
		expect(c, "reads", cost.Reads, 0)
	}).merged().run(t)
}

func TestQuery_EndsMoreAbandonedLocksThanAPageCanName(t *testing.T) {
	tier.Long(t)
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		const keys = coord.MaxOpaqueKeys + 50
		locked := foreignVersion(time.Now(), 0, ranked(1))
		locked.History = locked.Repeated()
		locked.Lock = &coord.Lock{ID: coord.TransactionID{1}, Record: "elsewhere/0", Since: coord.NewSince(time.Now())}
		putJobsOn(c, keys, locked, "n1", "n2", "n3")

		all, err := c.Query(byRank(keys))
		c.Must(err)
		expect(c, "keys", all.Count, keys)
		expect(c, "reads of the next query", expectFound(c, where(ranked(2))).Cost.Reads, 0)
	}).runBothWays(t)
}
