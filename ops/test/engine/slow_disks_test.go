package engine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

// slowSync is how long a network volume may take for each sync once its burst credit is used up.
const slowSync = 250 * time.Millisecond

// failingSync is how long a disk that is about to break may take for each sync.
const failingSync = 3 * time.Second

// withSlowDisks runs a script on three machines whose disks are all slow.
func withSlowDisks(t *testing.T, p path, script func(*cluster.Cluster)) {
	t.Parallel()
	cluster.Run(t, p.of(cluster.Config{Seed: 1, Coordinators: 3}), func(c *cluster.Cluster) {
		for _, n := range c.Nodes() {
			n.SlowDisk(slowSync)
		}
		c.Fill("warm-up", 2, "v")
		script(c)
	})
}

// expectNobodyTakenForDead fails if a request has ended the transaction of a coordinator, although none has died.
func expectNobodyTakenForDead(c *cluster.Cluster) {
	for _, co := range c.Coordinators {
		if s := co.Engine().Counters().Transactions; s.Aborts+s.Recoveries+s.FailedRecoveries > 0 {
			c.Errorf("%s has aborted %d transactions, and recovered %d", co.ID, s.Aborts, s.Recoveries)
		}
	}
}

func TestTxn_SlowDisksOnlySlowDownOrdersFromOneStock(t *testing.T) {
	withSlowDisks(t, inOneRound, func(c *cluster.Cluster) {
		var orders, failed atomic.Int64
		for buyer := range 6 {
			c.Client(200*time.Millisecond, func() {
				id := fmt.Sprint("order/", orders.Add(1))
				req := cluster.Transfer("stock", id, 1)
				req.IdempotencyKey = id

				// Like the clients, a buyer tries the next coordinator until its own deadline.
				ctx, cancel := context.WithTimeout(c.Context(), 10*time.Second)
				defer cancel()
				for next := buyer; ctx.Err() == nil; next++ {
					e := c.Coordinators[next%len(c.Coordinators)].Engine()
					if _, err := e.Transactions.Transact(ctx, coord.Free{}, req); err == nil {
						return
					}
					time.Sleep(moment)
				}
				failed.Add(1)
			})
		}
		time.Sleep(20 * time.Second)
		c.Stop()

		if 10*failed.Load() > orders.Load() {
			c.Errorf("%d of %d orders have failed", failed.Load(), orders.Load())
		}
		if sold, _ := strconv.ParseInt(c.Get("stock"), 10, 64); -sold < orders.Load()-failed.Load() {
			c.Errorf("the stock is %d after %d orders", sold, orders.Load()-failed.Load())
		}
	})
}

func TestUnique_SlowDisksCostASignUpOneSetOfLocks(t *testing.T) {
	withSlowDisks(t, withLocks, func(c *cluster.Cluster) {
		e := c.Coordinators[0].Engine()
		_, err := cluster.Declare(c.Context(), e)
		c.Must(err)
		c.Put("x", "10") // The coordinator measures the disks again.

		var locked []bool
		req := taking(ada, 1)
		take := req.Run
		req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
			isLocked := func(n *cluster.Node) bool { return n.Head(ada).Lock != nil }
			locked = append(locked, slices.ContainsFunc(c.Nodes(), isLocked))
			return take(view)
		}
		_, err = e.Transactions.Transact(c.Context(), coord.Free{}, req)
		c.Must(err)
		if want := []bool{false, true}; !slices.Equal(locked, want) {
			c.Errorf("the runs have had locks: %v, want %v", locked, want)
		}
	})
}

func TestProtocol_SlowDisksRepeatNoRoundOfAnUpdate(t *testing.T) {
	withSlowDisks(t, inOneRound, func(c *cluster.Cluster) {
		const updates = 5
		transactions := c.Engine().Locks
		prepares := cluster.CountPrepares(c.Nodes()...)
		for range updates {
			for range 50 { // Reads need no commit, and so make the replicas look fast.
				c.Get("other")
			}
			_, err := transactions.Update(c.Context(), coord.Free{}, appending("x"))
			c.Must(err)
		}
		if got := prepares.Load(); got > int64(updates*len(c.Nodes())) {
			c.Errorf("%d prepares for %d updates", got, updates)
		}
	})
}

// The reader's coordinator never writes, and so knows of the slow disks only from the nodes' reports.
func TestTxn_SlowDisksMakeNoWriterLookDead(t *testing.T) {
	t.Parallel()
	for _, p := range []path{withLocks, inOneRound} {
		t.Run(string(p), func(t *testing.T) { withSlowDisks(t, p, readBesideTransfers) })
	}
}

func readBesideTransfers(c *cluster.Cluster) {
	reader := c.Coordinators[1].Engine().Locks
	c.Client(moment, func() {
		_, _ = reader.Read(c.Context(), coord.Free{}, coord.ReadRequest{Tenant: cluster.Tenant, Key: "x"})
	})
	// These writes keep the disks busy, so that each call also waits for the commit before its own.
	other := c.Coordinators[2].Engine().KV
	for i := range 3 {
		write := coord.WriteRequest{Tenant: cluster.Tenant, Key: strings.Repeat("k", i+1), Value: []byte("v")}
		c.Client(moment, func() { _, _ = other.Write(c.Context(), coord.Free{}, write) })
	}

	for range 3 {
		req := afterCheck(transfer(), func() { time.Sleep(2 * slowSync) })
		_, err := c.Coordinators[0].Engine().Transactions.Transact(c.Context(), coord.Free{}, req)
		c.Must(err)
		time.Sleep(10 * slowSync)
	}
	c.Stop()
	expectNobodyTakenForDead(c)
}

// stampedAppend is a conditional write as a client library sends it.
func stampedAppend(key string) coord.UpdateRequest {
	req := appendingOnce(key)
	req.Stamp = coord.Stamp(time.Now().UnixMilli())
	return req
}

// The writers share no key. Their only rival is the repair of replicas, which now and then wants a key too.
func TestWrite_SlowDisksAndAnotherFaultLeaveNoWriteInDoubt(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for name, fault := range map[string]func(*cluster.Node){
		"down":         (*cluster.Node).Crash,
		"stalled disk": (*cluster.Node).StallDisk,
		"failing disk": func(n *cluster.Node) { n.SlowDisk(failingSync) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			config := cluster.Config{Seed: 1, Coordinators: 5, Latency: latency, Stamps: true}
			cluster.Run(t, config, func(c *cluster.Cluster) { writeOnSlowDisks(c, fault) })
		})
	}
}

func writeOnSlowDisks(c *cluster.Cluster, fault func(*cluster.Node)) {
	for _, n := range c.Nodes() {
		n.SlowDisk(slowSync)
	}
	c.Fill("warm-up", 2, "v")
	var writes, contended atomic.Int64
	for i := range 10 {
		transactions := c.Coordinators[i%len(c.Coordinators)].Engine().Locks
		c.Client(2*slowSync, func() {
			_, err := transactions.Update(c.Context(), coord.Free{}, stampedAppend(fmt.Sprint("k", i)))
			writes.Add(1)
			failure, failed := errors.AsType[*coord.WriteError](err)
			if failed && failure.Outcome == coord.NotApplied && errors.Is(err, coord.ErrContention) {
				contended.Add(1)
			} else if err != nil {
				c.Errorf("writer %d: %v", i, err)
			}
		})
	}

	time.Sleep(time.Second)
	fault(c.Node("n1"))
	time.Sleep(25 * time.Second)
	c.Stop()
	c.Node("n1").ResumeDisk()
	if 20*contended.Load() > writes.Load() {
		c.Errorf("%d of %d writes have met contention", contended.Load(), writes.Load())
	}
}

// On a slow disk, writes wait behind each of these commits.
func TestHorizon_CoordinatorsShareTheCommitsOfANode(t *testing.T) {
	t.Parallel()
	cluster.Run(t, cluster.Config{Seed: 1, Coordinators: 3, Stamps: true}, func(c *cluster.Cluster) {
		const passes, pass = 4, 5 * time.Second
		_, err := c.Engine().Writes.Update(c.Context(), coord.Free{}, stampedAppend("x"))
		c.Must(err)
		time.Sleep(2 * pass)

		node := c.Node("n1").Store()
		before := node.Stats().Commits
		time.Sleep(passes * pass)
		if got := node.Stats().Commits - before; got == 0 || got > passes+1 {
			c.Errorf("%d commits in %d passes", got, passes)
		}
	})
}

// latePromises is a wrapper for Intercept whose multi-key prepares wait behind other work.
type latePromises struct {
	coord.Replica
	delay time.Duration
}

func (r latePromises) Do(call *coord.Call) {
	if call.Kind == coord.CallPrepareKeys {
		time.AfterFunc(r.delay, func() { r.Replica.Do(call) })
		return
	}
	r.Replica.Do(call)
}

// Locks would need more commits than fit into the rest of the write timeout.
func TestTxn_SlowDisksMakeARoundWaitForItsPromises(t *testing.T) {
	withSlowDisks(t, inOneRound, func(c *cluster.Cluster) {
		for _, n := range c.Nodes() {
			n.Intercept(latePromises{n.Store(), 4*slowSync + moment})
		}
		e := c.Coordinators[0].Engine()
		_, err := e.Transactions.Transact(c.Context(), coord.Free{}, transfer())
		c.Must(err)
		if paths := e.Counters().Transactions.Paths; paths[coord.PathOneRound] != 1 {
			c.Errorf("the transaction has taken locks: %v", paths)
		}
	})
}

func TestPromises_ReadOnAFailingDiskRecoversNoFinishedRound(t *testing.T) {
	t.Parallel()
	cluster.Run(t, cluster.Config{Seed: 1, Latency: latency}, func(c *cluster.Cluster) {
		c.Put("read", "v")
		time.Sleep(moment)
		c.Node("n1").SlowDisk(failingSync)
		transactions := c.Engine().Locks
		req := cluster.Transaction([]string{"read"}, []string{"written"},
			func(cluster.Values) cluster.Values { return cluster.Values{"written": "v"} })
		_, err := transactions.Transact(c.Context(), coord.Free{}, req)
		c.Must(err)

		// The release waits on n1 behind the commit of the promise.
		time.Sleep(2 * coord.MinPromiseHold)
		read := coord.ReadRequest{Tenant: cluster.Tenant, Key: "read", Level: coord.All}
		_, err = transactions.Read(c.Context(), coord.Free{}, read)
		c.Must(err)
		time.Sleep(time.Second)
		expectNobodyTakenForDead(c)
	})
}

// heldByRival is a wrapper for Intercept on which another round has the promises of all keys until a time.
type heldByRival struct {
	coord.Replica
	until time.Time
}

func (r heldByRival) Do(call *coord.Call) {
	if call.Kind == coord.CallPrepare && time.Now().Before(r.until) {
		call.Finish(&coord.PreemptedError{Busy: true})
		return
	}
	r.Replica.Do(call)
}

// Rivals need all three healthy replicas. If their rounds kept some promises while they waited for a failing disk,
// none would get them all.
func TestKV_RoundsStopAskingDisksThatStallMeanwhile(t *testing.T) {
	t.Parallel()
	config := cluster.Config{Seed: 1, Nodes: 5, ReplicationFactor: 5, Coordinators: 1, Latency: latency}
	cluster.Run(t, config, func(c *cluster.Cluster) {
		keys := c.Fill("busy", 10, "v") // The keys prefer different replicas.
		failing := c.Nodes()[:2]
		prepares := cluster.CountPrepares(failing...)
		for _, n := range failing {
			n.SlowDisk(failingSync)
		}
		c.Node("n3").Intercept(heldByRival{c.Node("n3").Store(), time.Now().Add(time.Second)})
		c.Put("other", "v") // The disks are busy from now on.

		transactions := c.Engine().Locks
		var updates sync.WaitGroup
		for _, key := range keys {
			updates.Go(func() {
				if _, err := transactions.Update(c.Context(), coord.Free{}, appending(key)); err != nil {
					c.Errorf("update %s: %v", key, err)
				}
			})
		}
		time.Sleep(4 * moment) // The coordinator notices the stall.
		before := prepares.Load()
		updates.Wait()
		if got := prepares.Load() - before; got > 0 {
			c.Errorf("the failing disks have got %d more prepares", got)
		}
	})
}
