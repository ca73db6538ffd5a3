package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakemeter"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

// The scenarios of this file show what only a reading does. Package fringe has the tests of its decisions.

// expectAgreement checks that a get through other nodes does not contradict a page of the key k.
func expectAgreement(c *cluster.Cluster, forPage, forGet []string) {
	askOnly(c, forPage...)
	page, err := c.Query(where(inside))
	c.Must(err)
	askOnly(c, forGet...)
	expect(c, "the page has the key that a later get finds in its range", page.Count == 1, c.Get("k") == inside)
}

// Neither n2 nor n3 has an entry for k, although a majority has committed one.
var removalOnOneReplica = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	putOn(c, "k", inside, "n1", "n2")
	time.Sleep(time.Minute)
	putOn(c, "k", outside, "n2")
	time.Sleep(time.Minute)
	c.Put("other", outside) // The logs forget.
	expectAgreement(c, []string{"n2", "n3"}, []string{"n1", "n3"})
})

func TestQuery_RemovalOnOneReplicaHidesNoKey(t *testing.T) { removalOnOneReplica.run(t) }

// The majority of the write that takes k into the range includes n2, which never stores it.
var passedWrite = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	putOn(c, "k", outside, "n1", "n2", "n3")
	time.Sleep(time.Millisecond)
	committed := foreignVersion(time.Now(), 0, inside)
	putOn(c, "k", ranked(3), "n2")
	storeOn(c, "k", committed, "n2", "n3")
	expectAgreement(c, []string{"n1", "n2"}, []string{"n1", "n3"})
})

func TestQuery_AcknowledgedWriteThatWasNeverStoredCounts(t *testing.T) { passedWrite.run(t) }

// Whichever nodes a reading chooses, one of them has the key.
var fiveReplicasVouch = indexed(cluster.Config{Nodes: 5, ReplicationFactor: 5}, "rank", func(c *cluster.Cluster) {
	for i := range 5 {
		holders := []string{c.Nodes()[i].ID, c.Nodes()[(i+1)%5].ID, c.Nodes()[(i+2)%5].ID}
		putOn(c, job(i), ranked(i), holders...)
		expectFound(c, where(ranked(i)), job(i))
		putOn(c, job(i), ranked(i), "n1", "n2", "n3", "n4", "n5")
	}
})

func TestQuery_AMajorityOfFiveReplicasVouches(t *testing.T) { fiveReplicasVouch.run(t) }

// behind returns a scenario in which n2 has missed all keys of a prefix, long ago, and n3 is down.
func behind(prefix string, script func(*cluster.Cluster)) scenario {
	return indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		c.Fill("near/", 30, inside)
		for i := range 300 {
			putOn(c, fmt.Sprint(prefix, job(i)), inside, "n1", "n3")
		}
		time.Sleep(time.Minute)
		c.Put("other", outside)
		askOnly(c, "n1", "n2")
		script(c)
	})
}

func TestQuery_RepairsItsRangeWhileOneNodeIsDownAndAnotherBehind(t *testing.T) {
	behind("near/missed/", func(c *cluster.Cluster) {
		page, err := c.Query(coord.QueryRequest{Tenant: cluster.Tenant, Count: true, Where: inside})
		c.Must(err)
		expect(c, "the count", page.Count, 330)
	}).run(t)
}

func TestQuery_ListingWaitsForNoRepairOfOtherNames(t *testing.T) {
	behind("near/missed/", func(c *cluster.Cluster) {
		for _, n := range c.Nodes() {
			n.Intercept(deaf{n.Store()}) // No repair can succeed.
		}
		list := coord.KeysRequest{Tenant: cluster.Tenant, Prefix: "near/", Limit: 10, OneMoment: true}
		page, err := c.Engine().Keys(c.Context(), coord.Free{}, list)
		c.Must(err)
		expect(c, "keys", len(page.Keys), 10)

		ctx, cancel := context.WithTimeout(c.Context(), time.Second)
		defer cancel()
		list.Limit = 100
		_, err = c.Engine().Keys(ctx, coord.Free{}, list)
		expectError(c, "a page with names that differ", err, coord.ErrNoQuorum)
	}).run(t)
}

func TestQuery_DoesWithoutANodeThatIsBehind(t *testing.T) {
	behind("far/", func(c *cluster.Cluster) {
		c.Heal()
		for _, n := range c.Nodes() {
			n.Intercept(deaf{n.Store()})
		}
		for range 3 {
			page, err := c.Query(coord.QueryRequest{Tenant: cluster.Tenant, Count: true, Where: inside})
			c.Must(err)
			expect(c, "the count", page.Count, 330)
		}
	}).run(t)
}

// inBudgets counts the keys with the rank 1, ten at a time. An event happens before the second further walk.
func inBudgets(ctx context.Context, c *cluster.Cluster, event func(executor *cluster.Node)) (coord.QueryPage, error) {
	var walks atomic.Int64
	for _, n := range c.Nodes() {
		walk := func(ctx context.Context, h coord.Header, req coord.WalkRequest) (coord.Walked, error) {
			if walks.Add(1) == 2 {
				event(n)
			}
			return coord.Ask(ctx, n.Store(), h, req)
		}
		n.Intercept(cluster.Override(n.Store(), walk))
	}
	count := coord.QueryRequest{Tenant: cluster.Tenant, Count: true, Where: inside, Sum: []string{"rank"}}
	return c.Engine().Queries.Query(ctx, &fakemeter.Meter{Size: coord.Work{Names: 10}}, count)
}

var sumKeepsItsSnapshot = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	keys := c.Fill("k", 60, inside)
	time.Sleep(time.Second)
	page, err := inBudgets(c.Context(), c, func(*cluster.Node) {
		for _, key := range keys {
			putOn(c, key, outside, "n1", "n2", "n3")
		}
	})
	c.Must(err)
	expect(c, "the count, the sum and the rounds", fmt.Sprint(page.Count, page.Groups[0].Sum, page.Cost.Rounds),
		"60 map[rank:60] 1")
})

func TestQuery_LongSumShowsTheMomentOfItsSnapshot(t *testing.T) { sumKeepsItsSnapshot.run(t) }

func TestQuery_LongSumOutlastsItsExecutor(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		c.Fill("k", 60, inside)
		page, err := inBudgets(c.Context(), c, func(executor *cluster.Node) { executor.SetReach(cluster.Silent) })
		c.Must(err)
		expect(c, "the count", page.Count, 60)
	}).run(t)
}

// closing is a guard that can begin to refuse.
type closing struct{ closed atomic.Bool }

func (g *closing) Check(*coord.Tenant) error {
	if g.closed.Load() {
		return coord.ErrTenantClosed
	}
	return nil
}

func TestQuery_EachBudgetAsksTheGuard(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		c.Fill("k", 60, inside)
		g := new(closing)
		_, err := inBudgets(guard.With(c.Context(), g), c, func(*cluster.Node) { g.closed.Store(true) })
		expectError(c, "the sum", err, coord.ErrTenantClosed)
	}).run(t)
}

func TestQuery_CountAtARateHoldsNoClaimWhileItWalks(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		keys := c.Fill("k", 60, inside)
		for _, key := range keys[:8] {
			c.Client(time.Millisecond, func() { c.Put(key, inside) })
		}
		time.Sleep(100 * time.Millisecond)

		var took time.Duration
		page, err := inBudgets(c.Context(), c, func(*cluster.Node) {
			time.Sleep(10 * time.Millisecond)
			began := time.Now()
			c.Put(keys[59], inside)
			took = time.Since(began)
		})
		c.Must(err)
		expect(c, "the count", page.Count, 60)
		expect(c, "the count has needed a claim", c.Engine().Queries.Claims.Load() > 0, true)
		expect(c, "a put during the walk waits for no claim", took < 20*time.Millisecond, true)
	}).run(t)
}

// The order always names the one invoice that exists.
var includeSharesTheMoment = indexed(cluster.Config{Nodes: 4, AlwaysLock: true}, "rank", func(c *cluster.Cluster) {
	order := func(n int) string { return fmt.Sprintf(`{"rank":1,"invoice":"invoice/%d"}`, n%2) }
	transact(c, cluster.Values{"order": order(0), "invoice/0": "due", "invoice/1": "void"})
	n := 0
	c.Client(30*time.Millisecond, func() {
		n++
		due := fmt.Sprint("invoice/", n%2)
		void := fmt.Sprint("invoice/", (n+1)%2)
		transact(c, cluster.Values{"order": order(n), due: "due", void: "void"})
	})

	var invoice string
	req := where(inside)
	req.Values = true
	req.Include = &coord.Inclusion{Prefixes: []string{"invoice/"}}
	req.Include.Follow = func(page *coord.QueryPage, list func(coord.KeysRequest) (coord.KeysPage, error)) error {
		time.Sleep(time.Duration(c.Rand.IntN(40)) * time.Millisecond)
		_, key, _ := strings.Cut(strings.TrimSuffix(string(page.Values[0].Value), `"}`), `"invoice":"`)
		records, err := list(coord.KeysRequest{
			Tenant: cluster.Tenant, Keys: []string{key}, Limit: 1, OneMoment: true, Whole: true, Values: true,
		})
		if err == nil {
			invoice = string(records.Values[0].Value)
		}
		return err
	}
	for range 30 {
		_, err := c.Engine().Queries.Query(c.Context(), coord.Free{}, req)
		c.Must(err)
		expect(c, "the order's invoice", invoice, "due")
	}
})

func TestQuery_IncludedKeysHaveThePagesMoment(t *testing.T) { includeSharesTheMoment.run(t) }

// strandExtension gives k a value, and an extension that n1 and n2 have promised, but only n3 has stored.
func strandExtension(c *cluster.Cluster) {
	c.Must(putFor(c, "k", []byte(inside), time.Second))
	time.Sleep(10 * time.Millisecond)
	held := c.Node("n3").Head("k")
	extended := foreignVersion(time.Now(), 0, inside)
	extended.History = held.Changed(extended.Ballot(), 0)
	at := coord.Position{Token: c.Token("k"), Keyspace: cluster.Tenant, Key: "k"}
	for _, id := range []string{"n1", "n2"} {
		callDirectly(c, c.Node(id), coord.CallPrepare, at, extended)
	}
	storeOn(c, "k", extended, "n3")
}

var extensionOnTheThirdReplica = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	strandExtension(c)
	time.Sleep(10 * time.Second) // All clocks pass the expiry, also that of a node which is not heard.
	expectAgreement(c, []string{"n1", "n2"}, []string{"n2", "n3"})
})

func TestQuery_ExpiryWaitsForAnExtensionInDoubt(t *testing.T) { extensionOnTheThirdReplica.run(t) }

var extensionOfAStrippedValue = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	strandExtension(c)
	askOnly(c, "n1", "n2")
	c.Until("the value and its entry are gone", func() bool {
		return c.Node("n1").Head("k").Stripped && c.Node("n2").Head("k").Stripped
	})
	expectAgreement(c, []string{"n1", "n2"}, []string{"n2", "n3"})
})

func TestQuery_NoExtensionOutlastsAStrippedValue(t *testing.T) { extensionOfAStrippedValue.run(t) }

func TestQuery_AllExpiredValuesOfAnIndexAreStripped(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		const keys = 2500
		expiring := foreignVersion(time.Now(), 0, inside)
		expiring.Expires = time.Now().Add(time.Second).UnixNano()
		putJobsOn(c, keys, expiring, "n1", "n2", "n3")
		c.Until("a value is stripped", func() bool { return c.Node("n1").Head(job(0)).Stripped })
		time.Sleep(time.Second)
		for _, n := range c.Nodes() {
			for i := range keys {
				expect(c, "stripped on "+n.ID+": "+job(i), n.Head(job(i)).Stripped, true)
			}
		}
	}).run(t)
}

// sumBusyExpiringKeys checks sums beside transfers and brief values, which others read, until a condition holds.
func sumBusyExpiringKeys(c *cluster.Cluster, ends func() bool) {
	const pairs = 10
	amount := func(n int) string { return fmt.Sprintf(`{"rank":1,"n":%d}`, n) }
	for i := range pairs {
		c.Client(20*time.Millisecond, func() {
			n := c.Rand.IntN(100)
			transact(c, cluster.Values{job(i): amount(n), job(pairs + i): amount(-n)})
		})
	}
	var written atomic.Int64
	brief := func(n int64) string { return fmt.Sprint("brief/", n%100) }
	c.Client(5*time.Millisecond, func() {
		c.Must(putFor(c, brief(written.Add(1)), []byte(amount(0)), 100*time.Millisecond))
	})
	c.Client(5*time.Millisecond, func() { c.Get(brief(written.Load() + 85)) })

	sum := coord.QueryRequest{Tenant: cluster.Tenant, Count: true, Where: inside, Sum: []string{"n"}}
	for i := 0; i < 8 || !ends(); i++ {
		time.Sleep(150 * time.Millisecond)
		ctx, cancel := context.WithTimeout(c.Context(), 5*time.Second)
		page, err := c.Engine().Queries.Query(ctx, &fakemeter.Meter{Size: coord.Work{Names: 30}}, sum)
		cancel()
		c.Must(err)
		expect(c, "the sum", page.Groups[0].Sum["n"], "0")
	}
}

func TestQuery_SumOfBusyExpiringKeysIsExact(t *testing.T) {
	indexed(cluster.Config{Nodes: 4}, "rank", func(c *cluster.Cluster) {
		sumBusyExpiringKeys(c, func() bool { return true })
	}).run(t)
}

// Some keys keep only one of their replicas, or none.
func TestQuery_SumOfBusyExpiringKeysIsExactWhileNodesRegroup(t *testing.T) {
	tier.Long(t)
	indexed(cluster.Config{Nodes: 6, WithoutGroups: true}, "rank", func(c *cluster.Cluster) {
		c.Fill("idle/", 300, inside)
		m := c.Regroup()
		sumBusyExpiringKeys(c, func() bool { return !new(c.Topology()).Migration(m.ID).EndedAt.IsZero() })
		c.Await(m)
	}).run(t)
}
