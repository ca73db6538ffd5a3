package cluster_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ring"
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
	n1 := c.Node("n1")
	n2 := c.Node("n2")
	n3 := c.Node("n3")
	keys := missWrites(c, n3, 3, "v")
	n2.Intercept(cluster.OnlyCatalog{Replica: n2.Store()})
	n3.SetReach(cluster.Up)
	n1.LoseDisk()
	m := c.Add(n1)
	time.Sleep(10 * time.Second)
	expectNoStaleRead(c, keys)
	state, err := c.LeaseHolder().Engine().Members.Migration(c.Context(), m.ID)
	c.Must(err)
	expect(c, "status of the rebuild", state.Status, coord.MigrationInProgress)
	expect(c, "the rebuild says what it waits for", strings.Contains(state.Waiting, n2.ID), true)
	n2.Restart()
	c.Await(m)
	n2.Crash()
	expectValues(c, keys, "v")
}}

func TestRebalance_RebuildWaitsForIntactReplica(t *testing.T) { rebuildWaitsForIntactReplica.run(t) }

var olderDiskIsRebuilt = olderDisk(func(c *cluster.Cluster, revert func(), _ []string) {
	restartOn(c, revert) // so only the recorded generation tells
})

// olderDisk lets n1 go back to before writes that only n2 still has, while n2 is unreachable.
// The story calls revert. No read may return the old values of the keys, and n1 must be rebuilt.
func olderDisk(story func(c *cluster.Cluster, revert func(), keys []string)) scenario {
	return scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		n3 := c.Node("n3")
		c.Fill("k", 3, "old")
		snapshot := n1.Snapshot()
		keys := missWrites(c, n3, 3, "new")
		n2.SetReach(cluster.Rejected)
		n3.SetReach(cluster.Up)
		before := c.Topology().Nodes[0]
		story(c, func() { n1.Revert(snapshot) }, keys)
		expectNoStaleRead(c, keys)
		c.Heal()
		c.AwaitRebuild(before)
		c.Refresh()
		n2.Crash()
		expectValues(c, keys, "new")
	}}
}

func TestNode_OlderDiskIsRebuilt(t *testing.T) { olderDiskIsRebuilt.run(t) }

func olderDisks(e *engine.Coordinator) (count int64) {
	for _, n := range e.Status(context.Background()).Nodes {
		if older := new(coord.OlderDiskError); errors.As(n.Unavailable, &older) {
			count++
		}
	}
	return count
}

func TestRebalance_OlderMajorityNeedsOperator(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		keys := c.Fill("k", 3, "v")
		c.Converge()
		s1 := n1.Snapshot()
		s2 := n2.Snapshot()
		n1.Revert(s1)
		n2.Revert(s2)
		time.Sleep(5 * time.Second)
		expect(c, "older disks that the two coordinators know of", total(c, olderDisks), 4)
		expectNoStaleRead(c, keys)
		expect(c, "keys that n1 keeps", len(n1.Contents()), 3)
		accepted, err := c.Engine().Members.AcceptOlder(c.Context(), []string{"n1", "n2", "n3"})
		c.Must(err)
		expect(c, "accepted nodes", fmt.Sprint(accepted), "[n1 n2]")
		expectValues(c, keys, "v")
		c.Verify()
	}}.run(t)
}

// The lease holder has recognised one older disk when a second node returns with one. Until
// that disk is compared, it must not count as a source for rebuilding the first.
func TestRebalance_UncomparedDiskIsNoSource(t *testing.T) {
	scenario{cluster.Config{Coordinators: 1}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		c.Fill("k", 3, "v")
		c.Converge()
		s1 := n1.Snapshot()
		s2 := n2.Snapshot()
		n2.Crash()
		n1.Revert(s1)
		c.Until("the disk of n1 is recognised", func() bool { return total(c, olderDisks) == 1 })
		n2.SetReach(cluster.Silent)
		n2.Revert(s2)
		time.Sleep(20 * time.Second)
		expect(c, "keys that n1 keeps", len(n1.Contents()), 3)
	}}.run(t)
}

func TestNode_CrashLosesOnlyUnacknowledgedWrites(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		c.Put("k", "synced")
		for _, n := range c.Nodes() {
			n.StallDisk()
		}
		_, err := c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: []byte("unsynced"),
		})
		expectOutcome(c, err, coord.InDoubt)
		for _, n := range c.Nodes() {
			n.Restart()
		}
		expect(c, "value after the power cut", c.Get("k"), "synced")
	}}.run(t)
}

func TestKV_WritesAvoidStalledDisk(t *testing.T) {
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

func TestKV_SlowDiskIsAskedLastUntilItRecovers(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		replicas := func() []coord.ExplainedReplica {
			x, err := c.Engine().KV.Explain(c.Context(), cluster.Tenant, "k", coord.Quorum)
			c.Must(err)
			return x.Replicas
		}
		// writeAndSettle returns when no call is in flight that could reveal a slow disk.
		writeAndSettle := func() {
			c.Put("k", "v")
			busy := func(r coord.ExplainedReplica) bool { return r.Outstanding > 0 }
			c.Until("all replicas have responded", func() bool { return !slices.ContainsFunc(replicas(), busy) })
		}
		slow := c.Node(replicas()[0].Node.ID)

		slow.SlowDisk(time.Second)
		writeAndSettle()
		expect(c, "last replica", replicas()[2].Node.ID, slow.ID)
		expect(c, "standing of the slow replica", replicas()[2].Standing, coord.Stalled)

		slow.SlowDisk(0)
		writeAndSettle()
		expect(c, "a replica is stalled after the recovery", replicas()[2].Standing == coord.Stalled, false)
	}}.run(t)
}

// The latency is fixed, so that no call is hedged.
func TestKV_SplitVoteIsNotLeftToASlowDisk(t *testing.T) {
	scenario{cluster.Config{Latency: time.Millisecond}, func(c *cluster.Cluster) {
		slow := c.Node("n3")
		slow.SlowDisk(time.Second)
		c.Put("k", "v")
		c.Until("n3 counts as stalled", func() bool {
			last := explain(c, "k").Replicas[2]
			return last.Node.ID == slow.ID && last.Standing == coord.Stalled
		})
		held := c.Node("n2")
		toSlow := cluster.CountPrepares(slow)
		toHeld := cluster.CountPrepares(held)

		// A rival's round holds n2, so n1 could form a majority only with n3.
		rival := &coord.Call{
			Kind: coord.CallPrepare, Intent: coord.IntentWrite, Hold: 20 * time.Millisecond,
			Keyspace: cluster.Tenant, Key: "k", Token: c.Token("k"),
		}
		rival.Version.Timestamp = time.Now().UnixNano()
		rival.Version.Writer = coord.Writer{ID: "elsewhere", Incarnation: 1}
		doDirectly(c, held, rival)

		_, err := c.Engine().Writes.Update(c.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: "k",
			Update: func(coord.State, time.Time) (coord.Mutation, any) {
				return coord.Mutation{Kind: coord.MutationDelete}, nil
			},
		})
		c.Must(err)
		expect(c, "the update has started over", toHeld.Load() > 1, true)
		expect(c, "prepares for the slow replica", toSlow.Load(), 0)
		slow.SlowDisk(0)
	}}.run(t)
}

// A write that reached a node before its disk stalled is unsynced too.
// Its readers must wait without stopping virtual time.
func TestNode_StallCoversQueuedWrites(t *testing.T) {
	stories := map[string]func(c *cluster.Cluster, n *cluster.Node, write func()){
		"behind a backup": func(c *cluster.Cluster, n *cluster.Node, write func()) {
			_, err := coord.Ask(c.Context(), n.Store(), coord.Header{Epoch: c.Topology().Epoch}, coord.HoldRequest{
				Snapshot: 1, Limit: time.Second,
			})
			c.Must(err)
			write()
			n.StallDisk()
			time.Sleep(time.Second)
		},
		"behind an earlier stall": func(_ *cluster.Cluster, n *cluster.Node, write func()) {
			n.StallDisk()
			write()
			time.Sleep(10 * time.Second) // The node gives up the call, but the commit goes on.
			n.ResumeDisk()
			n.StallDisk()
		},
	}
	// The value does not fit in the cache, so its read goes to the database, which shows unsynced records.
	config := cluster.Config{Nodes: 1, ReplicationFactor: 1, KeyCacheBytes: 2 << 10}
	for name, story := range stories {
		t.Run(name, scenario{config, func(c *cluster.Cluster) {
			n := c.Node("n1")
			written := make(chan struct{})
			value := strings.Repeat("v", 8<<10)
			c.Put("k", value)
			story(c, n, func() {
				go func() {
					defer close(written)
					_, _ = c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
						Tenant: cluster.Tenant, Key: "k", Value: []byte(value),
					})
				}()
				time.Sleep(200 * time.Millisecond)
			})
			_, _ = readKey(c, "k") // The read may fail or not, but it must return.
			n.ResumeDisk()
			<-written
			c.Until("the node is back", func() bool { return nodeState(c, n).Unavailable == nil })
			expect(c, "the key has its value", c.Get("k") == value, true)
		}}.run)
	}
}

// restartsWhenCleared is a node that crashes before it responds to Clear.
type restartsWhenCleared struct {
	coord.Replica
	cleared chan struct{}
}

func (r restartsWhenCleared) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.ClearRequest); ok {
		_, err := r.Replica.Ask(ctx, h, req)
		close(r.cleared)
		<-ctx.Done()
		return nil, errors.Join(err, ctx.Err())
	}
	return r.Replica.Ask(ctx, h, req)
}

func TestNode_ClearedDiskIsRebuiltAfterARestart(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n := c.Node("n1")
		cleared := make(chan struct{})
		snapshot := n.Snapshot()
		before := c.Topology()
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
		state, err := c.LeaseHolder().Engine().Members.Migration(c.Context(), m.ID)
		return err == nil && strings.Contains(state.Waiting, command)
	})
}

var lostDisksAreRebuiltTogether = scenario{cluster.Config{Nodes: 4}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 40, "v")
	c.Converge()
	n1 := c.Node("n1")
	n2 := c.Node("n2")
	n1.LoseDisk()
	n2.LoseDisk()
	first := c.Add(n1)
	second := c.Add(n2)
	expect(c, "the migration of a repeated addition", c.Add(n2).ID, second.ID)
	awaitWayOut(c, first, "coordinator node add -accept-data-loss n1 n1:1")
	_, err := c.Engine().Members.AcceptLostDisks(c.Context(), "n2")
	c.Must(err)
	t := c.Topology()
	expect(c, "rebuilds that were taken over", len(t.Migration(first.ID).AlsoLost)+len(t.Migration(second.ID).AlsoLost),
		1)
	expectValues(c, keys, "v")
	c.Await(first)
	c.Await(second)
	c.Converge()
	expectValues(c, keys, "v")
}}

func TestRebalance_LostDisksAreRebuiltTogether(t *testing.T) { lostDisksAreRebuiltTogether.run(t) }

func TestRebalance_RebuildCanDoWithoutADeadSource(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 20, "v")
		c.Converge()
		c.Node("n2").Crash()
		c.Node("n1").LoseDisk()
		m := c.Add(c.Node("n1"))
		awaitWayOut(c, m, "coordinator node add -accept-data-loss")
		_, err := c.Engine().Members.AcceptLostDisks(c.Context(), "n1")
		c.Must(err)
		c.Await(m)
		expectValues(c, keys, "v")
	}}.run(t)
}

func TestRebalance_DiskIsLostAgainDuringItsRebuild(t *testing.T) {
	scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 20, "v")
		n1 := c.Node("n1")
		n2 := c.Node("n2")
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

var shortLogHasNoVote = scenario{cluster.Config{Coordinators: 1, Options: withoutHealing}, func(c *cluster.Cluster) {
	n1 := c.Node("n1")
	n2 := c.Node("n2")
	n3 := c.Node("n3")
	keys := missWrites(c, n3, 40, "v")
	n2.SetReach(cluster.Rejected)
	n3.SetReach(cluster.Up)
	before := c.Topology().Nodes[0]
	n1.LoseLogEnd()
	expectNoStaleRead(c, keys[len(keys)-1:])
	n1.Restart()
	c.Coordinators[0].Crash()
	c.Coordinators[0].Start()
	expectNoStaleRead(c, keys[len(keys)-1:])
	c.Heal()
	c.AwaitRebuild(before)
	c.Refresh()
	n2.Crash()
	expectValues(c, keys, "v")
}}

func TestNode_ShortLogHasNoVote(t *testing.T) { shortLogHasNoVote.run(t) }

func TestRebalance_ShortLogsCanBeAccepted(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		keys := c.Fill("k", 40, "v")
		n1 := c.Node("n1")
		n2 := c.Node("n2")
		c.Converge()
		n2.Crash()
		n1.LoseLogEnd()
		n2.LoseLogEnd()
		c.Until("both coordinators know of both disks", func() bool { return total(c, olderDisks) == 4 })
		_, err := c.Engine().Members.AcceptOlder(c.Context(), []string{"n1", "n2"})
		c.Must(err)
		n1.Restart()
		n2.Restart()
		c.Until("the disks vote", func() bool { return total(c, olderDisks) == 0 })
		_, err = c.Engine().KV.Write(c.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: keys[0], Value: []byte("w"), Level: coord.All,
		})
		c.Must(err)
	}}.run(t)
}

const middle = ring.Token(1 << 63)

func expectAll(c *cluster.Cluster, values map[string]string) {
	for key, value := range values {
		expect(c, key+" has its value", c.Get(key) == value, true)
	}
}

func nodeState(c *cluster.Cluster, n *cluster.Node) (state coord.NodeState) {
	for _, s := range c.Engine().Status(c.Context()).Nodes {
		if s.ID == n.ID {
			state = s
		}
	}
	return state
}

// unreadableKeys returns the keys that a node fails to read.
func unreadableKeys(c *cluster.Cluster, n *cluster.Node, values map[string]string) (keys []string) {
	for key := range values {
		token := plainToken(cluster.Tenant, key)
		scan := coord.ScanRequest{Span: ring.Span{First: token, Last: token}, Limit: 1}
		_, err := coord.Ask(c.Context(), n.Store(), coord.Header{}, scan)
		if errors.Is(err, coord.ErrCorrupt) {
			keys = append(keys, key)
		}
	}
	return keys
}

// failsAfterDiscard makes the only intact replica unreachable once a node has deleted its damage.
type failsAfterDiscard struct {
	coord.Replica
	source *cluster.Node
	done   *atomic.Bool
}

func (f failsAfterDiscard) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.DiscardRequest); ok {
		defer f.done.Store(true)
		f.source.Intercept(cluster.OnlyCatalog{Replica: f.source.Store()})
	}
	return f.Replica.Ask(ctx, h, req)
}

// Only n1 and n2 have the newest values, so a range that n1 has deleted must not outvote n2.
var damageIsHealed = scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
	n1 := c.Node("n1")
	n2 := c.Node("n2")
	n3 := c.Node("n3")
	n3.SetReach(cluster.Rejected)
	values := map[string]string{}
	for i := range 40 {
		key := fmt.Sprint("k", i)
		value := ""
		for len(value) < 800 {
			value += rand.Text()
		}
		values[key] = value
		c.Put(key, value)
	}
	time.Sleep(6 * time.Second) // writes retry a replica until their timeout
	before := c.Topology().Nodes[0]
	n1.Damage(middle)
	lost := unreadableKeys(c, n1, values)
	discarded := new(atomic.Bool)
	n1.Intercept(failsAfterDiscard{n1.Store(), n2, discarded})
	n3.SetReach(cluster.Up)
	c.Until("n1 discards the damage", discarded.Load)
	time.Sleep(time.Second)
	expect(c, "n1 is being rebuilt", nodeState(c, n1).Rebuilding, true)
	expectNoStaleRead(c, lost)
	n1.CheckIndex()
	for _, item := range n1.Contents() { // it still votes for the others
		expect(c, "the value is intact", c.Get(item.Position.Key) == values[item.Position.Key], true)
	}
	n2.Restart()
	c.AwaitHealthy()
	expect(c, "disk of n1", c.Topology().Nodes[0].UUID, before.UUID)
	expect(c, "keys on n1", n1.Store().Stats().Keys, 40)
	n2.Crash()
	n1.Restart()
	expectAll(c, values)
}}

func TestNode_DamageIsHealed(t *testing.T) { damageIsHealed.run(t) }

var damageWaitsForSources = scenario{cluster.Config{Options: withoutHealing}, func(c *cluster.Cluster) {
	n1 := c.Node("n1")
	n2 := c.Node("n2")
	values := n1.Pad(40)
	n2.Intercept(cluster.OnlyCatalog{Replica: n2.Store()})
	n1.Damage(middle)
	lost := unreadableKeys(c, n1, values)
	time.Sleep(10 * time.Second)
	share := nodeState(c, n1).DamagedShare
	expect(c, "a part of the ring is reported as damaged", 0 < share && share < 0.5, true)
	expect(c, "unreadable keys", len(unreadableKeys(c, n1, values)), len(lost))
	readable := maps.Clone(values)
	for _, key := range lost {
		delete(readable, key)
	}
	expectAll(c, readable)
	n2.Restart()
	c.AwaitHealthy()
	c.Converge()
	expectAll(c, values)
}}

func TestRebalance_DamageWaitsForSources(t *testing.T) { damageWaitsForSources.run(t) }

func TestRebalance_NodesWithDifferentDamageHealEachOther(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		values := c.Node("n1").Pad(60)
		c.Node("n3").Crash()
		c.Node("n1").Damage(0)
		c.Node("n2").Damage(^ring.Token(0))
		c.Heal()
		c.AwaitHealthy()
		c.Converge()
		expectAll(c, values)
	}}.run(t)
}

func TestRebalance_SameDamageOnTwoNodesNeedsConsent(t *testing.T) {
	tier.Long(t)
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		values := n1.Pad(40)
		c.Node("n3").Crash()
		n1.Damage(middle)
		c.Node("n2").Damage(middle)
		c.Heal()
		time.Sleep(20 * time.Second)
		expect(c, "damaged tables of n1", n1.Store().Stats().DamagedTables, 1)
		_, err := c.Engine().Members.AcceptLostDisks(c.Context(), "n1")
		c.Must(err)
		c.AwaitHealthy()
		c.Converge()
		expectAll(c, values)
	}}.run(t)
}

func TestRebalance_DamageDoesNotStopARebuildForGood(t *testing.T) {
	for _, rf := range []int{2, 3} {
		t.Run(fmt.Sprint("replication factor ", rf), scenario{
			cluster.Config{Nodes: rf, ReplicationFactor: rf}, func(c *cluster.Cluster) {
				n1 := c.Node("n1")
				n2 := c.Node("n2")
				values := n1.Pad(40)
				n1.LoseDisk()
				n2.Damage(middle)
				who, err := n2.Store().Describe(c.Context())
				c.Must(err)
				m := c.Add(n1)
				awaitWayOut(c, m, "damaged ranges: coordinator node add -accept-data-loss n1 n1:1")
				_, err = c.Engine().Members.AcceptLostDisks(c.Context(), "n1")
				c.Must(err)
				c.Await(m)
				c.AwaitHealthy()
				if rf == 2 { // no replica is left of the damaged range
					maps.DeleteFunc(values, func(key, _ string) bool {
						return who.Damaged[0].Contains(plainToken(cluster.Tenant, key))
					})
				}
				expectAll(c, values)
			},
		}.run)
	}
}

func TestNode_FrozenDiskIsReported(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		n1 := c.Node("n1")
		n1.StallDisk()
		frozen := func(err error) bool { return errors.As(err, new(coord.StalledError)) }
		c.Until("the idle node notices", func() bool { return frozen(n1.Store().Probe()) })
		c.Until("the coordinator notices", func() bool { return frozen(nodeState(c, n1).Unavailable) })
		n1.ResumeDisk()
		c.Until("the node is back", func() bool {
			return n1.Store().Probe() == nil && nodeState(c, n1).Unavailable == nil
		})
	}}.run(t)
}

// Only the node still knows that its disk is an older copy.
func TestCatalog_OlderDiskOutlivesAllWitnesses(t *testing.T) {
	olderDisk(func(c *cluster.Cluster, revert func(), keys []string) {
		revert()
		expectNoStaleRead(c, keys)
		c.Node("n1").Restart()
		restartOn(c, func() { // as in a metadata store from before the first generations were recorded
			stored := c.Topology()
			stored.Version++
			for i := range stored.Nodes {
				stored.Nodes[i].Generation = 0
			}
			c.Must(c.Metadata.SetTopology(c.Context(), coord.TopologyStep{Next: stored}))
		})
	}).run(t)
}

// The read learns only during its write-back that it cannot do without the full replica.
func TestKV_ReadUsesTheReserveIfTheOtherReplicaFails(t *testing.T) {
	for name, fault := range map[string]func(*cluster.Node){
		"silent": func(n *cluster.Node) { n.SetReach(cluster.Silent) },
		"error":  func(n *cluster.Node) { n.Intercept(cluster.OnlyCatalog{Replica: n.Store()}) },
	} {
		config := cluster.Config{Latency: 100 * time.Microsecond, Options: withoutHealing}
		t.Run(name, scenario{config, func(c *cluster.Cluster) {
			for _, n := range c.Nodes() {
				n.SetFree(0.5)
			}
			time.Sleep(1100 * time.Millisecond) // A node measures its disk every second.
			replicas := replicasOf(c, "k")
			replicas[0].SetFree(2)
			writeOnlyTo(c, replicas[0], "k", "v")
			fault(replicas[2])

			got, err := readKey(c, "k")
			c.Must(err)
			expect(c, "value", string(got.Value), "v")
		}}.run)
	}
}

// Two nodes cannot rebuild their index, because their disks are full.
var listingsAvoidIncompleteIndex = scenario{cluster.Config{}, func(c *cluster.Cluster) {
	keys := c.Fill("k", 10, "v")
	for _, n := range c.Nodes()[:2] {
		n.LoseIndexes()
		n.SetFree(0.5)
		n.Start()
	}
	time.Sleep(2 * time.Second) // The coordinators connect to the nodes.
	list := func(start string, timeout time.Duration) (coord.KeysPage, error) {
		ctx, cancel := context.WithTimeout(c.Context(), timeout)
		defer cancel()
		return c.Engine().Keys(ctx, coord.Free{}, coord.KeysRequest{Tenant: cluster.Tenant, Start: start, Limit: 100})
	}
	expectAllKeys := func(when string, ordered bool) {
		page, err := list("", 900*time.Millisecond)
		c.Must(err)
		expect(c, "keys "+when, len(page.Keys), len(keys))
		expect(c, "the page is ordered "+when, page.Ordered, ordered)
	}
	expectAllKeys("with one index", false)
	_, err := list("k5", 5*time.Second)
	if !errors.Is(err, coord.ErrNoQuorum) || !strings.Contains(err.Error(), "still building its index") {
		c.Errorf("a range with one index: got error %v", err)
	}
	c.Node("n3").SetReach(cluster.Silent)
	expectAllKeys("with a silent node", false)
	c.Node("n3").SetReach(cluster.Up)
	c.Node("n2").SetFree(100)
	c.Node("n2").CheckIndex()
	expectAllKeys("with two indexes", true)
}}

func TestNode_ListingsAvoidIncompleteIndex(t *testing.T) { listingsAvoidIncompleteIndex.run(t) }

func TestNode_IndexRebuildSurvivesACrash(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		c.Start(cluster.Listings(12), cluster.Expiries(6), cluster.Leases(2))
		time.Sleep(time.Second)
		expect(c, "the node has crashed halfway", c.Node("n2").InterruptRebuild(), true)
		time.Sleep(time.Second)
		c.Verify()
	}}.run(t)
}
