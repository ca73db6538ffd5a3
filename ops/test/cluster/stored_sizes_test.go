package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// slowMoves describes six nodes without groups, whose migrations take seconds, and whose cleanup waits an hour.
func slowMoves(rule ring.PartitionRule) cluster.Config {
	return cluster.Config{
		Nodes: 6, Coordinators: 1, WithoutGroups: true, PartitionBy: rule, Latency: time.Millisecond,
		Options: func(o *engine.Options) {
			o.CopyRate = 20 << 10
			o.CleanupDelay = time.Hour
		},
	}
}

// fillAndCount writes keys, and returns the size of their names and values.
func fillAndCount(c *cluster.Cluster, prefix string, count int) (size int64) {
	value := strings.Repeat("v", 4<<10)
	for _, key := range c.Fill(prefix, count, value) {
		size += int64(len(key) + len(value))
	}
	return size
}

// liveSize measures the tenant, once the last replica has had the time to store the last write.
func liveSize(c *cluster.Cluster) int64 {
	time.Sleep(50 * time.Millisecond)
	c.Refresh()
	tenants, err := c.Engine().Tenants.Tenants(c.Context(), "", 1)
	c.Must(err)
	sizes, err := c.Engine().Cluster.StoredSizes(c.Context(), tenants)
	c.Must(err)
	return sizes.Usage[0].Live
}

// copiesOnDisk counts the records of all nodes.
func copiesOnDisk(c *cluster.Cluster) (copies int) {
	for _, n := range c.Nodes() {
		copies += len(n.Contents())
	}
	return copies
}

func TestCluster_SizeCountsEachKeyOnceWhileKeysMove(t *testing.T) {
	regroup := (*cluster.Cluster).Regroup
	for _, change := range []struct {
		name  string
		rule  ring.PartitionRule
		begin func(*cluster.Cluster) coord.Migration
	}{
		{"regrouping", ring.ByKey, regroup},
		{"regrouping of one partition", ring.ByTenant, regroup},
		{"addition", ring.ByKey, func(c *cluster.Cluster) coord.Migration { return c.Add(c.NewNode()) }},
		{"removal", ring.ByKey, func(c *cluster.Cluster) coord.Migration {
			return c.Remove(c.Node("n1"), coord.Removal{})
		}},
		{"more replicas", ring.ByKey, func(c *cluster.Cluster) coord.Migration { return c.Resize(5) }},
		{"fewer replicas", ring.ByKey, func(c *cluster.Cluster) coord.Migration { return c.Resize(1) }},
	} {
		t.Run(change.name, scenario{slowMoves(change.rule), func(c *cluster.Cluster) {
			size := fillAndCount(c, "k", 60)
			c.Converge()
			m := change.begin(c)

			// The new keys show that the tenant cannot outgrow its quota unseen.
			for i, ended := 0, false; !ended; i++ {
				size += fillAndCount(c, fmt.Sprint("new", i, "/"), 1)
				before := c.Topology()
				measured := liveSize(c)
				after := c.Topology()
				if before.Epoch == after.Epoch { // The nodes do not learn of a new ring at the same instant.
					expect(c, "the size during the migration", measured, size)
				}
				ended = !after.Migration(m.ID).EndedAt.IsZero()
				time.Sleep(time.Second)
			}

			c.Await(m)
			c.Coordinators[0].Shutdown()
			c.Coordinators[0].Start()
			expect(c, "the size after a start, before the cleanup", liveSize(c), size)
		}}.run)
	}
}

func TestCluster_DeletionsMakeRoomBeforeTheCleanup(t *testing.T) {
	scenario{slowMoves(ring.ByKey), func(c *cluster.Cluster) {
		const keys = 60
		size := fillAndCount(c, "k", keys)
		c.Await(c.Regroup())
		for i := range keys {
			c.Put(fmt.Sprint("k", i), "")
		}
		expect(c, "former replicas still have keys", copiesOnDisk(c) > 3*keys, true)
		expect(c, "at most a hundredth of the size is left", liveSize(c) <= size/100, true)
	}}.run(t)
}

// What a silent node has last reported includes keys that have since moved to the new node.
func TestCluster_SizeOfASilentNodeIsForgottenWhenKeysHaveMoved(t *testing.T) {
	scenario{slowMoves(ring.ByKey), func(c *cluster.Cluster) {
		size := fillAndCount(c, "k", 60)
		c.Converge()
		expect(c, "the size before the migration", liveSize(c), size)
		c.Await(c.Add(c.NewNode()))

		for _, n := range c.Nodes() {
			n.SetReach(cluster.Silent)
			expect(c, "the size without "+n.ID+" is not too high", liveSize(c) <= size, true)
			n.SetReach(cluster.Up)
		}
	}}.run(t)
}

// The keys of the lost node have no other replica, so only their new owners can report them.
func TestCluster_SizeGrowsWhileALostNodeIsRemoved(t *testing.T) {
	config := slowMoves(ring.ByKey)
	config.ReplicationFactor = 1
	scenario{config, func(c *cluster.Cluster) {
		createTenant(c, "unhurried", 3) // Its keys keep the migration running.
		fillBulky(c, "unhurried", "k", 40)
		lost := c.Node("n1")
		lost.Crash()
		m := c.Remove(lost, coord.Removal{Force: true, AcceptLoss: true})
		c.AwaitStatus(m, coord.MigrationInProgress)

		size := fillAndCount(c, "k", 60)
		expect(c, "the size", liveSize(c), size)
		now := c.Topology()
		expect(c, "the node is still a member", slices.Contains(c.Members(), lost) && now.Current() != nil, true)
	}}.run(t)
}
