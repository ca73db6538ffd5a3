package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// createIt creates a key.
type createIt struct{}

func (createIt) needsValue() bool { return false }
func (createIt) choose(found *coord.Version, ballot coord.Ballot) (coord.Version, bool) {
	return coord.Version{Head: coord.Head{History: found.Changed(ballot, 0)}, Value: []byte("new")}, true
}

// keepIt changes nothing.
type keepIt struct{}

func (keepIt) needsValue() bool { return false }
func (keepIt) choose(*coord.Version, coord.Ballot) (coord.Version, bool) {
	return coord.Version{}, false
}

func replicasOf(epoch uint64, nodes ...string) subject {
	s := subject{tenant: "shop", key: "cart", epoch: epoch, level: coord.Quorum, rf: len(nodes)}
	for _, node := range nodes {
		s.targets = append(s.targets, target{node: node})
	}
	s.sides[0] = newSide(firstN(len(nodes)), len(nodes))
	return s
}

// What old replicas have promised says nothing about new ones. After a change of the ring, a
// change of a key therefore begins again: it is prepared with the new replicas first.
func TestRingChangeBetweenPhases(t *testing.T) {
	wall := func() time.Time { return time.Unix(1000, 0) }
	key := replicasOf(1, "n1", "n2", "n3")
	c := conditional{subject: &key, issuer: newTestIssuer(wall), chooser: createIt{}, deadline: instant(time.Minute), trip: time.Millisecond}
	var fx effects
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
	fx.reset()
	for i := range 2 {
		c.reply(phasePrepare, i, answer{held: &coord.Version{}, valued: true, sent: prepared}, 0, &fx)
	}
	expect("promised by a majority", coord.CallApply, 3)

	key = replicasOf(2, "n4", "n5", "n6")
	fx.reset()
	c.restart(0, &fx)
	expect("after a change of the ring", coord.CallPrepare, 2)
	if c.ballot.Ballot() == prepared {
		t.Error("the ballot that the old replicas have promised is used again")
	}
}

// A replica refuses a proposal after a majority has accepted it, and before the decision is
// recorded. It must get a hint.
func TestLateRefusalLeavesAHint(t *testing.T) {
	wall := func() time.Time { return time.Unix(1000, 0) }
	key := replicasOf(1, "n1", "n2", "n3")
	c := conditional{subject: &key, issuer: newTestIssuer(wall), chooser: keepIt{}, deadline: instant(time.Minute), trip: time.Millisecond, hold: true}
	var fx effects
	c.begin(0, &fx)
	sent := c.ballot.Ballot()
	uncommitted := coord.Version{Head: coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c2", Incarnation: 1}}, Value: []byte("value")}
	c.reply(phasePrepare, 0, answer{held: &uncommitted, valued: true, sent: sent}, 0, &fx)
	c.reply(phasePrepare, 1, answer{held: &coord.Version{}, valued: true, sent: sent}, 0, &fx)
	for i := range 2 {
		c.reply(phasePropose, i, answer{held: &c.version, sent: sent}, 0, &fx)
	}
	if c.stage != conditionalDecided {
		t.Fatalf("stage %d after a majority has accepted", c.stage)
	}
	c.reply(phasePropose, 2, answer{err: coord.ErrDiskFull, sent: sent}, 0, &fx)
	c.proceed(0, &fx)
	fx.reset()
	if c.hint(&fx); fx.missed != set(0).with(2) {
		t.Errorf("hints for replicas %b", fx.missed)
	}
}

// Operations that meet again and again pause for longer and longer, as far as the replicas'
// answers take long.
func TestPausesGrowWithTheRoundTrip(t *testing.T) {
	key := replicasOf(1, "n1", "n2", "n3")
	longest := func(trip time.Duration) (longest instant) {
		for i := range 1000 {
			c := conditional{subject: &key, trip: trip, lost: maxBackoff}
			c.ballot.Timestamp = int64(i) * int64(time.Millisecond)
			c.pause(0, new(effects))
			longest = max(longest, c.resumeAt)
		}
		return longest
	}
	if short, long := longest(time.Millisecond), longest(50*time.Millisecond); long < 25*short {
		t.Errorf("pauses of up to %v for 1 ms, and %v for 50 ms", time.Duration(short), time.Duration(long))
	}
}

// Replicas that have promised a ballot refuse all others for a while, even the next one of the
// same operation. A round that ends without a proposal must therefore release them.
func TestRoundWithoutProposalReleasesReplicas(t *testing.T) {
	older := coord.Version{Head: coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "a", Incarnation: 1}}}
	for name, end := range map[string]func(c *conditional, sent coord.Ballot, fx *effects){
		"too few promises": func(c *conditional, sent coord.Ballot, fx *effects) {
			c.reply(phasePrepare, 1, answer{err: coord.ErrDiskFull, sent: sent}, 0, fx)
			c.reply(phasePrepare, 2, answer{err: coord.ErrDiskFull, sent: sent}, 0, fx)
		},
		"same timestamp": func(c *conditional, sent coord.Ballot, fx *effects) {
			same := older
			same.Timestamp = sent.Timestamp
			c.reply(phasePrepare, 1, answer{held: &same, sent: sent}, 0, fx)
		},
		"value replaced meanwhile": func(c *conditional, sent coord.Ballot, fx *effects) {
			newer := older
			newer.Timestamp = sent.Timestamp + 1
			c.reply(phasePrepare, 1, answer{held: &older, sent: sent}, 0, fx)
			c.reply(phaseFound, 1, answer{held: &newer}, 0, fx)
		},
	} {
		wall := func() time.Time { return time.Unix(1000, 0) }
		key := replicasOf(1, "n1", "n2", "n3")
		c := conditional{subject: &key, issuer: newTestIssuer(wall), chooser: keepIt{}, deadline: instant(time.Minute), trip: time.Millisecond}
		var fx effects
		c.begin(0, &fx)
		sent := c.ballot.Ballot()
		c.reply(phasePrepare, 0, answer{held: &coord.Version{}, sent: sent}, 0, &fx)
		end(&c, sent, &fx)
		released := slices.Contains(fx.sends[:fx.n], send{kind: coord.CallRelease, phase: phaseRelease, target: 0})
		if !released || c.outgoing(phaseRelease).Ballot() != sent {
			t.Errorf("%s: the ballot is not released", name)
		}
		fx.reset()
		if c.release(&fx); fx.n != 0 {
			t.Errorf("%s: the ballot is released twice", name)
		}
	}
}
