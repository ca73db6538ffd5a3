package cluster_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ring"
)

// mostlyTogether gives all keys the same, odd number of replicas in most runs, so that transactions can commit in one
// round. In the other runs, few or none can.
func mostlyTogether(run *randomRun) {
	if run.Seed%13%3 == 0 {
		return
	}
	choices := rand.New(rand.NewPCG(run.Seed, 6))
	factors := []int{1, 3, 3, 3, 3, 3, 5, 5}
	run.ReplicationFactor = factors[choices.IntN(len(factors))]
	run.Nodes = max(3, run.ReplicationFactor)
	if run.ReplicationFactor == 1 || choices.IntN(2) == 0 {
		run.PartitionBy = ring.ByTenant
		run.Nodes += choices.IntN(2)
	}
	run.together = true
}

// strikeRound stops the next multi-key round between its phases, and lets it end badly. Sometimes it then does the same
// to the recovery. All processes that it stops run again afterwards.
func (n *nemesis) strikeRound() {
	if !n.strikes {
		return
	}
	strikes := n.aims.Uint64() // The later choices must not depend on whether a round comes.
	choices := rand.New(rand.NewPCG(strikes, 0))
	if n.strike(n.c.StopRound(false, time.Second), choices) && choices.IntN(3) == 0 {
		n.strike(n.c.StopRound(true, time.Second), choices)
	}
}

// strike reports false if there is no round.
func (n *nemesis) strike(r *cluster.StoppedRound, choices *rand.Rand) bool {
	if r == nil {
		return false
	}
	replicas := len(r.Replicas)
	reached := []int{0, 1, replicas / 2, replicas/2 + 1, replicas/2 + 1, replicas}
	r.Deliver(reached[choices.IntN(len(reached))])

	if choices.IntN(3) == 0 {
		for _, node := range r.Replicas {
			if choices.IntN(2) == 0 {
				node.Restart()
			}
		}
	}

	switch choices.IntN(6) {
	case 0:
		r.Drop() // The coordinator must find out by itself what has become of its transaction.
	case 1:
		r.Resume()
	case 2:
		time.Sleep(time.Duration(choices.Int64N(int64(4 * coord.MinPromiseHold)))) // A recovery may come first.
		r.Resume()
	default:
		r.Coordinator.Crash()
		r.Drop()
		r.Coordinator.Metadata.Set(cluster.Up)
		r.Coordinator.Start()
	}
	return true
}

// commitTotals adds up how the transactions of a test's runs have committed.
type commitTotals struct {
	mu   sync.Mutex
	runs int
	cluster.Commits
}

// countCommits returns totals that must in the end include both kinds of commit, and recoveries.
func countCommits(t *testing.T) *commitTotals {
	const enoughRuns = 8
	totals := new(commitTotals)
	t.Cleanup(func() {
		t.Logf("%d runs: %v", totals.runs, totals.Commits)
		complete := totals.Paths[coord.PathOneRound] > 0 && totals.WithLocks() > 0 && totals.Recoveries > 0
		if totals.runs >= enoughRuns && !complete {
			t.Error("invalid runs: they need commits in one round, commits with locks, and recoveries")
		}
	})
	return totals
}

func (totals *commitTotals) addRun(commits cluster.Commits) {
	totals.mu.Lock()
	defer totals.mu.Unlock()
	totals.runs++
	totals.Add(commits)
}
