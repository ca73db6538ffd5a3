//go:build mutant

package sim

import (
	"cmp"
	"flag"
	"fmt"
	"iter"
	"maps"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// plantedBug is a bug that the simulator must find. Direct names how to direct a
// run at a bug that random runs rarely meet.
type plantedBug struct {
	bug    mutant.Bug
	direct string // a key of directions; "" for random runs
}

var plantedBugs = []plantedBug{
	{mutant.WallClock, ""},
	{mutant.ProcessClock, ""},
	{mutant.SharedTimestamp, ""},
	{mutant.CounterIdentity, "restarts"},
	{mutant.TombstoneAbsent, ""},
	{mutant.BlindApply, ""},
	{mutant.ClocksAtOne, ""},
	{mutant.LiveMajority, ""},
	{mutant.HintAcks, ""},
	{mutant.RejectedHinted, ""},
	{mutant.NewIdentity, ""},
	{mutant.FailedNotApplied, ""},
	{mutant.GoneNotApplied, ""},
	{mutant.FirstResponse, ""},
	{mutant.ReadAtOne, ""},
	{mutant.RespondBeforeWriteBack, ""},
	{mutant.NoWriteBack, ""},
	{mutant.HigherIsHolder, "minorities"},
	{mutant.RepairNewTimestamp, ""},
	{mutant.RepairAsWrite, "brokenClocks"},
	{mutant.AssignAfterSend, ""},
	{mutant.NoAssignment, ""},
	{mutant.RetryAssignsAgain, ""},
	{mutant.UnassignedSent, ""},
	{mutant.NoFingerprint, ""},
	{mutant.CurrentSetOnly, ""},
	{mutant.PendingSetOnly, ""},
	{mutant.ReadCurrentSet, "changes"},
	{mutant.WriteBackCurrentSet, "resizes"},
	{mutant.MixedEpochs, ""},
	{mutant.CopyFromOne, "changes"},
	{mutant.SurvivorsTooFew, "losses"},
	{mutant.ReplacementVotes, "losses"},
	{mutant.LowWaterMarkIgnored, "laggards"},
	{mutant.AnyBallot, "updates"},
	{mutant.PlainPasses, "updates"},
	{mutant.AckBelowHeld, "updates"},
	{mutant.BallotBelowHeld, "updates"},
	{mutant.BallotBelowLowWaterMark, "updatesWithCollection"},
	{mutant.PromiseInMemory, "updatesWithRestarts"},
	{mutant.RepairDecides, "updates"},
	{mutant.RejectsUncommitted, "updates"},
	{mutant.RejectionKeepsProposal, "updatesWithExpiry"},
	{mutant.ForgetsAttempts, "updates"},
	{mutant.WritesAgain, "updates"},
	{mutant.Guesses, "updates"},
	{mutant.LateComers, "updates"},
	{mutant.OneName, "batchedUpdates"},
	{mutant.LoserStays, "preemptedWrites"},
	{mutant.SameToken, "expiringLeases"},
	{mutant.LeaseByWall, "leases"},
	{mutant.ExpiryUnsettledByRead, "expiries"},
	{mutant.ExpiryUnsettledByUpdate, "expiries"},
	{mutant.ExpiryDuringRound, "expiries"},
	{mutant.LockRenames, "locks"},
	{mutant.EditsThrough, "locks"},
	{mutant.OwnClock, ""},
	{mutant.StaleFactor, "changes"},
	{mutant.ReadKeysFree, "rounds"},
	{mutant.LowRoundBallot, "rounds"},
	{mutant.RoundPassesLock, "rounds"},
	{mutant.PromiseNotKept, "roundsWithRestarts"},
	{mutant.PromiseEndsWithRelease, "olderWriteAroundRound"},
	{mutant.RoundTrustsHighest, "rounds"},
	{mutant.RoundTrustsExpired, "expiryBesideUpdate"},
	{mutant.AcceptsSome, "rounds"},
	{mutant.ReleasesAtAccept, "rounds"},
	{mutant.AcceptsBare, "rounds"},
	{mutant.ReleasesInDoubt, "rounds"},
	{mutant.ReleasesAny, "rounds"},
	{mutant.RunsAgainInDoubt, "rounds"},
	{mutant.WritesPassRound, "rounds"},
	{mutant.UpdatesPassRound, "rounds"},
	{mutant.CopiesAlone, "rounds"},
	{mutant.ExpiryIgnoresRound, "expiryBesideRound"},
	{mutant.ReleaseHidesProposal, "releaseBeforeAccept"},
	{mutant.NobodyRecovers, "rounds"},
	{mutant.RecoversOneKey, "rounds"},
	{mutant.RecoveryTrustsMajority, "rounds"},
	{mutant.RecoveryGivesUp, "rounds"},
	{mutant.LeavesSmall, "largeValues"},
	{mutant.LeavesMinority, "largeValues"},
	{mutant.FixedThreshold, "largeValues"},
	{mutant.ProposesBelowWrite, "transactions"},
	{mutant.BypassForgetsPromise, ""},
	{mutant.NoFirstPhase, "stamps"},
	{mutant.OwnPaxos, "stamps"},
	{mutant.LaterIsDone, "stamps"},
	{mutant.LaterIsLost, "stamps"},
	{mutant.OnlyStored, "stamps"},
	{mutant.NotInherited, "stamps"},
	{mutant.RestartForgets, "stamps"},
	{mutant.LowBallot, "stamps"},
	{mutant.QuestionNoPromise, "versionAfterNo"},
	{mutant.DoneWithoutReceipt, "yesFromMinority"},
	{mutant.RoundsUnnoted, "versionInRecovery"},
	{mutant.NoCover, "retryAfterRestarts"},
	{mutant.EvictionForgets, "retryAfterEviction"},
	{mutant.MigrationForgets, "retryAfterMigration"},
	{mutant.MixedPaths, "retryAfterUpgrade"},
	{mutant.ResumesAnew, "gatherings"},
}

// directions change the configuration that a seed has drawn, so that a run
// meets situations that are rare in random ones.
var directions = map[string]func(*swarm, dice){
	"":                      nil,
	"brokenClocks":          brokenClocks,
	"changes":               changes,
	"collections":           collections,
	"expiries":              expiries,
	"gatherings":            gatherings,
	"laggards":              laggards,
	"lateAssignments":       lateAssignments,
	"updates":               updates,
	"updatesWithChanges":    updatesWithChanges,
	"updatesWithCollection": updatesWithCollection,
	"updatesWithExpiry":     updatesWithExpiry,
	"preemptedWrites":       preemptedWrites,
	"updatesWithRestarts":   updatesWithRestarts,
	"batchedUpdates":        batchedUpdates,
	"expiringLeases":        expiringLeases,
	"locks":                 locks,
	"largeValues":           largeValues,
	"leases":                leases,
	"losses":                losses,
	"minorities":            minorities,
	"resizes":               resizes,
	"restarts":              restarts,
	"returns":               returns,
	"stamps":                stamps,
	"transactions":          transactions,
	"rounds":                rounds,
	"roundsWithRestarts":    roundsWithRestarts,
}

func init() { maps.Copy(directions, schedules) }

// rounds strands many transactions on few keys, among all other kinds of request. Clocks nearly agree.
func rounds(w *swarm, d dice) {
	transactions(w, d)
	w.tenants = []int{int(d.pick(3, 3, 5))}
	w.nodes = 5
	w.keys = 3
	w.coordinators = 3
	w.churn = 0
	w.collect = 0
	w.updates = 0.3
	w.locks = d.pick(0, 0.2)
	w.onlyRead = 0.3
	w.strands = 0.4
	w.skew = min(w.skew, 50*time.Millisecond)
	w.wrong = 0
	for _, k := range []faultKind{faultNodeClock, faultCoordinatorClock, faultNodeCrash} {
		w.on[k] = false
		w.every[k] = 0
	}
}

// roundsWithRestarts restarts storage nodes while they have multi-key promises.
func roundsWithRestarts(w *swarm, d dice) {
	rounds(w, d)
	w.on[faultNodeCrash] = true
	w.every[faultNodeCrash] = time.Second
}

// minorities leaves writes on single replicas of five, while updates run and responses come late.
func minorities(w *swarm, d dice) {
	updates(w, d)
	w.tenants = []int{5}
	w.nodes = 5
	w.updates = 0.3
	w.reads = 0.6
	w.on[faultPartialWrite] = true
	w.chance[faultPartialWrite] = 0.4
	w.on[faultLateResponse] = true
	w.chance[faultLateResponse] = 0.15
}

// updates makes most operations conditional, on few keys, while messages are lost and delayed.
func updates(w *swarm, d dice) {
	w.updates = d.pick(0.5, 0.8)
	w.keys = 2
	w.tenants = []int{3}
	w.idempotent = 0
	w.churn = 0
	w.collect = 0
	w.levels = [4]float64{coord.Quorum: 1}
	w.coordinators = 3
	w.clients = 6
	w.on[faultLoss] = true
	w.chance[faultLoss] = d.pick(0.01, 0.05, 0.1)
	w.on[faultDelay] = true
	w.chance[faultDelay] = 0.05
	w.timeout = d.spread(100*time.Millisecond, time.Second)
	w.sync[1] = d.spread(20*time.Microsecond, 20*time.Millisecond)
}

// leases makes clients compete for a lease through coordinators whose clocks disagree.
func leases(w *swarm, d dice) {
	updates(w, d)
	w.leases = true
	w.keys = 1
	w.skew = 2 * time.Second
}

// expiringLeases lets leases expire while ballots are ahead of all clocks, because
// nodes restart. Coordinators then count up from the same timestamps.
func expiringLeases(w *swarm, d dice) {
	leases(w, d)
	w.on = [faultKinds]bool{}
	w.chance = [faultKinds]float64{}
	w.every = [faultKinds]time.Duration{}
	w.on[faultNodeCrash] = true
	w.every[faultNodeCrash] = 500 * time.Millisecond
	w.clients = 3
	w.reads = 0
	w.think = 6 * simLeaseTTL
	w.sticky = true
	w.skew = 0
}

// updatesWithChanges changes the ring while conditional and plain writes compete.
func updatesWithChanges(w *swarm, d dice) {
	changes(w, d)
	w.updates = 0.5
	w.keys = 4
	w.on[faultDelay] = true
	w.chance[faultDelay] = 0.1
}

// updatesWithCollection collects deletions while conditional operations create the keys again.
func updatesWithCollection(w *swarm, d dice) {
	laggards(w, d)
	w.updates = 0.5
	w.deletes = 0.8
	if d.chance(0.5) {
		w.churn = 0
	}
}

// updatesWithExpiry lets values expire between the attempts of an operation.
func updatesWithExpiry(w *swarm, d dice) {
	updates(w, d)
	w.ttls = 0.7
	w.hintLifetime = 200 * time.Millisecond
}

// expiries lets values expire while updates extend them and others read them. All clocks agree.
func expiries(w *swarm, d dice) {
	if d.chance(0.7) { // otherwise the ring may change
		updates(w, d)
	}
	w.updates = 0.9
	w.ttls = 1
	w.longestTTL = 40 * time.Millisecond
	w.reads = d.pick(0, 0.5)
	w.skew = 0
	w.wrong = 0
	w.drift = 0
	for _, k := range []faultKind{faultNodeClock, faultCoordinatorClock} {
		w.on[k] = false
		w.every[k] = 0
	}
}

// preemptedWrites leaves plain writes on a minority, after updates that changed nothing have preempted
// them elsewhere. Few operations follow on each key that would replace them.
func preemptedWrites(w *swarm, d dice) {
	updates(w, d)
	w.updates = 0.5
	w.reads = 0.1
	w.keys = 48
	w.on[faultCoordinatorCrash] = true
	w.every[faultCoordinatorCrash] = 30 * time.Millisecond
	w.on[faultDelay] = true
	w.chance[faultDelay] = 0.3
}

// updatesWithRestarts restarts storage nodes in quick succession.
func updatesWithRestarts(w *swarm, d dice) {
	updates(w, d)
	w.on[faultNodeCrash] = true
	w.every[faultNodeCrash] = 20 * time.Millisecond
	w.brutal = true
}

// batchedUpdates makes all clients change one key through one coordinator.
func batchedUpdates(w *swarm, d dice) {
	updates(w, d)
	w.coordinators = 1
	w.keys = 1
}

// brokenClocks keeps versions that are far ahead on a minority: clocks jump,
// and coordinators die with hints in memory.
func brokenClocks(w *swarm, d dice) {
	for _, k := range []faultKind{faultNodeClock, faultCoordinatorClock, faultCoordinatorCrash} {
		w.on[k] = true
		w.every[k] = 100 * time.Millisecond
	}
	w.levels = [4]float64{coord.One: 0.3, coord.Quorum: 1}
	w.tenants = []int{3}
}

// changes makes topology changes slow, so that operations meet them half done.
// Messages are lost and coordinators learn late.
func changes(w *swarm, d dice) {
	w.enableChurn(d)
	w.churn = d.spread(50*time.Millisecond, 200*time.Millisecond)
	w.changes = [changeKinds]float64{changeAdd: 1, changeRemove: 1, changeResize: 1, changeCancel: 0.3}
	w.on[faultLoss] = true
	w.chance[faultLoss] = 0.05
	w.on[faultPartition] = true
	w.every[faultPartition] = 100 * time.Millisecond
	w.on[faultCoordinatorPause] = true
	w.every[faultCoordinatorPause] = 300 * time.Millisecond
	w.timeout = d.spread(50*time.Millisecond, 200*time.Millisecond)
	w.levels = [4]float64{coord.Quorum: 1}
	w.tenants = []int{3}
	w.keys = 2
	w.idempotent = 0
	w.deaf = d.pick(0, 0.3)
}

// collections collects tombstones while messages, hints and restarted nodes
// may still bring back older versions.
func collections(w *swarm, d dice) {
	w.enableCollection(d)
	w.churn = 0
	w.keys = 3
	w.tenants = []int{3}
	w.idempotent = 0
	w.drift = 0
	w.levels = [4]float64{coord.Quorum: 1}
	w.on[faultLateDuplicate] = true
	w.chance[faultLateDuplicate] = 0.05
	w.on[faultLoss] = true
	w.chance[faultLoss] = 0.05
	w.skew = 2 * time.Second
}

// resizes changes replication factors in quick succession, so that old and new
// replicas have little in common. Messages are lost, nodes reject writes, and
// coordinators die with hints in memory, so that unfinished work stays
// unfinished.
func resizes(w *swarm, d dice) {
	w.on = [faultKinds]bool{}
	w.chance = [faultKinds]float64{}
	w.every = [faultKinds]time.Duration{}
	w.on[faultLoss] = true
	w.chance[faultLoss] = 0.15
	w.on[faultDuplicate] = true
	w.chance[faultDuplicate] = 0.05
	w.on[faultDiskFull] = true
	w.every[faultDiskFull] = 300 * time.Millisecond
	w.on[faultCoordinatorCrash] = true
	w.every[faultCoordinatorCrash] = 200 * time.Millisecond
	w.enableChurn(d)
	w.churn = 40 * time.Millisecond
	w.changes = [changeKinds]float64{changeResize: 1}
	w.deaf = 0
	w.gossip = 5 * time.Millisecond
	w.timeout = d.spread(50*time.Millisecond, 100*time.Millisecond)
	w.levels = [4]float64{coord.Quorum: 1}
	w.tenants = []int{1}
	w.keys = 2
	w.idempotent = 0
	w.reads = 0.6
	w.nodes = max(w.nodes, 5)
	w.shuffle = true
}

// returns makes nodes leave, and come back after their keys were deleted and
// collected elsewhere.
func returns(w *swarm, d dice) {
	w.enableChurn(d)
	w.enableCollection(d)
	w.timeout = 50 * time.Millisecond
	w.messageLifetime = 100 * time.Millisecond
	w.hintLifetime = 150 * time.Millisecond
	w.recordLifetime = 200 * time.Millisecond
	w.grace = 400 * time.Millisecond
	w.collect = 30 * time.Millisecond
	w.ttls = 0
	w.drift = 0
	w.churn = d.spread(100*time.Millisecond, 400*time.Millisecond)
	w.changes = [changeKinds]float64{changeAdd: 1, changeRemove: 1}
	w.think = 300 * time.Millisecond
	w.clients = 4
	w.deaf = 0
	w.tenants = []int{3}
	w.keys = 12
	w.idempotent = 0
	w.reads = 0.3
	w.deletes = 0.5
	w.levels = [4]float64{coord.Quorum: 1}
}

// laggards makes coordinators issue timestamps below those of versions that
// were collected long ago, while ranges move between nodes.
func laggards(w *swarm, d dice) {
	returns(w, d)
	w.on = [faultKinds]bool{}
	w.chance = [faultKinds]float64{}
	w.every = [faultKinds]time.Duration{}
	// A restarted coordinator has not seen the timestamps of others.
	w.on[faultCoordinatorCrash] = true
	w.every[faultCoordinatorCrash] = 100 * time.Millisecond
	w.skew = 4 * time.Second
	w.coordinators = 4
	w.churn = 50 * time.Millisecond
	w.collect = 5 * time.Millisecond
	w.keys = 24
}

// losses makes nodes die for good while other replicas of their keys miss
// writes.
func losses(w *swarm, d dice) {
	changes(w, d)
	w.changes = [changeKinds]float64{changeLose: 1, changeAdd: 0.3}
}

// restarts makes coordinators forget which versions they have issued, without
// seeing them again.
func restarts(w *swarm, d dice) {
	w.on[faultCoordinatorCrash] = true
	w.every[faultCoordinatorCrash] = 50 * time.Millisecond
	w.on[faultLoss] = true
	w.chance[faultLoss] = 0.05
	w.levels = [4]float64{coord.One: 1, coord.Quorum: 1}
}

// lateAssignments delays the assignment of versions until the reservation has ended, and makes clients
// reuse idempotency keys that they believe to be free.
func lateAssignments(w *swarm, d dice) {
	w.on[faultStoreDelay] = true
	w.chance[faultStoreDelay] = 0.3
	w.on[faultStoreDuplicate] = true
	w.chance[faultStoreDuplicate] = 0.3
	w.idempotent = 1
	w.reuse = 0.5
	w.retry = 0.2
	w.replay = 0
	w.reads = 0
	w.timeout = 3 * time.Second
	w.think = 500 * time.Millisecond
}

var simBug = flag.String("sim.bug", "", "plant only the bugs whose sentence contains this")

// mutantSeeds is the maximum number of seeds that it may take to find a
// planted bug.
const mutantSeeds = 5000

// TestHistoriesFindBugs shows that the clients' histories are evidence by
// themselves. Porcupine finds these bugs with all other predicates switched
// off.
func TestHistoriesFindBugs(t *testing.T) {
	test := mutant.Test{Run: func(_ *testing.T, seed uint64) error {
		s := newSim(seed, *simOperations, nil)
		s.predicate = "P5"
		s.run()
		if s.violation != nil {
			return s.violation
		}
		return nil
	}}
	test.MustFind(t, mutant.Seeds(mutantSeeds), mutant.WallClock, mutant.ClocksAtOne, mutant.BlindApply,
		mutant.FirstResponse, mutant.ReadAtOne, mutant.NoWriteBack, mutant.NoAssignment)
}

// seedsFile has a line for each planted bug: a seed that finds it, a tab, and what the bug is.
const seedsFile = "../../../testdata/planted_bugs"

var recordSeeds = flag.Bool("sim.record", false, "write the seeds that find planted bugs to "+seedsFile)

// TestPlantedBugs shows that the simulator finds every planted bug, and nothing with the same
// seed without it. Changes of the engine or the simulator change what a seed does. If the
// recorded seed no longer finds its bug, the test searches for another one.
func TestPlantedBugs(t *testing.T) {
	tests := map[string]*mutant.Test{}
	for name := range directions {
		tests[name] = directedTest(name)
	}

	recorded := readSeeds(t)
	var seeds strings.Builder
	for _, p := range plantedBugs {
		if !strings.Contains(string(p.bug), *simBug) {
			continue
		}
		known := recorded[p.bug]
		seed, err := tests[p.direct].Find(t, p.seeds(known), p.bug)
		if err != nil {
			t.Errorf("%s: %v", p.bug, err)
			continue
		}
		if seed != known {
			t.Logf("seed %d finds %q, and no longer seed %d: make mutants records it", seed, p.bug, known)
		}
		fmt.Fprintf(&seeds, "%d\t%s\n", seed, p.bug)
	}
	if *recordSeeds && *simBug == "" {
		if err := os.WriteFile(seedsFile, []byte(seeds.String()), 0o644); err != nil {
			t.Error(err)
		}
	}
}

// directedTest runs the simulator in a direction. TestDirections replays a failed control, with a trace.
func directedTest(direction string) *mutant.Test {
	return &mutant.Test{Run: func(_ *testing.T, seed uint64) error {
		if c := runChunk(seed, seed, directions[direction]); len(c.failures) > 0 {
			return fmt.Errorf("direction %q: %w", direction, c.failures[0].violation)
		}
		return nil
	}}
}

// seeds yields the recorded seed, unless that is 0, and then searches for another one that fails.
func (p plantedBug) seeds(recorded uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		if recorded != 0 && !yield(recorded) {
			return
		}
		if failure := firstFailure(directions[p.direct], mutantSeeds); failure != nil {
			yield(failure.seed)
		}
	}
}

// readSeeds returns the recorded seed of each bug.
func readSeeds(t *testing.T) map[mutant.Bug]uint64 {
	t.Helper()
	text, err := os.ReadFile(seedsFile)
	if err != nil {
		t.Fatal(err)
	}
	seeds := map[mutant.Bug]uint64{}
	for line := range strings.Lines(string(text)) {
		number, what, _ := strings.Cut(strings.TrimSpace(line), "\t")
		seed, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			t.Fatalf("%s: want a seed, a tab and a planted bug, got %q", seedsFile, line)
		}
		seeds[mutant.Bug(what)] = seed
	}
	return seeds
}

// TestDirections shows that a direction alone, without a planted bug, violates nothing.
// The flags -sim.seed and -sim.runs choose other seeds.
func TestDirections(t *testing.T) {
	for name, direct := range directions {
		t.Run(name, func(t *testing.T) {
			for _, failure := range runChunk(cmp.Or(*simSeed, 1), cmp.Or(*simSeed, *simRuns, 100), direct).failures {
				t.Error(failure.report(name))
			}
		})
	}
}

// firstFailure returns the first seed that fails, up to a number of seeds, or
// nil.
func firstFailure(direct func(*swarm, dice), seeds uint64) *simFailure {
	const chunk = 20
	for from := uint64(1); from <= seeds; from += chunk {
		if c := runChunk(from, min(from+chunk-1, seeds), direct); len(c.failures) > 0 {
			return &c.failures[0]
		}
	}
	return nil
}
