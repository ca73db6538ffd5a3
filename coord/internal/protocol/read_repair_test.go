package protocol

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// drivenRead is a quorum read whose responses the test chooses.
type drivenRead struct {
	Read
	now Instant
	fx  Effects // of the last event
}

func startDrivenRead() *drivenRead { return startDrivenReadOf("n1", "n2", "n3") }

func startDrivenReadOf(nodes ...string) *drivenRead {
	wall := func() time.Time { return time.Unix(1000, 0) }
	r := &drivenRead{Read: Read{ReplicaPlan: replicasOf(1, nodes...), hlc: newTestHLC(wall),
		deadline: Instant(time.Minute), hedges: new(hedgeBudget)}}
	r.hedges.credit.Store(hedgeBurst)
	r.Start(0, &r.fx)
	return r
}

func (r *drivenRead) finds(i int, timestamp int64, value string) {
	held := coord.Version{
		Head:  coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "c2", Incarnation: 1}},
		Value: []byte(value),
	}
	r.fx.Reset()
	r.Reply(phaseRead, i, Response{Held: &held}, r.now, &r.fx)
}

// isPreempted lets the read find a version on one replica, which the others reject.
func (r *drivenRead) isPreempted(timestamp int64) {
	r.finds(0, timestamp, "uncommitted")
	r.finds(1, 1, "")
	for i := 1; i < 3; i++ {
		r.fx.Reset()
		r.Reply(PhaseRepair, i, Response{Err: &coord.PreemptedError{Above: timestamp + 1}}, r.now, &r.fx)
	}
}

func (r *drivenRead) prepares() bool {
	return slices.ContainsFunc(r.fx.sends[:r.fx.n], func(s Send) bool { return s.kind == coord.CallPrepare })
}

func TestPreemptedReadNeedsNoBallot(t *testing.T) {
	r := startDrivenRead()
	r.isPreempted(2)
	if r.prepares() {
		t.Fatal("the read competes with the update")
	}
	r.finds(0, 3, "edited")
	r.finds(1, 3, "")
	if !r.Responded() || string(r.result.Value) != "edited" {
		t.Errorf("the read returns %q, %v", r.result.Value, r.err)
	}
}

// A late response would be taken for the response to a new call, which may have asked for more.
func TestReadWithCallsInFlightDoesNotBeginAgain(t *testing.T) {
	r := startDrivenRead()
	r.Wake(r.WakeAt(), &r.fx) // it asks the third replica, too
	r.isPreempted(2)
	if !r.prepares() {
		t.Error("the read does not prepare a ballot")
	}
}

// The prepares have renewed the dates of the calls, so a node could not tell how old the repaired version is.
func TestReadThatHasTakenABallotRepairsNothingAfterwards(t *testing.T) {
	r := startDrivenRead()
	r.Wake(r.WakeAt(), &r.fx) // it asks the third replica, too
	r.isPreempted(2)
	r.Cancel(coord.ErrContention, &r.fx)
	r.finds(2, 3, "late")
	if r.fx.n != 0 {
		t.Errorf("the read makes the calls %+v", r.fx.sends[:r.fx.n])
	}
}

func TestSlowReadKeepsItsTimeForABallot(t *testing.T) {
	r := startDrivenRead()
	r.now = r.deadline / 4
	r.isPreempted(2)
	if !r.prepares() {
		t.Error("the read does not prepare a ballot")
	}
}

func TestReadThatStaysPreemptedTakesABallot(t *testing.T) {
	for name, found := range map[string][]int64{
		"the update has died":       {2, 2},
		"updates are always faster": {2, 3, 4, 5},
	} {
		r := startDrivenRead()
		for _, timestamp := range found {
			r.isPreempted(timestamp)
		}
		if !r.prepares() {
			t.Errorf("%s: the read does not prepare a ballot", name)
		}
	}
}

// A repair with IntentRepair overrides promises, so its version must be committed.
func TestAcknowledgedRepairDoesNotCommitAHigherVersion(t *testing.T) {
	r := startDrivenRead()
	r.Wake(r.WakeAt(), &r.fx) // it asks the third replica, too
	r.finds(0, 2, "committed")
	r.finds(1, 1, "")
	r.Reply(PhaseRepair, 1, Response{Held: &coord.Version{Head: r.best.Head}}, r.now, &r.fx)
	if !r.Responded() {
		t.Fatal("the read does not respond after its write-back")
	}
	r.fx.Reset()
	late := coord.Version{Head: coord.Head{Timestamp: 3, Writer: r.best.Writer, Tombstone: true}}
	r.Reply(phaseRead, 2, Response{Held: &late}, r.now, &r.fx)
	if sends := r.fx.Sends(); len(sends) != 1 || sends[0].intent != coord.IntentPropose {
		t.Errorf("the read sends %+v, want one repair that respects promises", sends)
	}
}

// wakeUntil passes time until the read makes a call of a phase, and returns its target.
func (r *drivenRead) wakeUntil(t *testing.T, phase Phase) int {
	t.Helper()
	for r.now = r.WakeAt(); r.now < Instant(time.Second); r.now = r.WakeAt() {
		r.fx.Reset()
		r.Wake(r.now, &r.fx)
		if sends := r.fx.Sends(); len(sends) > 0 && sends[0].Phase == phase {
			return int(sends[0].Target)
		}
	}
	t.Fatalf("no call of the phase %v within a second", phase)
	return 0
}

func TestReadBypassesTheSilentHolderOfAVersion(t *testing.T) {
	r := startDrivenRead()
	r.finds(0, 1, "committed")
	r.finds(1, 2, "") // and never sends the value
	r.finds(r.wakeUntil(t, phaseRead), 1, "committed")
	held := coord.Version{Head: r.heads[0], Value: []byte("committed")}
	r.Reply(phaseFetch, r.wakeUntil(t, phaseFetch), Response{Held: &held}, r.now, &r.fx)
	if !r.Responded() || string(r.result.Value) != "committed" {
		t.Errorf("the read returns %q, %v", r.result.Value, r.err)
	}
}

func TestPreemptedWriteBackDoesNotWaitForASilentReplica(t *testing.T) {
	r := startDrivenRead()
	r.finds(0, 2, "uncommitted")
	r.finds(1, 1, "")
	r.Reply(PhaseRepair, 1, Response{Err: &coord.PreemptedError{Above: 3}}, r.now, &r.fx)
	r.wakeUntil(t, PhasePrepare)
}

func TestSplitVoteOnAWriteBackDoesNotWaitForAStalledReplica(t *testing.T) {
	for _, stalled := range []bool{false, true} {
		r := startDrivenRead()
		r.Targets[2].Stalled = stalled
		r.finds(0, 2, "uncommitted")
		r.finds(1, 1, "")
		r.Reply(PhaseRepair, 1, Response{Err: &coord.PreemptedError{Above: 3, Busy: true}}, r.now, &r.fx)
		if got := r.prepares(); got != stalled {
			t.Errorf("the third replica is stalled: %t, the read prepares a ballot at once: %t", stalled, got)
		}
	}
}

// A watch stops looking for a version that a complete read has not found.
func TestReadThatPassesOverAVersionIsIncomplete(t *testing.T) {
	r := startDrivenRead()
	r.transfer = new(Transfer)
	r.finds(0, 2, "v")
	third := r.wakeUntil(t, phaseRead)
	r.finds(1, 1, "")
	r.finds(third, 3, "higher")
	r.Reply(PhaseRepair, 1, Response{Held: &coord.Version{Head: r.best.Head}}, r.now, &r.fx)
	if !r.Responded() || r.transfer.Complete {
		t.Errorf("responded: %t, complete: %t", r.Responded(), r.transfer.Complete)
	}
}

// The replica with the higher version may have promised a conditional write that has not seen the lower one.
func TestReplicaWithAHigherVersionIsNoHolder(t *testing.T) {
	r := startDrivenReadOf("n1", "n2", "n3", "n4", "n5")
	r.finds(0, 1, "old")
	r.finds(1, 2, "")
	r.finds(r.wakeUntil(t, phaseRead), 1, "old")
	r.finds(2, 3, "") // It arrives while the read fetches version 2.
	plain := coord.Version{Head: r.heads[1], Value: []byte("plain")}
	r.Reply(phaseFetch, 1, Response{Held: &plain}, r.now, &r.fx)

	r.Reply(PhaseRepair, 3, Response{Held: &plain}, r.now, &r.fx)
	if r.Responded() {
		t.Fatalf("the read returns %q, which two of five replicas have accepted", r.result.Value)
	}
	r.Reply(PhaseRepair, 0, Response{Held: &plain}, r.now, &r.fx)
	if string(r.result.Value) != "plain" {
		t.Errorf("the read returns %q, %v", r.result.Value, r.err)
	}
}

// After its response, a read spreads a higher version that it has found late. Only a committed version may override
// promises, and the holders of the lower version have not accepted the higher one.
func TestHoldersOfALowerVersionDoNotCommitAHigherOne(t *testing.T) {
	r := startDrivenReadOf("n1", "n2", "n3", "n4", "n5")
	r.finds(0, 2, "committed")
	r.finds(1, 2, "")
	fourth := r.wakeUntil(t, phaseRead)
	fifth := r.wakeUntil(t, phaseRead)
	r.finds(fourth, 1, "old")
	r.Reply(PhaseRepair, fourth, Response{Held: &coord.Version{Head: r.best.Head}}, r.now, &r.fx)
	if !r.Responded() {
		t.Fatal("the read does not respond after its write-back")
	}

	r.finds(fifth, 1, "old")
	r.fx.Reset()
	late := coord.Version{Head: coord.Head{Timestamp: 3, Writer: r.best.Writer, Tombstone: true}}
	r.Reply(phaseRead, 2, Response{Held: &late}, r.now, &r.fx)
	overrides := func(s Send) bool { return s.intent == coord.IntentRepair }
	if sends := r.fx.Sends(); len(sends) != 3 || slices.ContainsFunc(sends, overrides) {
		t.Errorf("the read sends %+v, want three repairs that respect promises", sends)
	}
}

// After its response, a read may learn of a higher version from responses that have no value.
func TestRejectedRepairIsNotRepeatedWithoutTheValue(t *testing.T) {
	r := startDrivenReadOf("n1", "n2", "n3", "n4", "n5")
	r.finds(0, 2, "committed")
	r.finds(1, 1, "")
	r.finds(r.wakeUntil(t, phaseRead), 1, "old")
	higher := coord.Version{Head: coord.Head{Timestamp: 3, Writer: r.best.Writer}}
	r.Reply(PhaseRepair, 1, Response{Held: &higher}, r.now, &r.fx)
	slow := r.wakeUntil(t, PhaseRepair)
	r.Reply(PhaseRepair, 3, Response{Held: &higher}, r.now, &r.fx)
	if !r.Responded() {
		t.Fatal("the read does not respond after its write-back")
	}

	r.finds(2, 3, "") // Now a majority is known to hold version 3.
	r.fx.Reset()
	r.Reply(PhaseRepair, slow, Response{Err: &coord.PreemptedError{Above: 3}}, r.now, &r.fx)
	if sends := r.fx.Sends(); len(sends) > 0 {
		t.Errorf("the read sends %+v with the value %q", sends, r.best.Value)
	}
}
