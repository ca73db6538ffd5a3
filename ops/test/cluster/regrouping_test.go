package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// withoutGroups describes a cluster that has no groups until it is regrouped.
func withoutGroups(nodes, replicationFactor int) cluster.Config {
	return cluster.Config{
		Nodes: nodes, ReplicationFactor: replicationFactor, WithoutGroups: true, Latency: time.Millisecond,
	}
}

func regroupAndWait(c *cluster.Cluster) {
	m, err := c.Engine().Members.ApplyZones(c.Context())
	c.Must(err)
	expect(c, "the regrouping has a migration", m.ID != "", true)
	c.Await(m)
}

// checkChainAcross changes the ring while a backup is exported, and between that backup and the next ones.
func checkChainAcross(c *cluster.Cluster, change func()) {
	stored := cluster.Values{}
	round := 0
	// Each round overwrites some keys, deletes one, and leaves the others.
	write := func(keys int) cluster.Values {
		round++
		for _, key := range c.Fill("k", keys, fmt.Sprint(round)) {
			stored[key] = fmt.Sprint(round)
		}
		deleted := fmt.Sprint("k", 40-round)
		c.Put(deleted, "")
		delete(stored, deleted)
		return maps.Clone(stored)
	}
	check := func(b *cluster.Backup, incremental bool, want cluster.Values) {
		expect(c, fmt.Sprint("round ", round, " has an incremental backup"), b.Incremental, incremental)
		expect(c, fmt.Sprint("values in round ", round), fmt.Sprint(b.Values()), fmt.Sprint(want))
		c.CheckRestore(b, fmt.Sprint("copy-", round))
	}

	write(40)
	full := takeBackup(c, nil)
	want := write(30)
	during := beginBackup(c, full)
	change()
	c.Fill("k", 20, "later")
	c.Must(during.Finish(c.Context(), c.Engine()))
	check(during, true, want)

	want = write(20)
	after := takeBackup(c, during)
	check(after, false, want)
	want = write(10)
	check(takeBackup(c, after), true, want)
}

func TestBackup_ChainCrossesARegrouping(t *testing.T) {
	for name, config := range map[string]cluster.Config{
		"no replica moves":       withoutGroups(3, 3),
		"the only replica moves": withoutGroups(3, 1),
		"most replicas move":     withoutGroups(7, 3),
	} {
		t.Run(name, scenario{config, func(c *cluster.Cluster) {
			checkChainAcross(c, func() { regroupAndWait(c) })
		}}.run)
	}
}

func TestBackup_ChainCrossesAJoinIntoASmallGroup(t *testing.T) {
	scenario{cluster.Config{Nodes: 4, Latency: time.Millisecond}, func(c *cluster.Cluster) {
		checkChainAcross(c, func() { c.Await(c.Add(c.NewNode())) })
	}}.run(t)
}

// hasSent returns a condition that holds once a watch has sent so many different keys.
func hasSent(keys int) func(coord.WatchUpdate) bool {
	seen := map[string]bool{}
	return func(u coord.WatchUpdate) bool {
		for _, k := range u.Keys {
			seen[k.Key] = true
		}
		return len(seen) >= keys
	}
}

func TestWatch_NeedsOnlyAMajorityOfEachGroup(t *testing.T) {
	scenario{cluster.Config{Nodes: 6}, func(c *cluster.Cluster) {
		groups := map[string][]*cluster.Node{}
		for _, n := range c.Topology().Nodes {
			groups[n.Group] = append(groups[n.Group], c.Node(n.ID))
		}
		groups["group-1"][0].Crash()
		groups["group-2"][0].SetReach(cluster.Silent)

		token := currentToken(c)
		keys := c.Fill("k", 20, "v")
		watchUntil(c, token, "all keys have arrived", hasSent(len(keys)))

		ctx, stop := context.WithCancel(c.Context())
		defer stop()
		heartbeats := countHeartbeats(ctx, c.Coordinators[0], "")
		c.Until("the watch confirms that it is current", func() bool { return heartbeats.Load() > 2 })

		groups["group-1"][1].Crash()
		time.Sleep(2 * coord.WatchLag)
		before := heartbeats.Load()
		time.Sleep(time.Minute)
		expect(c, "confirmations while a group has no majority", heartbeats.Load()-before, 0)
	}}.run(t)
}

// Some of the partitions keep most of their replicas, and some keep none.
func TestWatch_ResumesAfterARegrouping(t *testing.T) {
	config := withoutGroups(9, 3)
	config.VirtualNodes = 16
	config.PartitionBy = ring.ByTag
	scenario{config, func(c *cluster.Cluster) {
		tokens := map[string][]byte{}
		replicas := map[string][]string{}
		for i := range 20 {
			prefix := fmt.Sprintf("{%d}/", i)
			tokens[prefix] = watchPrefixUntil(c, prefix, nil, "it has a token", hasToken)
			replicas[prefix] = replicaIDs(c, prefix)
			c.Put(prefix+"before", "v")
		}
		regroupAndWait(c)

		disjoint := false
		for prefix, token := range tokens {
			stayed := func(id string) bool { return slices.Contains(replicas[prefix], id) }
			disjoint = disjoint || !slices.ContainsFunc(replicaIDs(c, prefix), stayed)
			c.Put(prefix+"after", "v")
			watchPrefixUntil(c, prefix, token, "both keys have arrived", hasSent(2))
		}
		expect(c, "a partition has changed all replicas", disjoint, true)
	}}.run(t)
}

// The coordinators start from a ring in which most keys have other replicas, and at first no majority can correct it.
func TestCatalog_MetadataGoesBackAcrossARegrouping(t *testing.T) {
	for _, moment := range []string{"before the regrouping", "during the regrouping"} {
		t.Run(moment, scenario{withoutGroups(7, 3), func(c *cluster.Cluster) {
			c.Fill("k", 40, "old")
			dumps := map[string]cluster.Dump{"before the regrouping": c.DumpMetadata()}
			slow := c.Node("n1")
			slow.Intercept(rejectsWrites{slow.Store()})
			m := c.Regroup()
			c.AwaitStatus(m, coord.MigrationInProgress)
			dumps["during the regrouping"] = c.DumpMetadata()
			slow.Restart()
			c.Await(m)
			keys := c.Fill("k", 40, "v")

			restartOn(c, func() {
				c.RevertMetadata(dumps[moment])
				for _, n := range c.Members()[3:] {
					n.Crash()
				}
			})
			for _, key := range keys {
				request := coord.ReadRequest{Tenant: cluster.Tenant, Key: key}
				found, err := c.Engine().Locks.Read(c.Context(), coord.Free{}, request)
				if err == nil {
					expect(c, "value of "+key+" without a majority", string(found.Value), "v")
				} else {
					expect(c, key+" is missing without a majority", errors.Is(err, coord.ErrKeyNotFound), false)
				}
			}

			c.Heal()
			c.Until("the store is restored", func() bool { return total(c, restorations) > 0 })
			c.Converge()
			expectGroups(c, "after the restoration", threeGroups)
			expectValues(c, keys, "v")
		}}.run)
	}
}
