//go:build mutant

package sim

import (
	"cmp"
	"flag"
	"fmt"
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
	what   string
	direct string // a key of directions; "" for random runs
}

var plantedBugs = []plantedBug{
	{mutant.WallClock, "a timestamp is the wall clock, whatever was seen", ""},
	{mutant.ProcessClock, "a timestamp far ahead raises the process clock", ""},
	{mutant.SharedTimestamp, "the HLC forgets what it has issued", ""},
	{mutant.CounterIdentity, "a version's identity is its writer's counter", "restarts"},
	{mutant.TombstoneAbsent, "a tombstone counts as absent when versions are compared", ""},
	{mutant.BlindApply, "a replica stores without comparing", ""},
	{mutant.ClocksAtOne, "a quorum write reads its clock from one replica", ""},
	{mutant.LiveMajority, "a majority of the replicas that are up is enough", ""},
	{mutant.HintAcks, "a hint counts as an acknowledgement", ""},
	{mutant.RejectedHinted, "a write that was rejected leaves hints", ""},
	{mutant.NewIdentity, "a version that was rejected is sent again with a new timestamp", ""},
	{mutant.FailedNotApplied, "every failed write says that it is not applied", ""},
	{mutant.GoneNotApplied, "a write whose client has gone says that it is not applied", ""},
	{mutant.FirstResponse, "a read trusts its first response", ""},
	{mutant.ReadAtOne, "a quorum read asks one replica", ""},
	{mutant.RespondBeforeWriteBack, "a read responds before its write-back", ""},
	{mutant.NoWriteBack, "a read writes nothing back", ""},
	{mutant.HigherIsHolder, "a read counts a replica with a higher version as a holder", "minorities"},
	{mutant.RepairRestamped, "a repair gives the version a new timestamp", ""},
	{mutant.RepairAsWrite, "a repair may be rejected for its timestamp", "brokenClocks"},
	{mutant.AssignAfterSend, "the version is assigned after the fan-out", ""},
	{mutant.NoAssignment, "no version is assigned: a record is reserved, then done", ""},
	{mutant.RetryAssignsAgain, "a retry issues a version of its own", ""},
	{mutant.UnassignedSent, "a version whose reservation had ended is sent all the same", ""},
	{mutant.NoFingerprint, "the fingerprint is ignored", ""},
	{mutant.CurrentSetOnly, "in a joint epoch, a majority of the current replicas is enough", ""},
	{mutant.PendingSetOnly, "in a joint epoch, a majority of the pending replicas is enough", ""},
	{mutant.ReadCurrentSet, "in a joint epoch, a read trusts the current replicas", "changes"},
	{mutant.WriteBackCurrentSet, "in a joint epoch, a write-back goes to the current replicas", "resizes"},
	{mutant.MixedEpochs, "a phase adds up responses of two rings", ""},
	{mutant.CopyFromOne, "a copy is made from one replica", "changes"},
	{mutant.SurvivorsTooFew, "fewer survivors than a fence respond for a lost node", "losses"},
	{mutant.ReplacementVotes, "a replacement votes before it is rebuilt", "losses"},
	{mutant.LowWaterMarkIgnored, "a write ignores the low-water mark", "laggards"},
	{mutant.AnyBallot, "a replica promises lower ballots than it has promised", "updates"},
	{mutant.PlainPasses, "plain writes ignore promises", "updates"},
	{mutant.AckBelowHeld, "a replica acknowledges a proposal below the version that it holds", "updates"},
	{mutant.BallotBelowHeld, "a ballot may be below the version that a replica holds", "updates"},
	{mutant.BallotBelowLowWaterMark, "a ballot may be below the low-water mark", "updatesWithCollection"},
	{mutant.PromiseInMemory, "a replica forgets its promises when it restarts", "updatesWithRestarts"},
	{mutant.RepairDecides, "a repair spreads versions that are not committed", "updates"},
	{mutant.RejectsUncommitted, "a condition is rejected because of a version that is not committed", "updates"},
	{mutant.RejectionKeepsProposal, "a rejection leaves an earlier proposal alive", "updatesWithExpiry"},
	{mutant.ForgetsAttempts, "a lost proposal is not looked for", "updates"},
	{mutant.WritesAgain, "a preempted write is not looked for", "updates"},
	{mutant.Guesses, "an attempt that the history cannot show counts as lost", "updates"},
	{mutant.LateComers, "a request that has its response takes effect", "updates"},
	{mutant.OneName, "changes that were proposed together have one version", "batchedUpdates"},
	{mutant.LoserStays, "a read leaves a version that has lost", "preemptedWrites"},
	{mutant.SameToken, "two holders of a lease get the same fencing token", "expiringLeases"},
	{mutant.LeaseByWall, "a lease ends by the coordinator's clock", "leases"},
	{mutant.ExpiryUnsettledByRead, "a read reports an expiry while an update may be extending the value", "expiries"},
	{
		mutant.ExpiryUnsettledByUpdate, "an update reports an expiry while another may be extending the value",
		"expiries",
	},
	{mutant.ExpiryDuringRound, "an update reports an expiry that came after its promises", "expiries"},
	{mutant.LockRenames, "a lock gives its key another version", "locks"},
	{mutant.EditsThrough, "a conditional operation ignores a lock", "locks"},
	{mutant.OwnClock, "a coordinator does not correct its clock", ""},
	{mutant.StaleFactor, "a tenant's replication factor is taken from an outdated cache", "changes"},
	{mutant.ReadKeysFree, "an accept ends the promise for the keys that a transaction only reads", "rounds"},
	{mutant.LowRoundBallot, "a replica promises a multi-key ballot that is too low", "rounds"},
	{mutant.RoundPassesLock, "a transaction gets a promise for a locked key", "rounds"},
	{mutant.PromiseNotKept, "a multi-key promise does not reach the disk", "roundsWithRestarts"},
	{mutant.PromiseEndsWithRelease, "a multi-key promise makes no promise for each key", "olderWriteAroundRound"},
	{mutant.RoundTrustsHighest, "a transaction builds on a version that only a minority holds", "rounds"},
	{mutant.RoundTrustsExpired, "a transaction reports an expiry while an update may extend it", "expiryBesideUpdate"},
	{mutant.AcceptsSome, "a replica accepts a round of which it stores only some versions", "rounds"},
	{mutant.ReleasesAtAccept, "an accept ends its multi-key promise", "rounds"},
	{mutant.AcceptsBare, "a replica accepts a round without a promise", "rounds"},
	{mutant.ReleasesInDoubt, "a transaction releases its promises after a failed proposal", "rounds"},
	{mutant.ReleasesAny, "a release ends the promise of another ballot", "rounds"},
	{mutant.RunsAgainInDoubt, "a transaction takes a failed proposal for lost", "rounds"},
	{mutant.WritesPassRound, "plain writes pass a multi-key promise", "rounds"},
	{mutant.UpdatesPassRound, "conditional writes pass a multi-key promise", "rounds"},
	{mutant.CopiesAlone, "a read writes back one version of an undecided round", "rounds"},
	{mutant.ExpiryIgnoresRound, "a read reports an expiry beside a multi-key promise", "expiryBesideRound"},
	{mutant.ReleaseHidesProposal, "a release ends the warning of a proposal that was missed", "releaseBeforeAccept"},
	{mutant.NobodyRecovers, "a request that meets an overdue promise starts no recovery", "rounds"},
	{mutant.RecoversOneKey, "a recovery takes over a promise without all of its keys", "rounds"},
	{mutant.RecoveryTrustsMajority, "a recovery skips a key on which a majority agrees", "rounds"},
	{mutant.RecoveryGivesUp, "a recovery that fails releases its promises", "rounds"},
	{mutant.ProposesBelowWrite, "a rejected write goes on with a ballot below its version", "transactions"},
	{mutant.BypassForgetsPromise, "a read that goes on without a silent replica forgets the promises of others", ""},
}

// directions change the configuration that a seed has drawn, so that a run
// meets situations that are rare in random ones.
var directions = map[string]func(*swarm, dice){
	"":                      nil,
	"brokenClocks":          brokenClocks,
	"changes":               changes,
	"collections":           collections,
	"expiries":              expiries,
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
	"leases":                leases,
	"losses":                losses,
	"minorities":            minorities,
	"resizes":               resizes,
	"restarts":              restarts,
	"returns":               returns,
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

var simBug = flag.String("sim.bug", "", "plant only the bugs whose description contains this")

// mutantSeeds is the maximum number of seeds that it may take to find a
// planted bug.
const mutantSeeds = 5000

// TestHistoriesFindBugs shows that the clients' histories are evidence by
// themselves. Porcupine finds these bugs with all other predicates switched
// off.
func TestHistoriesFindBugs(t *testing.T) {
	defer func() { mutant.Planted = mutant.None }()
	for _, p := range plantedBugs {
		switch p.bug {
		case mutant.WallClock, mutant.ClocksAtOne, mutant.BlindApply, mutant.FirstResponse, mutant.ReadAtOne,
			mutant.NoWriteBack, mutant.NoAssignment:
		default:
			continue
		}
		mutant.Planted = p.bug
		for seed := uint64(1); ; seed++ {
			s := newSim(seed, *simOperations, nil)
			s.predicate = "P5"
			s.run()
			if s.violation != nil {
				t.Logf("%d seeds: %s", seed, p.what)
				break
			}
			if seed == mutantSeeds {
				t.Errorf("%d seeds do not find: %s", mutantSeeds, p.what)
				break
			}
		}
	}
}

// seedsFile has a line for each planted bug: a seed that finds it, a tab, and what the bug is.
const seedsFile = "../../../testdata/planted_bugs"

var recordSeeds = flag.Bool("sim.record", false, "write the seeds that find planted bugs to "+seedsFile)

// TestPlantedBugs shows that the simulator finds every planted bug, and nothing with the same
// seed without it. Changes of the engine or the simulator change what a seed does. If the
// recorded seed no longer finds its bug, the test searches for another one. Bugs that no seed
// is known to find are searched for only while seeds are recorded, and then fail the test.
func TestPlantedBugs(t *testing.T) {
	defer func() { mutant.Planted = mutant.None }()
	recorded := readSeeds(t)
	var seeds strings.Builder
	for _, p := range plantedBugs {
		if !strings.Contains(p.what, *simBug) {
			continue
		}
		direct := directions[p.direct]
		seed := recorded[p.what]
		if seed == 0 && !*recordSeeds {
			t.Logf("no seed is known to find %q", p.what)
			continue
		}
		mutant.Planted = p.bug
		if seed == 0 || len(runChunk(seed, seed, direct).failures) == 0 {
			failure := firstFailure(direct, mutantSeeds)
			if failure == nil {
				t.Errorf("%d seeds do not find %q", mutantSeeds, p.what)
				continue
			}
			t.Logf("seed %d finds %q, and no longer seed %d: make mutants records it", failure.seed, p.what, seed)
			seed = failure.seed
		}
		mutant.Planted = mutant.None
		if c := runChunk(seed, seed, direct); len(c.failures) > 0 {
			t.Errorf("direction %q, without a bug: %s", p.direct, c.failures[0].report(p.direct))
			continue
		}
		fmt.Fprintf(&seeds, "%d\t%s\n", seed, p.what)
	}
	if *recordSeeds && *simBug == "" {
		if err := os.WriteFile(seedsFile, []byte(seeds.String()), 0o644); err != nil {
			t.Error(err)
		}
	}
}

// readSeeds returns the recorded seeds by what the bug is.
func readSeeds(t *testing.T) map[string]uint64 {
	t.Helper()
	text, err := os.ReadFile(seedsFile)
	if err != nil {
		t.Fatal(err)
	}
	seeds := map[string]uint64{}
	for line := range strings.Lines(string(text)) {
		number, what, _ := strings.Cut(strings.TrimSpace(line), "\t")
		seed, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			t.Fatalf("%s: want a seed, a tab and a planted bug, got %q", seedsFile, line)
		}
		seeds[what] = seed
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
	const group = 20
	for from := uint64(1); from <= seeds; from += group {
		if c := runChunk(from, min(from+group-1, seeds), direct); len(c.failures) > 0 {
			return &c.failures[0]
		}
	}
	return nil
}
