package protocol

import (
	"errors"
	"slices"
	"strings"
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
	p := proposer{
		ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: createIt{},
		deadline: Instant(time.Minute),
	}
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
	p.begin(0, &fx)
	expect("beginning", coord.CallPrepare, 2)
	prepared := p.ballot.Ballot()
	fx.Reset()
	for i := range 2 {
		p.reply(PhasePrepare, i, Response{Held: &coord.Version{}, Valued: true, Sent: prepared}, 0, &fx)
	}
	expect("promised by a majority", coord.CallApply, 3)

	key = replicasOf(2, "n4", "n5", "n6")
	fx.Reset()
	p.restart(0, &fx)
	expect("after a change of the ring", coord.CallPrepare, 2)
	if p.ballot.Ballot() == prepared {
		t.Error("the ballot that the old replicas have promised is used again")
	}
}

// preparing returns a proposer that has asked a majority of the replicas for promises.
func preparing(key *ReplicaPlan) *proposer {
	p := &proposer{
		ReplicaPlan: key, hlc: newTestHLC(func() time.Time { return time.Unix(1000, 0) }), chooser: createIt{},
		deadline: Instant(time.Minute),
	}
	p.begin(0, new(Effects))
	return p
}

// vote passes replica i's promise of a ballot to p, or its rejection, and returns the calls that follow.
func vote(p *proposer, i int, ballot coord.Ballot, rejection error) []Send {
	resp := Response{Held: &coord.Version{}, Valued: true, Sent: ballot, Err: rejection}
	var fx Effects
	p.reply(PhasePrepare, i, resp, 0, &fx)
	return fx.Sends()
}

func releaseOf(target uint8) []Send {
	return []Send{{kind: coord.CallRelease, Phase: phaseRelease, Target: target}}
}

func TestSplitVoteDoesNotWaitForAStalledReplica(t *testing.T) {
	askThird := []Send{{kind: coord.CallPrepare, intent: coord.IntentWrite, Phase: PhasePrepare, Target: 2}}
	for name, test := range map[string]struct {
		stalled   bool
		rejection coord.PreemptedError
		want      []Send
	}{
		"a split vote":       {true, coord.PreemptedError{Busy: true}, releaseOf(0)},
		"a healthy replica":  {false, coord.PreemptedError{Busy: true}, askThird},
		"an overdue promise": {true, coord.PreemptedError{Busy: true, Overdue: true}, askThird},
		"a higher timestamp": {true, coord.PreemptedError{}, askThird},
	} {
		key := replicasOf(1, "n1", "n2", "n3")
		key.Targets[2].Stalled = test.stalled
		p := preparing(&key)
		vote(p, 0, p.ballot.Ballot(), nil)
		if got := vote(p, 1, p.ballot.Ballot(), &test.rejection); !slices.Equal(got, test.want) {
			t.Errorf("%s: got the calls %v, want %v", name, got, test.want)
		}
	}
}

func TestLatePromiseOfALostRoundIsReleased(t *testing.T) {
	key := replicasOf(1, "n1", "n2", "n3")
	p := preparing(&key)
	lost := p.ballot.Ballot()
	vote(p, 1, lost, &coord.PreemptedError{Busy: true})
	vote(p, 2, lost, &coord.PreemptedError{Busy: true})
	p.wake(p.wakeAt(), new(Effects))
	if p.ballot.Ballot() == lost {
		t.Fatal("no further round has begun")
	}

	got := vote(p, 0, lost, nil)
	if released := p.outgoing(phaseRelease).Ballot(); !slices.Equal(got, releaseOf(0)) || released != lost {
		t.Errorf("got the calls %v for the ballot %v, want a release of %v", got, released, lost)
	}
}

// A release would withdraw the warning to reads that the proposal may be under way.
func TestLatePromiseAfterAProposalIsKept(t *testing.T) {
	key := replicasOf(1, "n1", "n2", "n3")
	p := preparing(&key)
	ballot := p.ballot.Ballot()
	p.wake(p.wakeAt(), new(Effects)) // The hedge asks the third replica.
	vote(p, 0, ballot, nil)
	vote(p, 1, ballot, nil)
	var fx Effects
	for i := range 2 {
		p.reply(PhasePropose, i, Response{Err: &coord.PreemptedError{}, Sent: ballot}, 0, &fx)
	}

	if got := append(fx.Sends(), vote(p, 2, ballot, nil)...); p.stage != proposerPaused || len(got) > 0 {
		t.Errorf("got the calls %v in stage %d, want none and a pause", got, p.stage)
	}
}

func TestProposalsAgainstTheRulesAreNotSent(t *testing.T) {
	for want, spoil := range map[string]func(*round){
		"no quorum":    func(r *round) { r.prepares.tally.yes = FirstN(1) },
		"has promised": func(r *round) { r.ringChanged = true },
		"already":      func(r *round) { r.proposal.Timestamp = 1 },
		"not above":    func(r *round) { r.found.Timestamp = time.Unix(2000, 0).UnixNano() },
	} {
		key := replicasOf(1, "n1", "n2", "n3")
		p := preparing(&key)
		p.round.prepares.tally.yes = FirstN(2)
		spoil(&p.round)

		var fx Effects
		p.propose(coord.Version{}, 0, &fx)
		if !errors.Is(p.err, coord.ErrInvariant) || !strings.Contains(p.err.Error(), want) || fx.n > 0 {
			t.Errorf("%d calls and %v, want none and %q", fx.n, p.err, want)
		}
	}
}

// The ring shrinks while a decision waits for its idempotency record.
func TestHintsDoNotUseFormerTargets(t *testing.T) {
	wall := func() time.Time { return time.Unix(1000, 0) }
	key := replicasOf(1, "n1", "n2", "n3", "n4")
	p := proposer{ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: keepIt{}, stage: proposerDecided, applied: -1}
	p.round.proposal.Timestamp = 1
	p.round.proposals.fail(3, coord.ErrReplicaUnavailable)
	var fx Effects
	key = replicasOf(2, "n1", "n2", "n3")
	p.restart(0, &fx)
	p.proceed(0, &fx)
	p.hint(&fx)
	for _, hint := range fx.Hints(&key) {
		t.Errorf("a hint for %s, which has missed nothing", hint.Node)
	}
}

// A replica rejects a proposal after a majority has accepted it, and before the decision is
// recorded. It must get a hint.
func TestLateRejectionLeavesAHint(t *testing.T) {
	wall := func() time.Time { return time.Unix(1000, 0) }
	key := replicasOf(1, "n1", "n2", "n3")
	p := proposer{
		ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: keepIt{},
		deadline: Instant(time.Minute), decision: decision{mustRecord: true},
	}
	var fx Effects
	p.begin(0, &fx)
	sent := p.ballot.Ballot()
	uncommitted := coord.Version{
		Head:  coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c2", Incarnation: 1}},
		Value: []byte("value"),
	}
	p.reply(PhasePrepare, 0, Response{Held: &uncommitted, Valued: true, Sent: sent}, 0, &fx)
	p.reply(PhasePrepare, 1, Response{Held: &coord.Version{}, Valued: true, Sent: sent}, 0, &fx)
	for i := range 2 {
		p.reply(PhasePropose, i, Response{Held: &p.round.proposal, Sent: sent}, 0, &fx)
	}
	if p.stage != proposerDecided {
		t.Fatalf("stage %d after a majority has accepted", p.stage)
	}
	p.reply(PhasePropose, 2, Response{Err: coord.ErrDiskFull, Sent: sent}, 0, &fx)
	p.proceed(0, &fx)
	fx.Reset()
	p.hint(&fx)
	if fx.missed != Set(0).With(2) {
		t.Errorf("hints for replicas %b", fx.missed)
	}
}

// Operations that meet again and again pause for longer and longer, as far as the replicas'
// responses take long.
func TestPausesGrowWithTheRoundTrip(t *testing.T) {
	key := replicasOf(1, "n1", "n2", "n3")
	longest := func(trip time.Duration) (longest Instant) {
		for i := range 1000 {
			p := proposer{ReplicaPlan: &key, roundTrip: trip, lostRounds: maxBackoff}
			p.ballot.Timestamp = int64(i) * int64(time.Millisecond)
			p.backOff(0, new(Effects))
			longest = max(longest, p.resumeAt)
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
	for name, end := range map[string]func(p *proposer, sent coord.Ballot, fx *Effects){
		"too few promises": func(p *proposer, sent coord.Ballot, fx *Effects) {
			p.reply(PhasePrepare, 1, Response{Err: coord.ErrDiskFull, Sent: sent}, 0, fx)
			p.reply(PhasePrepare, 2, Response{Err: coord.ErrDiskFull, Sent: sent}, 0, fx)
		},
		"same timestamp": func(p *proposer, sent coord.Ballot, fx *Effects) {
			same := older
			same.Timestamp = sent.Timestamp
			p.reply(PhasePrepare, 1, Response{Held: &same, Sent: sent}, 0, fx)
		},
		"value replaced meanwhile": func(p *proposer, sent coord.Ballot, fx *Effects) {
			newer := older
			newer.Timestamp = sent.Timestamp + 1
			p.reply(PhasePrepare, 1, Response{Held: &older, Sent: sent}, 0, fx)
			p.reply(phaseFound, 1, Response{Held: &newer}, 0, fx)
		},
	} {
		wall := func() time.Time { return time.Unix(1000, 0) }
		key := replicasOf(1, "n1", "n2", "n3")
		p := proposer{
			ReplicaPlan: &key, hlc: newTestHLC(wall), chooser: keepIt{},
			deadline: Instant(time.Minute),
		}
		var fx Effects
		p.begin(0, &fx)
		sent := p.ballot.Ballot()
		p.reply(PhasePrepare, 0, Response{Held: &coord.Version{}, Sent: sent}, 0, &fx)
		end(&p, sent, &fx)
		released := slices.Contains(fx.sends[:fx.n], Send{kind: coord.CallRelease, Phase: phaseRelease, Target: 0})
		if !released || p.outgoing(phaseRelease).Ballot() != sent {
			t.Errorf("%s: the ballot is not released", name)
		}
		fx.Reset()
		p.release(&fx)
		if fx.n != 0 {
			t.Errorf("%s: the ballot is released twice", name)
		}
	}
}
