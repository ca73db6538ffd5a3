package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// expectNoStaleRead reads keys whose only intact copy is out of reach.
func expectNoStaleRead(c *cluster.Cluster, keys []string) {
	for _, key := range keys {
		if got, err := readKey(c, key); err == nil || errors.Is(err, coord.ErrKeyNotFound) {
			c.Errorf("read of %s without an intact quorum: got %q, %v", key, got.Value, err)
		}
	}
}

var rebuildWaitsForIntactReplica = scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
	n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
	keys := missWrites(c, n3, 3, "v")
	n2.Intercept(cluster.OnlyCatalog{Replica: n2.Store()})
	n3.SetReach(cluster.Up)
	n1.LoseDisk()
	m := c.Add(n1)
	time.Sleep(10 * time.Second)
	expectNoStaleRead(c, keys)
	state, err := c.LeaseHolder().Engine().Migration(c.Context(), m.ID)
	c.Must(err)
	expect(c, "status of the rebuild", state.Status, coord.MigrationInProgress)
	expect(c, "the rebuild says what it waits for", strings.Contains(state.Waiting, n2.ID), true)
	n2.Restart()
	c.Await(m)
	n2.Crash()
	expectValues(c, keys, "v")
}}

func TestRebuildWaitsForIntactReplica(t *testing.T) { rebuildWaitsForIntactReplica.run(t) }

var olderDiskIsRebuilt = scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
	n1, n2, n3 := c.Node("n1"), c.Node("n2"), c.Node("n3")
	c.Fill("k", 3, "old")
	snapshot := n1.Snapshot()
	keys := missWrites(c, n3, 3, "new")
	n2.SetReach(cluster.Rejected)
	n3.SetReach(cluster.Up)
	before := c.Topology().Nodes[0]
	n1.Revert(snapshot)
	expectNoStaleRead(c, keys)
	c.Heal()
	c.AwaitRebuild(before)
	c.Refresh()
	n2.Crash()
	expectValues(c, keys, "new")
}}

func TestOlderDiskIsRebuilt(t *testing.T) { olderDiskIsRebuilt.run(t) }

func olderDisks(e *engine.Coordinator) (count int64) {
	for _, n := range e.Status(context.Background()).Nodes {
		if older := new(coord.OlderDiskError); errors.As(n.Unavailable, &older) {
			count++
		}
	}
	return count
}

func TestOlderMajorityNeedsOperator(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n1, n2 := c.Node("n1"), c.Node("n2")
		keys := c.Fill("k", 3, "v")
		c.Converge()
		s1, s2 := n1.Snapshot(), n2.Snapshot()
		n1.Revert(s1)
		n2.Revert(s2)
		time.Sleep(5 * time.Second)
		expect(c, "older disks that the two coordinators know of", total(c, olderDisks), 4)
		expectNoStaleRead(c, keys)
		expect(c, "keys that n1 keeps", len(n1.Contents()), 3)
		accepted, err := c.Engine().AcceptOlder(c.Context(), []string{"n1", "n2", "n3"})
		c.Must(err)
		expect(c, "accepted nodes", fmt.Sprint(accepted), "[n1 n2]")
		expectValues(c, keys, "v")
		c.Verify()
	}}.run(t)
}

// The lease holder has recognised one older disk when a second node returns with one. Until
// that disk is compared, it must not count as a source for rebuilding the first.
func TestUncomparedDiskIsNoSource(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		n1, n2 := c.Node("n1"), c.Node("n2")
		c.Fill("k", 3, "v")
		c.Converge()
		s1, s2 := n1.Snapshot(), n2.Snapshot()
		n2.Crash()
		n1.Revert(s1)
		c.Until("the disk of n1 is recognised", func() bool { return total(c, olderDisks) == 1 })
		n2.SetReach(cluster.Silent)
		n2.Revert(s2)
		time.Sleep(20 * time.Second)
		expect(c, "keys that n1 keeps", len(n1.Contents()), 3)
	}}.run(t)
}

func TestCrashLosesOnlyUnacknowledgedWrites(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		c.Put("k", "synced")
		for _, n := range c.Nodes() {
			n.StallDisk()
		}
		_, err := c.Engine().Write(c.Context(), coord.WriteRequest{Tenant: cluster.Tenant, Key: "k", Value: []byte("unsynced")})
		expectOutcome(c, err, coord.InDoubt)
		for _, n := range c.Nodes() {
			n.Restart()
		}
		expect(c, "value after the power cut", c.Get("k"), "synced")
	}}.run(t)
}

func TestWritesAvoidStalledDisk(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n3 := c.Node("n3")
		n3.StallDisk()
		c.Fill("k", 10, "v")
		c.Until("n3 has missed the writes", func() bool { return backlog(c, n3).Hints > 0 })
		c.Start(cluster.Registers(3, 4), cluster.Counter(2))
		time.Sleep(3 * time.Second)
		c.Verify()
	}}.run(t)
}

// restartsWhenCleared is a node that crashes before it responds to Clear.
type restartsWhenCleared struct {
	coord.Replica
	cleared chan struct{}
}

func (r restartsWhenCleared) Clear(ctx context.Context, below uint64, uuid string) (bool, error) {
	_, err := r.Replica.Clear(ctx, below, uuid)
	close(r.cleared)
	<-ctx.Done()
	return false, errors.Join(err, ctx.Err())
}

func TestClearedDiskIsRebuiltAfterARestart(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n, cleared := c.Node("n1"), make(chan struct{})
		snapshot, before := n.Snapshot(), c.Topology()
		n.Revert(snapshot)
		n.Intercept(restartsWhenCleared{n.Store(), cleared})
		<-cleared
		n.Restart()
		c.AwaitRebuild(*before.Node(n.ID))
	}}.run(t)
}

// awaitWayOut waits until a migration names a command.
func awaitWayOut(c *cluster.Cluster, m coord.Migration, command string) {
	c.Until("the migration names "+command, func() bool {
		state, err := c.LeaseHolder().Engine().Migration(c.Context(), m.ID)
		return err == nil && strings.Contains(state.Waiting, command)
	})
}

var lostDisksAreRebuiltTogether = scenario{cluster.Config{Nodes: 4}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 40, "v")
	c.Converge()
	n1, n2 := c.Node("n1"), c.Node("n2")
	n1.LoseDisk()
	n2.LoseDisk()
	first, second := c.Add(n1), c.Add(n2)
	expect(c, "the migration of a repeated addition", c.Add(n2).ID, second.ID)
	awaitWayOut(c, first, "coordinator node add -accept-data-loss n1 n1:1")
	_, err := c.Engine().AcceptLostDisks(c.Context(), "n2")
	c.Must(err)
	t := c.Topology()
	expect(c, "rebuilds that were taken over", len(t.Migration(first.ID).AlsoLost)+len(t.Migration(second.ID).AlsoLost), 1)
	expectValues(c, keys, "v")
	c.Await(first)
	c.Await(second)
	c.Converge()
	expectValues(c, keys, "v")
}}

func TestLostDisksAreRebuiltTogether(t *testing.T) { lostDisksAreRebuiltTogether.run(t) }

func TestRebuildCanDoWithoutADeadSource(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 20, "v")
		c.Converge()
		c.Node("n2").Crash()
		c.Node("n1").LoseDisk()
		m := c.Add(c.Node("n1"))
		awaitWayOut(c, m, "coordinator node add -accept-data-loss")
		_, err := c.Engine().AcceptLostDisks(c.Context(), "n1")
		c.Must(err)
		c.Await(m)
		expectValues(c, keys, "v")
	}}.run(t)
}

func TestDiskIsLostAgainDuringItsRebuild(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		keys, n1, n2 := c.Fill("k", 20, "v"), c.Node("n1"), c.Node("n2")
		n2.Intercept(cluster.OnlyCatalog{Replica: n2.Store()})
		n1.LoseDisk()
		m := c.Add(n1)
		c.AwaitStatus(m, coord.MigrationInProgress)
		n1.LoseDisk()
		expect(c, "migration", c.Add(n1).ID, m.ID)
		n2.Restart()
		c.Await(m)
		expect(c, "keys on n1", len(n1.Contents()), len(keys))
	}}.run(t)
}
