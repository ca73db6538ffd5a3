package cluster_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// fewestWide is the smallest number of nodes with two full groups and a small one.
const fewestWide = 7

// isWide selects the seeds whose runs get a wide cluster. The period shares no factor with those of other choices.
func isWide(seed uint64) bool { return seed%17%7 == 2 }

// widen gives a run seven to nine members, which have no groups yet, or groups that a regrouping can improve.
func widen(run *randomRun) {
	choices := rand.New(rand.NewPCG(run.Seed, 8))
	run.wide = true
	run.reached = tally{}
	run.fewestNodes = fewestWide
	run.Nodes = [...]int{7, 7, 7, 8, 8, 9}[choices.IntN(6)]
	run.ReplicationFactor = [...]int{1, 2, 2, 3, 3, 3, 3, 3, 4, 5}[choices.IntN(10)]
	run.together = run.PartitionBy == ring.ByTenant && run.ReplicationFactor%2 == 1
	run.Weights = [][]int{nil, nil, {1, 2}, {1, 1, 1, 3}}[choices.IntN(4)]
	// If the first two nodes share a zone, they also share a group, because no other zone is known yet.
	run.Zones = [][]string{nil, nil, nil, {"a", "b", "c"}, {"a", "a", "b", "b", "c", "c"}, {"a", "b"}}[choices.IntN(6)]

	run.WithoutGroups = choices.IntN(5) < 2
	if !run.WithoutGroups {
		run.vacancies = choices.IntN(3)
		run.Nodes += run.vacancies
	}

	// Each node costs CPU time for as long as the run lasts.
	run.rounds = 3
	run.lateAttempts = choices.IntN(8) == 0
}

// beginWide removes a member from each of the first groups, and notes the shape of the cluster.
func (n *nemesis) beginWide() {
	c := n.c
	groups := c.Groups()
	for _, name := range slices.Sorted(maps.Keys(groups))[:n.vacancies] {
		c.Await(c.Remove(c.Node(oneOf(n, groups[name]...)), coord.Removal{}))
	}
	c.Logf("the groups are %v", c.Groups())

	n.reached.note(wideRuns, true)
	n.reached.note(fmt.Sprintf("runs with %d nodes at first", len(c.Members())), true)
	n.reached.note(fmt.Sprintf("runs with replication factor %d at first", n.ReplicationFactor), true)
	n.reached.note("runs with zones", n.Zones != nil)
	n.reached.note("runs with weights", n.Weights != nil)
	n.reached.note("runs without groups at first", n.WithoutGroups)
}

// targets returns the nodes of which one gets the next fault. In a wide cluster, these are mostly the replicas of one
// key, because faults of unrelated nodes do not add up.
func (n *nemesis) targets() []*cluster.Node {
	c := n.c
	if !n.wide || n.aims.IntN(3) == 0 {
		return c.Members()
	}

	t := c.Topology()
	members, err := t.Ring()
	c.Must(err)
	if next, _ := t.NextRing(); next != nil && n.aims.IntN(2) == 0 {
		members = next
	}
	var nodes []*cluster.Node
	for _, id := range replicasOn(members, c.Token("k"), n.ReplicationFactor) {
		nodes = append(nodes, c.Node(id))
	}
	return nodes
}

func replicasOn(members *ring.Ring, token ring.Token, factor int) (ids []string) {
	for _, i := range members.Replicas(nil, token, factor) {
		ids = append(ids, members.Nodes()[i].ID)
	}
	return ids
}

// wantsRegrouping reports whether the next change is a regrouping. If the groups are as good as they can be, it
// sometimes spoils them, by moving two members to other zones.
func (n *nemesis) wantsRegrouping() bool {
	c := n.c
	c.Must(c.Engine().Cluster.Refresh(c.Context()))
	if c.Engine().Status(c.Context()).RegroupingHelps {
		return n.aims.IntN(5) > 0
	}
	if n.aims.IntN(3) > 0 {
		return false
	}

	for range 2 {
		moved := oneOf(n, c.Members()...)
		moved.Zone = oneOf(n, "a", "b", "c")
		c.Add(moved)
	}
	return true
}

// regroup starts a regrouping, and returns a function that waits for its end. Half of the regroupings are cancelled,
// or overtaken by the loss of the victim's disk, or by its forced removal, which needs a spare node.
func (n *nemesis) regroup(victim *cluster.Node, factor int, spare bool) (await func()) {
	c := n.c
	n.settle()
	before := c.Topology()
	m := c.Regroup()
	if m.ID == "" {
		return func() {}
	}

	var loss string
	awaitRebuild := func() {}
	switch kind := n.aims.IntN(6); {
	case kind == 0:
		running := n.awaitBegin(m)
		n.reached.note("regroupings cancelled in progress", n.cancel(m) && running)
	case kind == 1 && factor > 1:
		loss = "a lost disk"
		n.awaitBegin(m)
		victim.LoseDisk()
		awaitRebuild = n.submit(func() coord.Migration { return c.Add(victim) })
	case kind == 2 && factor > 1 && spare:
		loss = "a forced removal"
		n.awaitBegin(m)
		victim.Crash()
		awaitRebuild = n.submit(func() coord.Migration { return c.Remove(victim, coord.Removal{Force: true}) })
	}
	n.reached.note("regroupings overtaken by "+loss, loss != "" && n.statusOf(m) == coord.MigrationInProgress)

	return func() {
		if !n.dropped(m.ID) && n.awaitEnd(m, loss != "") == coord.MigrationCompleted {
			n.noteRegrouping(&before, factor)
		}
		awaitRebuild()
	}
}

// statusOf returns "" if the metadata store does not know a migration.
func (n *nemesis) statusOf(m coord.Migration) coord.MigrationStatus {
	t := n.c.Topology()
	if now := t.Migration(m.ID); now != nil {
		return now.Status
	}
	return ""
}

// awaitBegin waits until a moment after the beginning of a migration, and reports whether it is still in progress.
func (n *nemesis) awaitBegin(m coord.Migration) bool {
	const poll = 20 * time.Millisecond
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(poll) {
		if n.statusOf(m) != coord.MigrationPending {
			break
		}
	}
	time.Sleep(time.Duration(n.aims.Int64N(int64(2 * poll))))
	return n.statusOf(m) == coord.MigrationInProgress
}

// cancel reports false if the migration has ended already.
func (n *nemesis) cancel(m coord.Migration) bool {
	c := n.c
	c.Logf("cancel the regrouping")
	err := c.Engine().Members.CancelMigration(c.Context(), m.ID)
	if !errors.Is(err, coord.ErrMigrationConflict) {
		c.Must(err)
	}
	return err == nil
}

// awaitEnd waits until a regrouping has completed or is cancelled. After the loss of a node, the regrouping may wait
// for that node, whose rebuild waits for the regrouping. An operator then cancels it.
func (n *nemesis) awaitEnd(m coord.Migration, afterLoss bool) (status coord.MigrationStatus) {
	c := n.c
	giveUp := time.Now().Add(20 * time.Second)
	c.Eventually("the regrouping ends", func() error {
		state, err := c.Engine().Members.Migration(c.Context(), m.ID)
		status = state.Status
		switch {
		case err != nil:
			return err
		case status == coord.MigrationCompleted, status == coord.MigrationCancelled:
			return c.Engine().Cluster.Refresh(c.Context())
		case afterLoss && status == coord.MigrationInProgress && time.Now().After(giveUp):
			c.Logf("the regrouping waits: %s", state.Waiting)
			n.reached.note("regroupings cancelled to let a rebuild begin", n.cancel(m))
		}
		return fmt.Errorf("it is %s: %s%s", status, state.Waiting, state.Error)
	})
	c.Logf("the regrouping is %s, and the groups are %v", status, c.Groups())
	return status
}

// noteRegrouping counts a completed regrouping, and whether any stored key has kept none of its replicas.
func (n *nemesis) noteRegrouping(before *coord.Topology, factor int) {
	c := n.c
	after := c.Topology()
	former, err := before.Ring()
	c.Must(err)
	present, err := after.Ring()
	c.Must(err)

	movedWhole := func(item coord.ScanItem) bool {
		old := replicasOn(former, item.Position.Token, factor)
		stays := func(id string) bool { return slices.Contains(old, id) }
		return item.Position.Keyspace == cluster.Tenant &&
			!slices.ContainsFunc(replicasOn(present, item.Position.Token, factor), stays)
	}
	hasMovedKey := func(member *cluster.Node) bool { return slices.ContainsFunc(member.Contents(), movedWhole) }
	disjoint := slices.ContainsFunc(c.Members(), hasMovedKey)

	n.reached.note(regroupings, true)
	n.reached.note(regroupings+" from no groups", before.Nodes[0].Group == "")
	n.reached.note(disjointRegroupings, disjoint)
	n.reached.note(disjointRegroupings+", of three or more", disjoint && factor >= 3)
}

// The situations that every batch of wide runs must reach.
const (
	wideRuns            = "runs"
	regroupings         = "regroupings completed"
	disjointRegroupings = regroupings + " with disjoint old and new replicas"
)

// tally counts situations by their description.
type tally map[string]int

func (t tally) note(situation string, occurred bool) {
	if occurred {
		t[situation]++
	}
}

// wideTotals adds up what the wide runs of a test have reached.
type wideTotals struct {
	mu  sync.Mutex
	sum tally
}

// countWideRuns returns totals that must in the end include a regrouping that moves all replicas of a key.
func countWideRuns(t *testing.T) *wideTotals {
	const enoughRuns = 40
	totals := &wideTotals{sum: tally{}}
	t.Cleanup(func() {
		var text strings.Builder
		for _, situation := range slices.Sorted(maps.Keys(totals.sum)) {
			fmt.Fprintf(&text, "\n%5d %s", totals.sum[situation], situation)
		}
		t.Logf("with %d or more nodes:%s", fewestWide, &text)
		if totals.sum[wideRuns] >= enoughRuns && totals.sum[disjointRegroupings] == 0 {
			t.Error("invalid runs: they need " + disjointRegroupings)
		}
	})
	return totals
}

func (totals *wideTotals) add(reached tally) {
	totals.mu.Lock()
	defer totals.mu.Unlock()
	for situation, count := range reached {
		totals.sum[situation] += count
	}
}
