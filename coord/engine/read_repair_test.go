package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// drivenRead is a quorum read of three replicas whose answers the test chooses.
type drivenRead struct {
	read
	now instant
	fx  effects // of the last event
}

func startDrivenRead() *drivenRead {
	wall := func() time.Time { return time.Unix(1000, 0) }
	r := &drivenRead{read: read{subject: replicasOf(1, "n1", "n2", "n3"), issuer: newTestIssuer(wall),
		deadline: instant(time.Minute), hedges: new(hedgeBudget)}}
	r.hedges.credit.Store(hedgeBurst)
	r.start(0, &r.fx)
	return r
}

func (r *drivenRead) finds(i int, timestamp int64, value string) {
	held := coord.Version{Head: coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "c2", Incarnation: 1}}, Value: []byte(value)}
	r.fx.reset()
	r.reply(phaseRead, i, answer{held: &held}, r.now, &r.fx)
}

// isOutbid lets the read find a version on one replica, which the others refuse.
func (r *drivenRead) isOutbid(timestamp int64) {
	r.finds(0, timestamp, "uncommitted")
	r.finds(1, 1, "")
	for i := 1; i < 3; i++ {
		r.fx.reset()
		r.reply(phaseRepair, i, answer{err: &coord.PreemptedError{Above: timestamp + 1}}, r.now, &r.fx)
	}
}

func (r *drivenRead) prepares() bool {
	return slices.ContainsFunc(r.fx.sends[:r.fx.n], func(s send) bool { return s.kind == coord.CallPrepare })
}

func TestOutbidReadNeedsNoBallot(t *testing.T) {
	r := startDrivenRead()
	if r.isOutbid(2); r.prepares() {
		t.Fatal("the read competes with the edit")
	}
	r.finds(0, 3, "edited")
	r.finds(1, 3, "")
	if !r.answered() || string(r.result.Value) != "edited" {
		t.Errorf("the read returns %q, %v", r.result.Value, r.err)
	}
}

// A late answer would be taken for the answer to a new call, which may have asked for more.
func TestReadWithCallsInFlightDoesNotBeginAgain(t *testing.T) {
	r := startDrivenRead()
	r.wake(r.wakeAt(), &r.fx) // it asks the third replica, too
	if r.isOutbid(2); !r.prepares() {
		t.Error("the read does not prepare a ballot")
	}
}

func TestSlowReadKeepsItsTimeForABallot(t *testing.T) {
	r := startDrivenRead()
	r.now = r.deadline / 4
	if r.isOutbid(2); !r.prepares() {
		t.Error("the read does not prepare a ballot")
	}
}

func TestReadThatStaysOutbidTakesABallot(t *testing.T) {
	for name, found := range map[string][]int64{"the edit has died": {2, 2}, "edits are always faster": {2, 3, 4, 5}} {
		r := startDrivenRead()
		for _, timestamp := range found {
			r.isOutbid(timestamp)
		}
		if !r.prepares() {
			t.Errorf("%s: the read does not prepare a ballot", name)
		}
	}
}
