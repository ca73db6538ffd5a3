package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// abandoned is the multi-key round of a dead coordinator, which changes the keys x and y from "old" to "new".
type abandoned struct {
	c      *cluster.Cluster
	ballot coord.Head
}

// quietly leaves the keys of a round to nothing but the work that a test is about. All keys share their replicas.
var quietly = cluster.Config{Options: withoutHealing, Latency: time.Millisecond}

// abandonRound begins a round that some nodes promise.
func abandonRound(c *cluster.Cluster, promised ...string) abandoned {
	c.Put("x", "old")
	c.Put("y", "old")
	time.Sleep(10 * time.Millisecond) // The writes reach their last replica.
	r := abandoned{c, coord.Head{Timestamp: time.Now().UnixNano(), Writer: coord.Writer{ID: "dead", Incarnation: 1}}}
	r.send(coord.CallPrepareKeys, coord.Version{}, promised)
	return r
}

// accept gives the round's versions to some nodes.
func (r abandoned) accept(nodes ...string) {
	r.propose(coord.Version{Head: r.ballot, Value: []byte("new")}, nodes)
}

// acceptDeletion is accept for a round that deletes the keys instead.
func (r abandoned) acceptDeletion(nodes ...string) {
	tombstone := coord.Version{Head: r.ballot}
	tombstone.Tombstone = true
	r.propose(tombstone, nodes)
}

func (r abandoned) propose(version coord.Version, nodes []string) {
	version.History = new(coord.Head).Changed(r.ballot.Ballot(), 0)
	r.send(coord.CallAcceptKeys, version, nodes)
}

func (r abandoned) send(kind coord.CallKind, version coord.Version, nodes []string) {
	c := r.c
	round := &coord.Round{First: r.ballot.Timestamp}
	for _, key := range []string{"x", "y"} {
		round.Keys = append(round.Keys, coord.RoundKey{Token: c.Token(key), Key: key, Version: version})
	}
	for _, id := range nodes {
		doDirectly(c, c.Node(id), &coord.Call{
			Kind: kind, Intent: coord.IntentPropose, Keyspace: cluster.Tenant, Key: "x", Token: c.Token("x"),
			Epoch: c.Topology().Epoch, Version: coord.Version{Head: r.ballot}, Round: round,
			Hold: coord.MinPromiseHold,
		})
	}
}

// expectWhole checks that both keys have one value, which is the wanted one unless that is empty.
func (r abandoned) expectWhole(want string) {
	x := r.c.Get("x")
	expect(r.c, "y beside x", r.c.Get("y"), x)
	if want != "" {
		expect(r.c, "x", x, want)
	}
}

func openPromises(c *cluster.Cluster) (count int) {
	for _, n := range c.Members() {
		open, err := coord.Ask(c.Context(), n.Store(), coord.Header{Epoch: c.Topology().Epoch}, coord.PromisesRequest{})
		c.Must(err)
		count += open.Count
	}
	return count
}

// noRecoveries is a wrapper for Intercept on which no recovery can take a promise over.
type noRecoveries struct{ coord.Replica }

func (n noRecoveries) Do(call *coord.Call) {
	if call.Round != nil && call.Round.Recovers {
		call.Finish(coord.ErrReplicaRejected)
		return
	}
	n.Replica.Do(call)
}

// blockRecoveries keeps all promises open, until the result is called.
func blockRecoveries(c *cluster.Cluster) (unblock func()) {
	nodes := c.Nodes()
	for _, n := range nodes {
		n.Intercept(noRecoveries{n.Store()})
	}
	return func() {
		for _, n := range nodes {
			n.Intercept(n.Store())
		}
	}
}

func TestPromises_SweepEndsThoseOfADeadCoordinator(t *testing.T) {
	for name, test := range map[string]struct {
		within time.Duration
		fault  func(*cluster.Cluster)
	}{
		"no fault": {3 * time.Second, func(*cluster.Cluster) {}},
		"full disks": {3 * time.Second, func(c *cluster.Cluster) {
			for _, n := range c.Nodes() {
				n.SetFree(0.5)
			}
			time.Sleep(1100 * time.Millisecond) // A node measures its disk every second.
		}},
		"restarted node":    {5 * time.Second, func(c *cluster.Cluster) { c.Node("n1").Restart() }},
		"dead lease holder": {10 * time.Second, func(c *cluster.Cluster) { c.LeaseHolder().Crash() }},
		"no metadata store": {10 * time.Second, func(c *cluster.Cluster) {
			c.LeaseHolder().Crash()
			for _, co := range c.Coordinators {
				co.Metadata.Set(cluster.Rejected)
			}
		}},
	} {
		t.Run(name, scenario{quietly, func(c *cluster.Cluster) {
			unblock := blockRecoveries(c)
			round := abandonRound(c, "n1", "n2")
			round.accept("n1")
			test.fault(c)
			expect(c, "promises at first", openPromises(c), 2)

			unblock()
			time.Sleep(test.within)
			expect(c, "promises", openPromises(c), 0)
			round.expectWhole("")
		}}.run)
	}
}

// Of five replicas, one has accepted a round, and another has a later write of x. A read waits in vain for the value of
// that write, and goes on without it. The round's version is then the highest, and needs no fetch.
var readBypassesHolderBesideRound = scenario{
	cluster.Config{Options: withoutHealing, Latency: time.Millisecond, Nodes: 5, ReplicationFactor: 5, Coordinators: 1},
	func(c *cluster.Cluster) {
		blockRecoveries(c)
		var ids []string // A read asks the replicas in this order, and the first for the value.
		for _, r := range explain(c, "x").Replicas {
			ids = append(ids, r.Node.ID)
		}
		accepter := c.Node(ids[0])
		silent := c.Node(ids[1])
		round := abandonRound(c, ids[0], ids[2], ids[3])
		round.acceptDeletion(accepter.ID)
		time.Sleep(time.Millisecond)
		writeOnlyTo(c, silent, "x", "plain")
		silent.SetReach(cluster.OnlyHeads)

		_, _ = readKey(c, "x") // The read cannot succeed without a recovery.
		accepter.Crash()
		silent.Crash()
		for _, id := range ids[2:] {
			c.Node(id).Intercept(c.Node(id).Store())
		}
		round.expectWhole("old")
	},
}

func TestProtocol_ReadThatBypassesAHolderCopiesNoPartOfARound(t *testing.T) {
	readBypassesHolderBesideRound.run(t)
}

func TestPromises_FailedRecoveryIsReported(t *testing.T) {
	reported := make(chan error, 1)
	config := quietly
	config.Options = func(o *engine.Options) {
		o.Events.Background = func(what string, err error) {
			if what == "recover unfinished transactions" && len(reported) == 0 {
				reported <- err
			}
		}
	}
	scenario{config, func(c *cluster.Cluster) {
		blockRecoveries(c)
		abandonRound(c, "n1", "n2")
		c.Until("the failure is reported", func() bool { return len(reported) > 0 })
	}}.run(t)
}

func TestPromises_ThoseOfADeletedTenantEnd(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		blockRecoveries(c)
		abandonRound(c, "n1", "n2").accept("n1")
		c.Node("n1").SetReach(cluster.Rejected)
		c.Must(c.Engine().Tenants.DeleteTenant(c.Context(), cluster.Tenant))
		time.Sleep(3 * time.Second)
		expect(c, "promises while n1 has missed the deletion", openPromises(c), 1)

		c.Reconnect()
		time.Sleep(3 * time.Second)
		expect(c, "promises", openPromises(c), 0)
	}}.run(t)
}

func TestRebalance_MigrationRecoversAnOpenPromise(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		joining := c.NewNode()
		round := abandonRound(c, "n1", "n2")
		round.accept("n1")
		c.Await(c.Add(joining))

		expect(c, "x was proposed again", c.Node("n2").Head("x").Timestamp > round.ballot.Timestamp, true)
		expect(c, "promises", openPromises(c), 0)
		round.expectWhole("")
	}}.run(t)
}

// awaitStall waits until all coordinators say that a migration waits for promises.
func awaitStall(c *cluster.Cluster, m coord.Migration) {
	for _, co := range c.Coordinators {
		c.Until(co.ID+" says why the migration waits", func() bool {
			state, err := co.Engine().Members.Migration(c.Context(), m.ID)
			c.Must(err)
			if state.Status != coord.MigrationPending {
				c.Fatalf("the migration is %s, although a transaction is undecided", state.Status)
			}
			return strings.Contains(state.Waiting, "transactions") && len(co.Engine().Postponed()) == 1
		})
	}
}

// n3 has no promise, but is not a member of every quorum.
var migrationWaitsForPromises = scenario{quietly, func(c *cluster.Cluster) {
	unblock := blockRecoveries(c)
	round := abandonRound(c, "n1", "n2")
	round.accept("n1")
	m := c.Add(c.NewNode())
	awaitStall(c, m)
	epoch := c.Topology().Epoch
	time.Sleep(30 * time.Second)
	awaitStall(c, m)
	expect(c, "epoch after further attempts", c.Topology().Epoch, epoch)

	unblock()
	c.Await(m)
	round.expectWhole("")
}}

func TestRebalance_MigrationWaitsForPromises(t *testing.T) { migrationWaitsForPromises.run(t) }

func TestRebalance_PromiseOfAMinorityHoldsUpNoMigration(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		blockRecoveries(c)
		round := abandonRound(c, "n1")
		c.Await(c.Add(c.NewNode()))
		expect(c, "promises", openPromises(c), 0)
		round.expectWhole("old")
	}}.run(t)
}

func TestRebalance_DrainEndsUnlessAMigrationNeedsIt(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		drains := func() bool { return new(c.Topology()).DrainsPromises() }
		blockRecoveries(c)
		abandonRound(c, "n1", "n2")
		joining := c.NewNode()
		m := c.Add(joining)
		awaitStall(c, m)
		first := c.Topology().Epoch

		joining.Crash()
		time.Sleep(30 * time.Second)
		expect(c, "draining while the migration waits for its node", drains(), false)
		joining.Start()
		awaitStall(c, m)
		expect(c, "epoch of the second drain", c.Topology().Epoch, first+2)

		c.Must(c.Engine().Members.CancelMigration(c.Context(), m.ID))
		time.Sleep(20 * time.Second)
		expect(c, "draining after the cancellation", drains(), false)
	}}.run(t)
}

// The transaction is committed on n1 and on the lost disk.
func TestRebalance_RebuildKeepsAHalfAcceptedTransactionWhole(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		unblock := blockRecoveries(c)
		round := abandonRound(c, "n1", "n2")
		round.accept("n1", "n2")
		c.Node("n2").LoseDisk()
		m := c.Add(c.Node("n2"))
		awaitStall(c, m)

		unblock()
		c.Await(m)
		c.Node("n1").Crash()
		round.expectWhole("new")
	}}.run(t)
}

// The consent is needed for a tenant with one replica, and must not cost the other tenant a part of a transaction.
func TestRebalance_AcceptedLossDrainsWhatItCan(t *testing.T) {
	for _, recoverable := range []bool{true, false} {
		t.Run(fmt.Sprint("recoverable=", recoverable), scenario{quietly, func(c *cluster.Cluster) {
			_, err := c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: "one", ReplicationFactor: 1})
			c.Must(err)
			if !recoverable {
				blockRecoveries(c)
			}
			round := abandonRound(c, "n1", "n2")
			round.accept("n1")
			c.Node("n3").Crash()
			c.Await(c.Remove(c.Node("n3"), coord.Removal{Force: true, AcceptLoss: true}))

			expect(c, "x was recovered", c.Node("n2").Head("x").Timestamp > round.ballot.Timestamp, recoverable)
			expect(c, "promises", openPromises(c), 0)
		}}.run)
	}
}

func backedUp(b *cluster.Backup) string {
	return fmt.Sprintf("%s %s from %d nodes", b.Versions["x"].Value, b.Versions["y"].Value, len(b.Snapshot.Nodes))
}

var backupWaitsForPromises = scenario{quietly, func(c *cluster.Cluster) {
	unblock := blockRecoveries(c)
	abandonRound(c, "n1", "n2").accept("n1")
	_, err := cluster.BeginBackup(c.Context(), c.Engine(), nil)
	blamed := strings.Contains(fmt.Sprint(err), coord.ErrPromisesOpen.Error())
	expect(c, "the backup fails for the promises", blamed, true)

	unblock()
	expect(c, "the backup", backedUp(takeBackup(c, nil)), "new new from 3 nodes")
}}

func TestBackup_WaitsForPromises(t *testing.T) { backupWaitsForPromises.run(t) }

func TestBackup_LeavesOutANodeWithAPromise(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		blockRecoveries(c)
		abandonRound(c, "n1")
		expect(c, "the backup", backedUp(takeBackup(c, nil)), "old old from 2 nodes")
	}}.run(t)
}

func TestBackup_HasAllNodesBesideTransactions(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond}, func(c *cluster.Cluster) {
		for i := range 4 {
			transfer := cluster.Transfer(fmt.Sprint("from", i), fmt.Sprint("to", i), 1)
			c.Client(time.Millisecond, func() {
				_, _ = c.Engine().Transactions.Transact(c.Context(), coord.Free{}, transfer)
			})
		}

		for range 3 {
			time.Sleep(500 * time.Millisecond) // The refusal of the previous backup ends.
			c.Until("a transaction has promises", func() bool { return openPromises(c) > 0 })
			b := takeBackup(c, nil)
			expect(c, "nodes", len(b.Snapshot.Nodes), 3)
			for i := range 4 {
				from := b.Versions[fmt.Sprint("from", i)].Value
				to := b.Versions[fmt.Sprint("to", i)].Value
				expect(c, "balance", string(from), "-"+string(to))
			}
		}
	}}.run(t)
}

// The round's release would wait behind the request, and behind the commit of the promise.
func TestPromises_WaitingForASlowDiskMakesNoneOverdue(t *testing.T) {
	t.Parallel()
	cluster.Run(t, quietly, func(c *cluster.Cluster) {
		round := abandonRound(c)
		n := c.Node("n1")
		n.SlowDisk(4 * coord.MinPromiseHold)
		var prepare sync.WaitGroup
		defer prepare.Wait()
		prepare.Go(func() { round.send(coord.CallPrepareKeys, coord.Version{}, []string{n.ID}) })
		time.Sleep(coord.MinPromiseHold / 2)

		open, err := coord.Ask(c.Context(), n.Store(), coord.Header{Epoch: c.Topology().Epoch}, coord.PromisesRequest{})
		c.Must(err)
		expect(c, "open promises", open.Count, 1)
		expect(c, "overdue promises", len(open.Overdue), 0)
	})
}

// timedRecoveries is a wrapper for Intercept that sends the times at which the calls of recoveries arrive.
type timedRecoveries struct {
	coord.Replica
	arrivals chan<- time.Time
}

func (n timedRecoveries) Do(call *coord.Call) {
	if call.Round != nil && call.Round.Recovers {
		select {
		case n.arrivals <- time.Now():
		default:
		}
	}
	n.Replica.Do(call)
}

// The recovery holds the keys on the healthy replicas from its prepare to its accept.
func TestPromises_RecoveryDoesNotWaitForAStalledDisk(t *testing.T) {
	t.Parallel()
	config := quietly
	config.Coordinators = 1
	cluster.Run(t, config, func(c *cluster.Cluster) {
		abandonRound(c, "n2", "n3")
		arrivals := make(chan time.Time, 2)
		c.Node("n2").Intercept(timedRecoveries{c.Node("n2").Store(), arrivals})
		c.Node("n1").StallDisk()
		defer c.Node("n1").ResumeDisk()
		c.Put("other", "v") // The coordinator notices the stall by this write.

		c.Until("the sweep recovers the round", func() bool { return len(arrivals) == 2 })
		prepared := <-arrivals
		accepted := <-arrivals
		expect(c, "time between the phases", accepted.Sub(prepared), 2*config.Latency)
	})
}
