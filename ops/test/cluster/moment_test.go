package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// The scenarios of this file show that a page has one moment. A key with the rank 1 is in the page's range.
var inside, outside = ranked(1), ranked(2)

// hooked is a wrapper for Intercept that lets something happen before a node serves a page, a check or a read.
type hooked struct {
	coord.Replica
	page, check func()
	read        func(serve func())
	key         string // A key makes the hook for reads see all calls on that key instead.
}

func (h hooked) Ask(ctx context.Context, header coord.Header, req coord.NodeRequest) (any, error) {
	var hook func()
	switch req := req.(type) {
	case coord.IndexRequest, coord.ListRequest:
		hook = h.page
	case coord.CheckRequest:
		hook = h.check
	case coord.ReportRequest:
		hook = h.page
		if req.Since != (coord.LogPosition{}) {
			hook = h.check
		}
	}
	if hook != nil {
		hook()
	}
	return h.Replica.Ask(ctx, header, req)
}

func (h hooked) Do(call *coord.Call) {
	if h.read == nil || (h.key == "" && call.Kind != coord.CallRead) || (h.key != "" && call.Key != h.key) {
		h.Replica.Do(call)
		return
	}
	h.read(func() { h.Replica.Do(call) })
}

// first returns a function that runs an event at its first call. Unlike with sync.Once, other calls do not wait.
func first(event func()) func() {
	var happened atomic.Bool
	return func() {
		if !happened.Swap(true) {
			event()
		}
	}
}

// late returns a function whose first call lets the other nodes respond, and then runs an event.
func late(event func()) func() {
	return first(func() {
		time.Sleep(5 * time.Millisecond)
		event()
	})
}

// lone is a key that has a node to itself.
type lone struct {
	c    *cluster.Cluster
	key  string
	node *cluster.Node
}

func (k lone) set(value string) { putOn(k.c, k.key, value, k.node.ID) }

// onTwoNodes returns a scenario with two keys on different nodes, which runs with each node in each role.
func onTwoNodes(script func(c *cluster.Cluster, x, y lone)) scenario {
	config := cluster.Config{Nodes: 2, ReplicationFactor: 1, AlwaysLock: true}
	return indexed(config, "rank", func(c *cluster.Cluster) {
		var keys []lone
		for i := 0; len(keys) < 2; i++ {
			if n := replicasOf(c, job(i))[0]; len(keys) == 0 || n != keys[0].node {
				keys = append(keys, lone{c, job(i), n})
			}
		}
		for i := range keys {
			for _, k := range keys {
				k.node.Intercept(k.node.Store())
				c.Put(k.key, outside)
			}
			time.Sleep(2 * time.Second)
			script(c, keys[i], keys[1-i])
		}
	})
}

// expectMoment checks that a page has one of the states that the range has had.
func expectMoment(c *cluster.Cluster, req coord.QueryRequest, states ...[]string) {
	page, err := c.Query(req)
	c.Must(err)
	isState := func(keys []string) bool { return slices.Equal(slices.Sorted(slices.Values(keys)), page.Keys) }
	if !slices.ContainsFunc(states, isState) {
		c.Errorf("the page has %q, want one of %q", page.Keys, states)
	}
}

// byIndexAndByName runs a script for a query of the index, and for a scan of the names.
func byIndexAndByName(script func(c *cluster.Cluster, x, y lone, req coord.QueryRequest)) scenario {
	return onTwoNodes(func(c *cluster.Cluster, x, y lone) {
		for _, scan := range []bool{false, true} {
			req := where(inside)
			req.Scan = scan
			script(c, x, y, req)
		}
	})
}

var keysEnterInOrder = byIndexAndByName(func(c *cluster.Cluster, x, y lone, req coord.QueryRequest) {
	x.set(outside)
	y.set(outside)
	time.Sleep(time.Second)
	y.node.Intercept(hooked{Replica: y.node.Store(), page: late(func() {
		x.set(inside)
		y.set(inside)
	})})
	expectMoment(c, req, nil, []string{x.key}, []string{x.key, y.key})
})

func TestQuery_KeysEnterAPageInOrder(t *testing.T) { keysEnterInOrder.runBothWays(t) }

var keysLeaveInOrder = byIndexAndByName(func(c *cluster.Cluster, x, y lone, req coord.QueryRequest) {
	x.set(inside)
	y.set(inside)
	time.Sleep(time.Second)
	y.node.Intercept(hooked{Replica: y.node.Store(), page: late(func() {
		x.set(outside)
		y.set(outside)
	})})
	expectMoment(c, req, []string{x.key, y.key}, []string{y.key}, nil)
})

func TestQuery_KeysLeaveAPageInOrder(t *testing.T) { keysLeaveInOrder.runBothWays(t) }

// One of the keys is always in the range, but each leaves it just before the page looks.
var keysDodgeTheirReads = onTwoNodes(func(c *cluster.Cluster, x, y lone) {
	x.set(inside)
	time.Sleep(time.Second)
	turn := make(chan struct{}, 1)
	dodge := func(k, other lone) func(func()) {
		leave := first(func() {
			other.set(inside)
			k.set(outside)
		})
		return func(serve func()) {
			turn <- struct{}{}
			leave()
			serve()
			<-turn
		}
	}
	stir := func() {
		x.set(inside)
		x.set(outside)
	}
	x.node.Intercept(hooked{Replica: x.node.Store(), check: first(stir), read: dodge(x, y), page: late(func() {
		y.set(inside)
		x.set(outside)
	})})
	y.node.Intercept(hooked{Replica: y.node.Store(), read: dodge(y, x)})
	expectMoment(c, where(inside), []string{x.key}, []string{y.key}, []string{x.key, y.key})
})

func TestQuery_KeyThatCameAndWentSpoilsItsRound(t *testing.T) { keysDodgeTheirReads.merged().run(t) }

// withoutUnlocks lets a node refuse unlocks for a moment, and returns it.
func withoutUnlocks(n *cluster.Node) coord.Replica {
	time.AfterFunc(100*time.Millisecond, func() { n.Intercept(n.Store()) })
	return noUnlocks{n.Store()}
}

// A transaction begins after y's node has responded, and has unlocked only x when x's node responds.
var lockComesAfterTheScan = onTwoNodes(func(c *cluster.Cluster, x, y lone) {
	x.set(inside)
	time.Sleep(time.Second)
	y.node.Intercept(withoutUnlocks(y.node))
	x.node.Intercept(hooked{Replica: x.node.Store(), page: late(func() {
		transact(c, cluster.Values{x.key: outside, y.key: inside})
		time.Sleep(20 * time.Millisecond)
	})})
	expectMoment(c, where(inside), []string{x.key}, []string{y.key})
})

func TestQuery_LockAfterTheScanIsAwaited(t *testing.T) { lockComesAfterTheScan.runBothWays(t) }

// The index shows only the lock of the crowded key. That ends without a change, before the page waits for it.
func TestQuery_CrowdedKeyOutlastsItsLock(t *testing.T) {
	indexed(oneReplica, "tags[]", func(c *cluster.Cluster) {
		crowded := withTags(term.MaxElements + 1)
		c.Put("k", crowded)
		n := c.Node("n1")
		setLock := func(lock *coord.Lock) {
			v := coord.Version{Head: n.Head("k"), Value: []byte(crowded)}
			v.History = v.Repeated()
			v.Timestamp++
			v.Lock = lock
			storeOn(c, "k", v, n.ID)
		}
		lock := first(func() {
			setLock(&coord.Lock{ID: coord.TransactionID{1}, Record: "elsewhere/0", Since: coord.NewSince(time.Now())})
			storeOn(c, "other", foreignVersion(time.Now(), 0, withTags(1)), n.ID)
		})
		n.Intercept(hooked{Replica: n.Store(), page: lock, check: first(func() { setLock(nil) })})
		expectFound(c, byTag(10), "k", "other")
	}).runBothWays(t)
}

// x has entered the range under a lock. While the page waits for that, y does so too, and x is then taken out.
func replacingAwaitedLock(takeOut func(c *cluster.Cluster, x lone)) scenario {
	return onTwoNodes(func(c *cluster.Cluster, x, y lone) {
		commitAndDie(c, cluster.Values{x.key: inside}, x.node.ID)
		c.AddCoordinator(nil) // The page's coordinator is busy with x.
		replaced := make(chan struct{})
		replace := first(func() {
			defer close(replaced)
			y.node.Intercept(withoutUnlocks(y.node))
			// This transaction must share no key with the first one, which it would otherwise finish.
			enter := func(cluster.Values) cluster.Values { return cluster.Values{y.key: inside} }
			req := cluster.Transaction([]string{"other"}, []string{y.key}, enter)
			_, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{}, req)
			c.Must(err)
			x.node.Intercept(x.node.Store())
			takeOut(c, x)
		})
		x.node.Intercept(hooked{Replica: x.node.Store(), key: x.key, read: func(serve func()) {
			replace()
			<-replaced
			serve()
		}})
		expectMoment(c, where(inside), []string{x.key}, []string{x.key, y.key}, []string{y.key})
	})
}

var putReplacesAwaitedLock = replacingAwaitedLock(func(_ *cluster.Cluster, x lone) { x.set(outside) })

func TestQuery_PutThatReplacesALockIsAChange(t *testing.T) { putReplacesAwaitedLock.runBothWays(t) }

// The unlock and a conditional write wait together behind another request for the key.
func TestQuery_ConditionalWriteDoesNotHideAnUnlock(t *testing.T) {
	replacingAwaitedLock(func(c *cluster.Cluster, x lone) {
		e := c.Coordinators[len(c.Coordinators)-1].Engine()
		request := func(change coord.Mutation) coord.UpdateRequest {
			update := func(coord.State, time.Time) (coord.Mutation, any) { return change, nil }
			return coord.UpdateRequest{Tenant: cluster.Tenant, Key: x.key, Locking: change.Unlock, Update: update}
		}
		unlock := coord.Mutation{Kind: coord.MutationSet, Value: []byte(inside), Unlock: true}
		for _, change := range []coord.Mutation{{}, unlock} {
			e.KV.StartUpdate(c.Context(), coord.Free{}, request(change), func(coord.UpdateResult, error) {})
		}
		leave := coord.Mutation{Kind: coord.MutationSet, Value: []byte(outside)}
		_, err := e.Writes.Update(c.Context(), coord.Free{}, request(leave))
		c.Must(err)
	}).runBothWays(t)
}

// The node misses the unlock, and gets the conditional write that follows it.
func TestQuery_UnlockThatANodeHasMissedIsAChange(t *testing.T) {
	replacingAwaitedLock(func(c *cluster.Cluster, x lone) {
		locked := x.node.Head(x.key)
		unlocked := foreignVersion(time.Now(), 0, inside)
		unlocked.History = locked.Changed(unlocked.Ballot(), 0)
		left := foreignVersion(time.Now(), 1, outside)
		left.History = unlocked.Changed(left.Ballot(), 0)
		storeOn(c, x.key, left, x.node.ID)
	}).runBothWays(t)
}

// One replica lacks the key because it is late, and one because it has the start of a write that fails.
var thirdReplicaIsAsked = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	for i := range 3 {
		behind := c.Nodes()[i].ID
		ahead := c.Nodes()[(i+1)%3].ID
		third := c.Nodes()[(i+2)%3].ID
		putOn(c, job(i), ranked(10+i), ahead, third)
		time.Sleep(20 * time.Second)
		putOn(c, job(i), outside, ahead)
		page, err := c.Query(where(ranked(10 + i)))
		c.Must(err)

		askOnly(c, behind, third)
		expect(c, "the page and a later read agree", page.Count == 1, c.Get(job(i)) != outside)
		c.Heal()
	}
})

func TestQuery_BusyRangeAsksTheThirdReplica(t *testing.T) { thirdReplicaIsAsked.runBothWays(t) }

// deaf is a wrapper for Intercept that serves no call on keys.
type deaf struct{ coord.Replica }

func (deaf) Do(call *coord.Call) { call.Finish(coord.ErrReplicaUnavailable) }

// The page has n1 and n2. The key leaves on n1, which has no entry to remove, and on n3, which is not checked.
var unvouchedKeyIsReadAgain = indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
	putOn(c, "k", inside, "n2", "n3")
	time.Sleep(time.Second)
	c.Node("n1").Intercept(deaf{c.Node("n1").Store()})
	c.Node("n3").Intercept(cluster.WithoutIndex{Replica: c.Node("n3").Store()})
	spoil := func() {
		putOn(c, "y", inside, "n1", "n2", "n3")
		putOn(c, "y", outside, "n1", "n2", "n3")
	}
	c.Node("n2").Intercept(hooked{Replica: c.Node("n2").Store(), page: spoil, check: first(func() {
		putOn(c, "k", outside, "n1", "n3")
		putOn(c, "z", inside, "n1", "n2", "n3")
	})})
	expectMoment(c, where(inside), []string{"k"}, []string{"k", "y"}, nil, []string{"z"})
})

func TestQuery_KeyWithoutAMajorityIsReadAgain(t *testing.T) { unvouchedKeyIsReadAgain.merged().run(t) }

var restartIsAChange = indexed(oneReplica, "rank", func(c *cluster.Cluster) {
	n := c.Node("n1")
	list := coord.ListRequest{Keyspace: cluster.Tenant, Order: coord.ByName, Limit: 1, LookBack: time.Hour}
	c.Put("k", inside)
	before, err := coord.Ask(c.Context(), n.Store(), coord.Header{}, list)
	c.Must(err)
	c.Put("k", outside)
	changed := time.Now()
	n.Restart()

	after, err := coord.Ask(c.Context(), n.Store(), coord.Header{}, list)
	c.Must(err)
	expect(c, "the range was quiet only since the start", after.Quiet <= time.Since(changed), true)
	check := coord.CheckRequest{Rows: list.Rows(nil), Since: before.At}
	checked, err := coord.Ask(c.Context(), n.Store(), coord.Header{}, check)
	c.Must(err)
	expect(c, "the node refuses the check", checked.Forgotten, true)
})

func TestQuery_RestartOfANodeIsAChange(t *testing.T) { restartIsAChange.merged().run(t) }

func TestQuery_WritesBeyondAPageCostNoRound(t *testing.T) {
	indexed(cluster.Config{AlwaysLock: true}, "rank", func(c *cluster.Cluster) {
		c.Fill("k", 11, inside)
		rounds := func() (most int) {
			time.Sleep(time.Second)
			for range 20 {
				page, err := c.Engine().Queries.Query(c.Context(), coord.Free{}, byRank(10))
				c.Must(err)
				most = max(most, page.Cost.Rounds)
			}
			return most
		}
		c.Client(time.Millisecond, func() { c.Put("beyond", ranked(2+c.Rand.IntN(9))) })
		expect(c, "rounds beside plain writes", rounds(), 1)
		c.Client(time.Millisecond, func() { transact(c, cluster.Values{"locked": ranked(2 + c.Rand.IntN(9))}) })
		expect(c, "rounds beside locks are at most 5", rounds() <= 5, true)
	}).runBothWays(t)
}

// Writers move the first keys all the time, so no page gets through without a claim.
func TestQuery_ReadersOfABusyRangeLeaveWritersTheirRate(t *testing.T) {
	indexed(cluster.Config{}, "rank", func(c *cluster.Cluster) {
		keys := c.Fill("k", 8, inside)
		var writes, pages atomic.Int64
		for _, key := range keys {
			c.Client(time.Millisecond, func() {
				c.Put(key, ranked(c.Rand.IntN(100)))
				writes.Add(1)
			})
		}
		time.Sleep(time.Second)
		alone := writes.Swap(0)

		for range 10 {
			c.Client(time.Millisecond, func() {
				page, err := c.Query(byRank(10))
				c.Must(err)
				expect(c, "keys of a page", page.Count, len(keys))
				pages.Add(1)
			})
		}
		time.Sleep(time.Second)
		if beside := writes.Load(); 10*beside < 8*alone || pages.Load() < 20 || c.Engine().Queries.Claims.Load() == 0 {
			c.Errorf("%d writes alone, and %d beside %d pages", alone, beside, pages.Load())
		}
	}).runBothWays(t)
}

func TestQuery_CountIsExactBesideTransactions(t *testing.T) {
	indexed(cluster.Config{Nodes: 6}, "rank", func(c *cluster.Cluster) {
		const pairs = 6
		for i := range pairs {
			transact(c, cluster.Values{job(i): inside, job(pairs + i): outside})
			c.Client(10*time.Millisecond, func() {
				values := []string{inside, outside}
				turn := c.Rand.IntN(2)
				transact(c, cluster.Values{job(i): values[turn], job(pairs + i): values[1-turn]})
			})
		}
		count := coord.QueryRequest{Tenant: cluster.Tenant, Count: true, GroupBy: []string{"rank"}}
		for range 10 {
			page, err := c.Query(count)
			c.Must(err)
			expect(c, "groups", len(page.Groups), 2)
			expect(c, "counts", fmt.Sprint(page.Count, page.Groups[0].Count), fmt.Sprint(2*pairs, pairs))
		}
	}).runBothWays(t)
}

func TestQuery_LoopMeetsEachMovingKeyOnce(t *testing.T) {
	config := cluster.Config{Coordinators: 2}
	scenario{config, func(c *cluster.Cluster) {
		createIndex(c, "rank")
		var keys []string
		var writing sync.WaitGroup
		for i := range 60 {
			keys = append(keys, job(i))
			writing.Go(func() { c.Put(job(i), ranked(i)) })
		}
		writing.Wait()
		c.Client(5*time.Millisecond, func() { c.Put(keys[c.Rand.IntN(len(keys))], ranked(c.Rand.IntN(60))) })
		time.Sleep(2 * time.Second)

		var met []string
		req := byRank(20)
		req.Loop = true
		for queue, turn := []*coord.QueryCursor{nil}, 0; len(queue) > 0; turn++ {
			req.After = queue[0]
			page, err := c.Coordinators[turn%2].Engine().Queries.Query(c.Context(), coord.Free{}, req)
			c.Must(err)
			met = append(met, page.Keys...)
			queue = queue[1:]
			for i := range page.Rest {
				queue = append(queue, &page.Rest[i])
			}
			req.Limit = 1000
			time.Sleep(100 * time.Millisecond)
		}
		slices.Sort(met)
		expect(c, "keys of the loop", fmt.Sprint(met), fmt.Sprint(keys))
	}}.runBothWays(t)
}
