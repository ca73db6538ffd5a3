package protocol

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// createIt creates a key.
type createIt struct{}

func (createIt) needsValue() bool { return false }
func (createIt) choose(found *coord.Version, ballot coord.Ballot) (coord.Version, choice) {
	return coord.Version{Head: coord.Head{History: found.Changed(ballot, 0)}, Value: []byte("new")}, changeValue
}

// keepIt changes nothing.
type keepIt struct{}

func (keepIt) needsValue() bool { return false }
func (keepIt) choose(*coord.Version, coord.Ballot) (coord.Version, choice) {
	return coord.Version{}, keepVersion
}

func replicasOf(epoch uint64, nodes ...string) ReplicaPlan {
	s := ReplicaPlan{keyspace: "shop", key: "cart", Epoch: epoch, level: coord.Quorum, rf: len(nodes)}
	for _, node := range nodes {
		s.Targets = append(s.Targets, Target{Node: node})
	}
	s.sets[0] = NewReplicaSet(FirstN(len(nodes)), len(nodes))
	return s
}

// What old replicas have promised says nothing about new ones. After a change of the ring, a
// change of a key therefore begins again: it is prepared with the new replicas first.
func TestRingChangeBetweenPhases(t *testing.T) {
	wall := func() time.Time { return time.Unix(1000, 0) }
	key := replicasOf(1, "n1", "n2", "n3")
	c := proposer{ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: createIt{}, deadline: Instant(time.Minute), roundTrip: time.Millisecond}
	var fx Effects
	expect := func(what string, kind coord.CallKind, calls int) {
		t.Helper()
		if fx.n != calls {
			t.Fatalf("%s: %d calls, want %d", what, fx.n, calls)
		}
		for _, call := range fx.sends[:fx.n] {
			if call.kind != kind {
				t.Fatalf("%s: call %v, want %v", what, call.kind, kind)
			}
		}
	}
	c.begin(0, &fx)
	expect("beginning", coord.CallPrepare, 2)
	prepared := c.ballot.Ballot()
	fx.Reset()
	for i := range 2 {
		c.reply(PhasePrepare, i, Response{Held: &coord.Version{}, Valued: true, Sent: prepared}, 0, &fx)
	}
	expect("promised by a majority", coord.CallApply, 3)

	key = replicasOf(2, "n4", "n5", "n6")
	fx.Reset()
	c.restart(0, &fx)
	expect("after a change of the ring", coord.CallPrepare, 2)
	if c.ballot.Ballot() == prepared {
		t.Error("the ballot that the old replicas have promised is used again")
	}
}

// The ring shrinks while a decision waits for its idempotency record.
func TestHintsDoNotUseFormerTargets(t *testing.T) {
	wall := func() time.Time { return time.Unix(1000, 0) }
	key := replicasOf(1, "n1", "n2", "n3", "n4")
	c := proposer{ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: keepIt{}, stage: proposerDecided, applied: -1}
	c.version.Timestamp = 1
	c.proposals.fail(3, coord.ErrReplicaUnavailable)
	var fx Effects
	key = replicasOf(2, "n1", "n2", "n3")
	c.restart(0, &fx)
	c.proceed(0, &fx)
	c.hint(&fx)
	for _, hint := range fx.Hints(&key) {
		t.Errorf("a hint for %s, which has missed nothing", hint.Node)
	}
}

// A replica rejects a proposal after a majority has accepted it, and before the decision is
// recorded. It must get a hint.
func TestLateRejectionLeavesAHint(t *testing.T) {
	wall := func() time.Time { return time.Unix(1000, 0) }
	key := replicasOf(1, "n1", "n2", "n3")
	c := proposer{ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: keepIt{}, deadline: Instant(time.Minute), roundTrip: time.Millisecond, hold: true}
	var fx Effects
	c.begin(0, &fx)
	sent := c.ballot.Ballot()
	uncommitted := coord.Version{Head: coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c2", Incarnation: 1}}, Value: []byte("value")}
	c.reply(PhasePrepare, 0, Response{Held: &uncommitted, Valued: true, Sent: sent}, 0, &fx)
	c.reply(PhasePrepare, 1, Response{Held: &coord.Version{}, Valued: true, Sent: sent}, 0, &fx)
	for i := range 2 {
		c.reply(PhasePropose, i, Response{Held: &c.version, Sent: sent}, 0, &fx)
	}
	if c.stage != proposerDecided {
		t.Fatalf("stage %d after a majority has accepted", c.stage)
	}
	c.reply(PhasePropose, 2, Response{Err: coord.ErrDiskFull, Sent: sent}, 0, &fx)
	c.proceed(0, &fx)
	fx.Reset()
	if c.hint(&fx); fx.missed != Set(0).With(2) {
		t.Errorf("hints for replicas %b", fx.missed)
	}
}

// Operations that meet again and again pause for longer and longer, as far as the replicas'
// responses take long.
func TestPausesGrowWithTheRoundTrip(t *testing.T) {
	key := replicasOf(1, "n1", "n2", "n3")
	longest := func(trip time.Duration) (longest Instant) {
		for i := range 1000 {
			c := proposer{ReplicaPlan: &key, roundTrip: trip, lost: maxBackoff}
			c.ballot.Timestamp = int64(i) * int64(time.Millisecond)
			c.backOff(0, new(Effects))
			longest = max(longest, c.resumeAt)
		}
		return longest
	}
	if short, long := longest(time.Millisecond), longest(5*time.Millisecond); long < 4*short {
		t.Errorf("pauses of up to %v for 1 ms, and %v for 5 ms", time.Duration(short), time.Duration(long))
	}
	if got := time.Duration(longest(50 * time.Millisecond)); got > maxPause {
		t.Errorf("pauses of up to %v for 50 ms, want at most %v", got, maxPause)
	}
}

// Replicas that have promised a ballot reject all others for a while, even the next one of the
// same operation. A round that ends without a proposal must therefore release them.
func TestRoundWithoutProposalReleasesReplicas(t *testing.T) {
	older := coord.Version{Head: coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "a", Incarnation: 1}}}
	for name, end := range map[string]func(c *proposer, sent coord.Ballot, fx *Effects){
		"too few promises": func(c *proposer, sent coord.Ballot, fx *Effects) {
			c.reply(PhasePrepare, 1, Response{Err: coord.ErrDiskFull, Sent: sent}, 0, fx)
			c.reply(PhasePrepare, 2, Response{Err: coord.ErrDiskFull, Sent: sent}, 0, fx)
		},
		"same timestamp": func(c *proposer, sent coord.Ballot, fx *Effects) {
			same := older
			same.Timestamp = sent.Timestamp
			c.reply(PhasePrepare, 1, Response{Held: &same, Sent: sent}, 0, fx)
		},
		"value replaced meanwhile": func(c *proposer, sent coord.Ballot, fx *Effects) {
			newer := older
			newer.Timestamp = sent.Timestamp + 1
			c.reply(PhasePrepare, 1, Response{Held: &older, Sent: sent}, 0, fx)
			c.reply(phaseFound, 1, Response{Held: &newer}, 0, fx)
		},
	} {
		wall := func() time.Time { return time.Unix(1000, 0) }
		key := replicasOf(1, "n1", "n2", "n3")
		c := proposer{ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: keepIt{}, deadline: Instant(time.Minute), roundTrip: time.Millisecond}
		var fx Effects
		c.begin(0, &fx)
		sent := c.ballot.Ballot()
		c.reply(PhasePrepare, 0, Response{Held: &coord.Version{}, Sent: sent}, 0, &fx)
		end(&c, sent, &fx)
		released := slices.Contains(fx.sends[:fx.n], Send{kind: coord.CallRelease, Phase: phaseRelease, Target: 0})
		if !released || c.outgoing(phaseRelease).Ballot() != sent {
			t.Errorf("%s: the ballot is not released", name)
		}
		fx.Reset()
		if c.release(&fx); fx.n != 0 {
			t.Errorf("%s: the ballot is released twice", name)
		}
	}
}
