package cluster_test

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ring"
)

var (
	runs      = flag.Int("cluster.runs", 4, "number of runs of each test with random faults")
	firstSeed = flag.Uint64("cluster.seed", 1, "seed of the directed tests, and of the first run of TestRandomFaults")

	onlyTransactions = flag.Bool("cluster.only-transactions", false,
		"leave out damaged files and the workloads without transactions, which cost most")
	onlyWide = flag.Bool("cluster.only-wide", false, "give every run with random faults seven or more nodes")
)

// maxSkew is how far a random fault sets a clock ahead or back.
const maxSkew = 90 * time.Second

func TestRandomFaults(t *testing.T) {
	if *onlyTransactions {
		eachRun(t, mostlyTogether, cluster.Ranges(), cluster.LoneTransactions())
		return
	}
	eachRun(t, mostlyTogether, cluster.UniqueValues(), cluster.Listings(12), cluster.Ranges(), cluster.Registers(4, 6),
		cluster.Expiries(6), cluster.Counter(2), cluster.Leases(2), cluster.Watch(), cluster.Backups(),
		cluster.Tenants(), cluster.Inserts(1), cluster.LoneTransactions(), cluster.Seats(), cluster.Queries(),
		cluster.WatchedTenants(), cluster.Patches(2), cluster.LastMoments(), sometimes(restoresBesideClients),
		sometimes(undosBesideClients), cluster.Moments())
}

// TestRandomFaultsWithUniqueValues has one workload, so that many seeds are cheap, and all aimed faults hit it.
func TestRandomFaultsWithUniqueValues(t *testing.T) {
	eachRun(t, func(run *randomRun) {
		mostlyTogether(run)
		run.lateAttempts = false // The workload has no stamps.
		if run.BeforeUpgrade {
			run.rounds *= 3 // The writes begin only after the upgrade and the declaration.
		}
	}, cluster.UniqueValues())
}

// TestRandomFaultsWithQueries has one workload for the same reasons.
func TestRandomFaultsWithQueries(t *testing.T) {
	eachRun(t, func(run *randomRun) {
		if run.Seed%2 == 0 {
			withPartitions(run)
		}
		run.lateAttempts = false // The workload has no stamps.
	}, cluster.Queries())
}

// TestRandomFaultsWithMoments has one workload for the same reasons. Every other run has several sets of replicas.
func TestRandomFaultsWithMoments(t *testing.T) {
	eachRun(t, func(run *randomRun) {
		if run.Seed%2 == 0 {
			withPartitions(run)
		} else {
			mostlyTogether(run)
		}
		run.lateAttempts = false // The workload has no stamps.
	}, cluster.Moments())
}

func TestRandomFaultsWithTransactions(t *testing.T) {
	workloads := []cluster.Workload{
		cluster.Transactions(2), cluster.Transfers(2, 4), cluster.LoneTransactions(), cluster.Seats(),
	}
	if !*onlyTransactions {
		workloads = append(workloads, sometimes(cluster.Watch()), cluster.Backups())
	}
	totals := eachRun(t, mostlyTogether, workloads...)
	t.Cleanup(func() {
		if totals.All >= 2000 && 5*totals.Batched <= totals.All {
			t.Error("invalid runs: a fifth of the commits must have more than one transaction")
		}
	})
}

// TestRandomFaultsWithLargeRounds has transactions of over a hundred keys, beside small ones and gathered writes.
func TestRandomFaultsWithLargeRounds(t *testing.T) {
	eachRun(t, func(run *randomRun) {
		mostlyTogether(run)
		run.rounds = 3
		run.lateAttempts = false // The workloads have few stamps.
	}, largeRounds, cluster.LoneTransactions(), cluster.Batches(24))
}

// TestRandomFaultsWithPartitions has more nodes than a partition has replicas. Half of the runs partition by tag.
func TestRandomFaultsWithPartitions(t *testing.T) {
	eachRun(t, withPartitions, cluster.Tags(), cluster.Listings(18), cluster.Ranges(), cluster.Registers(2, 9),
		cluster.Watch(), sometimes(cluster.Backups()), cluster.Inserts(3), cluster.LoneTransactions(),
		cluster.Queries(), cluster.WatchedTenants(), cluster.Moments())
}

func withPartitions(run *randomRun) {
	choices := rand.New(rand.NewPCG(run.Seed, 4))
	run.PartitionBy = [...]ring.PartitionRule{ring.ByKey, ring.ByTag, ring.ByTenant, ring.ByTag}[run.Seed%4]
	run.Nodes = max(5+choices.IntN(2), run.ReplicationFactor+1)
	run.fewestNodes = 5
	run.ClusterStore = choices.IntN(2) == 0
	run.restartsInOutage = choices.IntN(2) == 0
	run.rounds = 3
	run.lateAttempts = choices.IntN(8) == 0
}

// sometimes runs a workload in every fourth run.
func sometimes(w cluster.Workload) cluster.Workload {
	return func(c *cluster.Cluster) func() {
		if c.Rand.IntN(4) > 0 {
			return func() {}
		}
		return w(c)
	}
}

// randomRun describes one run with random faults.
type randomRun struct {
	cluster.Config
	rounds           int
	fewestNodes      int // fewestNodes is the number of members from which none is removed.
	restartsInOutage bool
	lateAttempts     bool // lateAttempts ends the run with Cluster.VerifyLateAttempts.
	together         bool // together is set if all keys have the same replicas at first.
	strikes          bool // strikes adds faults that are aimed at multi-key rounds.
	wide             bool // wide is set by widen.
	vacancies        int  // vacancies is the number of members that leave before the workloads start.

	reached tally // reached counts what a wide run has met.
}

// eachRun starts a run for each seed, after adjust has changed it. The totals are complete when the test cleans up.
func eachRun(t *testing.T, adjust func(*randomRun), workloads ...cluster.Workload) *commitTotals {
	totals := countCommits(t)
	widths := countWideRuns(t)
	for i := range uint64(*runs) {
		seed := *firstSeed + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if i > 0 {
				tier.Long(t)
			}
			t.Parallel()
			run := newRandomRun(seed)
			adjust(run)
			if *onlyWide || isWide(seed) {
				widen(run)
			}
			run.strikes = true
			cluster.Run(t, run.Config, func(c *cluster.Cluster) {
				randomFaults(run, workloads)(c)
				totals.addRun(c.Commits())
				widths.add(run.reached)
			})
		})
	}
	return totals
}

func newRandomRun(seed uint64) *randomRun {
	// The caches hold everything, most heads, or hardly anything.
	cache := [...]int64{0, 8 << 10, 2 << 10}[seed%3]
	config := cluster.Config{Seed: seed, KeyCacheBytes: cache, ClusterStore: seed%2 == 0}
	// With three replicas, any two form a quorum, which hides mistakes in counting them.
	factors := []int{2, 3, 3, 3, 3, 4, 5, 5}
	config.ReplicationFactor = factors[rand.New(rand.NewPCG(seed, 5)).IntN(len(factors))]
	config.Nodes = max(4, config.ReplicationFactor)
	config.Combined = seed%5 < 2
	config.Stamps = true
	config.BeforeUpgrade = upgrades(seed)
	config.WithoutGroups = upgrades(seed)
	config.Options = func(o *engine.Options) {
		o.GapRun = 1      // The workloads have few keys.
		if seed%11 == 5 { // The nodes rewrite their files all the time.
			o.ErasureDeadline = time.Minute
		}
	}
	return &randomRun{Config: config, rounds: 4, fewestNodes: 3, restartsInOutage: seed/2%2 == 1, lateAttempts: true}
}

// upgrades reports whether a run begins with the oldest cluster version, and finishes the upgrade after one round.
// One of its nodes then rebuilds its indexes.
func upgrades(seed uint64) bool { return seed%7 == 3 }

// randomFaults runs workloads through rounds of one topology change and up
// to three faults. A round ends when its change has completed, so that no two
// disks are lost at the same time.
func randomFaults(run *randomRun, workloads []cluster.Workload) func(*cluster.Cluster) {
	const minSucceeded = 60
	seed := run.Seed
	return func(c *cluster.Cluster) {
		n := &nemesis{randomRun: run, c: c, rand: rand.New(rand.NewPCG(seed, 2))}
		n.slips = rand.New(rand.NewPCG(seed, 3))
		n.aims = rand.New(rand.NewPCG(seed, 7))
		n.drags = rand.New(rand.NewPCG(seed, 8))
		if run.wide {
			n.beginWide()
		}
		c.Start(workloads...)
		n.dumps = []cluster.Dump{c.EmptyDump(), c.DumpMetadata()}
		enough := func() bool {
			succeeded, _ := c.Requests()
			return succeeded >= minSucceeded
		}
		// Some faults let hardly any request succeed.
		for round := 0; round < run.rounds || (round < 2*run.rounds && !enough()); round++ {
			n.pause(time.Second)
			if round == 1 && run.BeforeUpgrade {
				c.FinishUpgrade()
				// In a tenant that is one partition, only the replicas of that partition can be given keys.
				oneOf(n, replicasOf(c, "pad0")...).InterruptRebuild()
			}
			n.misconfigure()
			n.strikeRound() // The change of the topology then meets the promises.
			await := n.changeTopology()
			if n.rand.IntN(2) == 0 {
				n.cutMigration()
			}
			undo := n.startBeside()
			n.slowDown()
			for range 1 + n.rand.IntN(3) {
				n.injectFault()
				n.dumps = append(n.dumps, c.DumpMetadata())
				if n.together && n.aims.IntN(2) == 0 {
					n.strikeRound()
				}
				n.pause(time.Second)
			}
			if run.restartsInOutage {
				n.restartInOutage()
			}
			undo()
			if n.rand.IntN(3) == 0 {
				n.revertMetadata()
			}
			c.Heal()
			await()
		}
		if succeeded, failed := c.Requests(); succeeded < minSucceeded {
			c.Errorf("invalid run: only %d requests succeeded, and %d failed", succeeded, failed)
		}

		// The last transactions leave promises that no request meets.
		c.SetLostReleases(50)
		n.strikeRound()
		c.Stop()
		c.Heal()
		c.CheckPromisesEnd()
		c.Verify()
		if run.lateAttempts {
			c.VerifyLateAttempts(seed%3 > 0)
		}
	}
}

// nemesis chooses faults. It has its own generator, so that a seed selects the
// same faults under every schedule.
type nemesis struct {
	*randomRun
	c     *cluster.Cluster
	rand  *rand.Rand
	slips *rand.Rand     // slips chooses the mistakes of operators.
	aims  *rand.Rand     // aims chooses the faults that are aimed at multi-key rounds.
	drags *rand.Rand     // drags chooses the faults of slowDown.
	dumps []cluster.Dump // of the metadata store, at earlier moments
	// reverted is the topology that the metadata store had when it last went back.
	reverted coord.Topology
}

func oneOf[T any](n *nemesis, from ...T) T { return from[n.rand.IntN(len(from))] }

func (n *nemesis) pause(about time.Duration) {
	time.Sleep(about/4 + time.Duration(n.rand.Int64N(int64(about))))
}

func (n *nemesis) injectFault() {
	c := n.c
	node := oneOf(n, n.targets()...)
	co := oneOf(n, c.Coordinators...)
	reach := oneOf(n, cluster.Rejected, cluster.Silent, cluster.OneWay)
	skew := oneOf(n, -maxSkew, -time.Second, time.Second, maxSkew/3, maxSkew)
	oneOf(n,
		func() { node.SetReach(reach) },
		func() { co.Route(node).Set(reach) },
		func() { co.Metadata.Set(reach) },
		func() { co.Idempotency.Set(reach) },
		func() { c.SetLoss(10) },
		func() { c.SetLostReleases(30) },
		func() { c.SetDelay(30 * time.Millisecond) },
		func() { c.SetLateResponses(10) },
		func() { node.SetSkew(skew) },
		func() { co.SetSkew(skew) },
		node.Crash,
		node.StallDisk,
		func() {
			co.Crash()
			if co.OwnNode != nil {
				co.OwnNode.Crash()
			}
		},
		co.Shutdown,
		func() { // a power cut with unsynced data everywhere
			for _, member := range c.Members() {
				member.StallDisk()
			}
			n.pause(100 * time.Millisecond)
			for _, member := range c.Members() {
				member.Restart()
			}
		},
	)()
}

// slowDown sometimes makes all disks slow for a while, or lets a node fall silent after it has reported a version.
func (n *nemesis) slowDown() {
	members := n.c.Members()
	switch n.drags.IntN(8) {
	case 0:
		sync := 50*time.Millisecond + time.Duration(n.drags.Int64N(int64(250*time.Millisecond)))
		for _, node := range members {
			node.SlowDisk(sync)
		}
		time.Sleep(2 * time.Second)
		for _, node := range members {
			node.SlowDisk(0)
		}
	case 1, 2:
		members[n.drags.IntN(len(members))].SetReach(cluster.OnlyHeads)
	}
}

// cutMigration cuts a minority of the nodes off for a while, at a random step of the migration that is under way.
func (n *nemesis) cutMigration() {
	c := n.c
	members := c.Members()
	n.rand.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	minority := members[:(len(members)-1)/2]
	// Only a cut at the end lets the two sides work with different replicas.
	step := oneOf(n, cluster.MigrationEnds, oneOf(n, cluster.MigrationBegins, cluster.MigrationCheckpoints))
	reach := oneOf(n, cluster.Rejected, cluster.Silent)
	lasts := 4*time.Second + time.Duration(n.rand.Int64N(int64(4*time.Second)))

	topology := c.Topology()
	migrates := slices.ContainsFunc(topology.Migrations, func(m coord.Migration) bool {
		return m.Status == coord.MigrationPending || m.Status == coord.MigrationInProgress
	})
	if migrates && c.CutAt(step, minority, reach, 5*time.Second) {
		time.Sleep(lasts)
		c.Reconnect()
	}
}

// restartInOutage restarts coordinators that cannot reach the metadata store, under the faults that are in effect.
// The other coordinators may go on changing the catalog.
func (n *nemesis) restartInOutage() {
	c := n.c
	cut := oneOf(n, c.Coordinators, c.Coordinators[:1], c.Coordinators[1:])
	for _, co := range cut {
		co.Metadata.Set(oneOf(n, cluster.Rejected, cluster.Silent))
	}
	for _, co := range cut {
		if err := co.RestartInOutage(oneOf(n, nil, c.Nodes())...); errors.Is(err, coord.ErrMetadataUnavailable) {
			c.Logf("%s stays down: %v", co.ID, err)
		} else {
			c.Must(err)
		}
	}
	n.pause(3 * time.Second)
}

// revertMetadata makes the metadata store go back, under the faults that are in effect. It then
// ends them, and does what an operator would do if no node of the older store responds.
func (n *nemesis) revertMetadata() {
	c := n.c
	n.reverted = c.Topology()
	members := c.Members()
	epoch := n.reverted.Epoch
	forget := n.rand.IntN(2) == 0
	for _, co := range c.Coordinators {
		if forget {
			co.Crash()
		}
	}
	c.RevertMetadata(oneOf(n, n.dumps...))
	for _, co := range c.Coordinators {
		if forget {
			co.Metadata.Set(cluster.Up)
			co.Start()
		}
	}
	n.pause(2 * time.Second)
	c.Heal()
	c.Eventually("the metadata store has caught up", func() error {
		if c.Topology().Epoch >= epoch {
			return c.Engine().Cluster.Refresh(c.Context())
		}
		var nodes []coord.StorageNode
		for _, member := range members {
			nodes = append(nodes, coord.StorageNode{Host: member.ID, Port: 1})
		}
		_, err := c.Engine().Cluster.Recover(c.Context(), nodes, false)
		return cmp.Or(err, errors.New("it was recovered just now"))
	})
}

// changeTopology starts a change, and returns a function that waits for its end.
func (n *nemesis) changeTopology() (await func()) {
	c := n.c
	// A coordinator that has started in an outage uses the store only after its next comparison with the nodes.
	c.Eventually("the metadata store is in use", func() error {
		_, err := c.Engine().Cluster.Catalog().Topology(c.Context())
		return err
	})
	members := c.Members()
	node := oneOf(n, members...)
	tenant, err := c.Metadata.Tenant(c.Context(), cluster.Tenant)
	c.Must(err)
	if tenant.PartitionBy == ring.ByTenant {
		node = c.Node(oneOf(n, replicaIDs(c, "k")...)) // The other nodes have no key that could move or be damaged.
	}
	spare := len(members) > max(tenant.ReplicationFactor, n.fewestNodes)
	if n.wide && n.wantsRegrouping() {
		return n.regroup(node, tenant.ReplicationFactor, spare)
	}

	var submit func() coord.Migration
	switch kind := n.rand.IntN(8); {
	case n.together && n.aims.IntN(3) == 0:
		return func() {} // During a migration, the faults would meet no multi-key round.
	case tenant.ReplicationFactor == 1 && (kind == 1 || kind > 3):
		return func() {} // The only copy would be lost.
	case kind == 0 && spare:
		submit = func() coord.Migration { return c.Remove(node, coord.Removal{}) }
	case kind == 1 && spare:
		n.settle()
		node.Crash()
		submit = func() coord.Migration { return c.Remove(node, coord.Removal{Force: true}) }
	case kind <= 2:
		node = c.NewNode()
		submit = func() coord.Migration { return c.Add(node) }
	case kind == 3:
		factor := 2 + n.rand.IntN(min(len(members), 5)-1)
		if n.together && factor%2 == 0 && n.aims.IntN(3) > 0 {
			factor--
		}
		submit = func() coord.Migration { return c.Resize(factor) }
	case kind == 4:
		node.LoseDisk()
		submit = func() coord.Migration { return c.Add(node) }
	case kind == 5:
		snapshot := node.Snapshot()
		n.pause(time.Second)
		topology := c.Topology()
		node.Revert(snapshot)
		return func() { c.AwaitRebuild(*topology.Node(node.ID)) }
	case kind == 6 && !*onlyTransactions:
		node = oneOf(n, replicasOf(c, "pad0")...) // In a group, a node may come last at each of its few tokens.
		node.Pad(24)
		node.Damage(ring.Token(n.rand.Uint64()))
		n.pause(time.Second)
		return c.AwaitHealthy
	default:
		return func() {}
	}
	return n.submit(submit)
}

// submit starts a migration, and returns a function that waits until it has completed.
func (n *nemesis) submit(start func() coord.Migration) (await func()) {
	m := start()
	return func() {
		if n.dropped(m.ID) {
			m = start() // as an operator would
		}
		n.c.Await(m)
	}
}

// dropped reports whether the metadata store went back before a migration began, and was restored
// without it. TestCatalog_QueuedMigrationIsRestored shows when that may happen.
func (n *nemesis) dropped(id string) bool {
	if before := n.reverted.Migration(id); before == nil || before.Status != coord.MigrationPending {
		return false
	}
	// The epoch does not show whether the store has been restored yet.
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if now := n.c.Topology(); now.Migration(id) != nil {
			return false
		}
	}
	return true
}

// settle waits until every member has a vote, which a forced removal requires.
func (n *nemesis) settle() {
	n.c.Refresh()
	n.c.Eventually("all members are available", func() error {
		nodes, err := n.c.Engine().Nodes(n.c.Context())
		for _, node := range nodes {
			if node.Unavailable != nil {
				return node.Unavailable
			}
		}
		return err
	})
}
