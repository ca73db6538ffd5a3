package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ops/test/support/fakenode"
)

// idleReplica is a replica that is never called. Only its availability
// matters.
type idleReplica struct {
	fakenode.Empty
	down error
}

func (idleReplica) Do(*coord.Call)             {}
func (r idleReplica) Unavailable() error       { return r.down }
func (idleReplica) Heartbeat() coord.Heartbeat { return coord.Heartbeat{} }
func (idleReplica) Close() error               { return nil }

// A short pause matters to the next request, but not to an operator.
func TestFrozenPeerIsReported(t *testing.T) {
	p := &Peer{Replica: idleReplica{}}
	began := protocol.Instant(time.Hour)
	p.Sending(began)
	if now := began.Add(frozenAfter / 2); !p.Silent(now) || p.frozen(now) != nil {
		t.Errorf("after a short pause: silent %t, %v", p.Silent(now), p.frozen(now))
	}
	if err := p.frozen(began.Add(2 * frozenAfter)); !errors.Is(err, coord.ErrReplicaUnavailable) {
		t.Errorf("after a long one: %v", err)
	}
	p.Responded(began.Add(2*frozenAfter), 2*frozenAfter, true, nil)
	if err := p.frozen(began.Add(4 * frozenAfter)); err != nil {
		t.Errorf("it has responded: %v", err)
	}
}

func TestRankPrefersThoseThatRespond(t *testing.T) {
	newPeer := func(id string, down error) *Peer {
		return &Peer{Node: coord.StorageNode{ID: id}, Replica: idleReplica{down: down}}
	}
	dead := newPeer("dead", coord.ErrReplicaUnavailable)
	silent := newPeer("silent", nil)
	stalled := newPeer("stalled", nil)
	hiccup := newPeer("hiccup", nil)
	slow := newPeer("slow", nil)
	first := newPeer("first", nil)
	second := newPeer("second", nil)
	now := protocol.Instant(time.Hour)
	silent.Sending(now - protocol.Instant(2*protocol.SilentAfter))
	stalled.Commits.Begin(now.Add(-time.Second), &coord.Call{Kind: coord.CallApply})
	hiccup.Commits.Begin(now.Add(-2*hedgeMax), &coord.Call{Kind: coord.CallApply})
	for range 50 {
		for p, took := range map[*Peer]time.Duration{
			slow: 20 * time.Millisecond, first: time.Millisecond, second: 2 * time.Millisecond,
		} {
			p.Sending(now)
			p.Responded(now, took, true, nil)
		}
	}
	peers := []*Peer{dead, stalled, hiccup, silent, slow, second, first}
	var down [protocol.MaxTargets]error
	Rank(peers, now, coord.Quorum, down[:])
	// Equal peers keep the ring's order, in which second was before first.
	for i, want := range []*Peer{second, first, slow, silent, hiccup, stalled, dead} {
		if peers[i] != want {
			t.Errorf("place %d is %s, want %s", i, peers[i].Node.ID, want.Node.ID)
		}
	}
	if down[6] != coord.ErrReplicaUnavailable || down[5] != nil {
		t.Errorf("down are %v", down[:7])
	}
	first.Behind.Store(true)
	peers = []*Peer{first, second}
	Rank(peers, now, coord.One, down[:])
	if peers[0] != second {
		t.Error("a node that has pending hints is asked first at level one")
	}
	if h := HedgeAfter(peers, 2); h < hedgeMin || h > 10*time.Millisecond {
		t.Errorf("hedge after %v", h)
	}
}

func TestOnlyAPromptSyncEndsAStall(t *testing.T) {
	for name, test := range map[string]struct {
		next    *coord.Call
		level   coord.Level
		stalled bool
	}{
		"a write":              {&coord.Call{Kind: coord.CallApply}, coord.Quorum, false},
		"a repeated write":     {&coord.Call{Kind: coord.CallApply, Age: 1}, coord.Quorum, true},
		"a failed write":       {&coord.Call{Kind: coord.CallApply, Err: errors.New("no")}, coord.Quorum, true},
		"a promise":            {&coord.Call{Kind: coord.CallPrepare}, coord.Quorum, true},
		"a read":               {&coord.Call{Kind: coord.CallRead}, coord.Quorum, true},
		"a read, at level one": {&coord.Call{Kind: coord.CallRead}, coord.One, false},
	} {
		p := &Peer{Replica: idleReplica{}}
		slow := &coord.Call{Kind: coord.CallApply}
		p.Commits.Begin(0, slow)
		p.Commits.End(0, time.Hour, slow)
		p.Commits.Begin(0, test.next)
		p.Commits.End(0, time.Millisecond, test.next)

		if stalled := p.Standing(0, test.level, Means{}, nil) == coord.Stalled; stalled != test.stalled {
			t.Errorf("%s: stalled is %t, want %t", name, stalled, test.stalled)
		}
	}
}

func TestP95Estimate(t *testing.T) {
	p := &Peer{Replica: idleReplica{}}
	for i := range 20_000 {
		took := time.Millisecond
		if i%50 == 0 { // one in fifty is slow: beyond the 95th percentile
			took = time.Second
		}
		p.Sending(0)
		p.Responded(0, took, true, nil)
	}
	if got := time.Duration(p.P95.Load()); got < 800*time.Microsecond || got > 3*time.Millisecond {
		t.Errorf("p95 estimate is %v, want about 1ms", got)
	}
}

// The first response of a new connection is slow. A few more show how fast the node is.
func TestFirstResponseIsSoonForgotten(t *testing.T) {
	fresh := &Peer{Replica: idleReplica{}}
	usual := &Peer{Replica: idleReplica{}}
	now := protocol.Instant(time.Hour)
	for i := range 6 {
		for _, p := range []*Peer{fresh, usual} {
			took := 300 * time.Microsecond
			if p == fresh && i == 0 {
				took = 4 * time.Millisecond
			}
			p.Sending(now)
			p.Responded(now, took, true, nil)
		}
	}
	if s := fresh.Standing(now, coord.Quorum, BestMeans([]*Peer{fresh, usual}), nil); s != coord.Preferred {
		t.Errorf("after five fast responses it is %v", s)
	}
}

type ownReplica struct{ idleReplica }

func (ownReplica) InProcess() bool { return true }

func TestRankPrefersTheOwnNodeWhileItIsHealthy(t *testing.T) {
	own := &Peer{Replica: ownReplica{}}
	other := &Peer{Replica: idleReplica{}}
	now := protocol.Instant(time.Hour)
	other.Mean.Store(int64(5 * time.Millisecond))
	first := func(mean time.Duration) bool {
		own.Mean.Store(int64(mean))
		peers := []*Peer{other, own}
		Rank(peers, now, coord.Quorum, make([]error, 2))
		if got := other.Standing(now, coord.Quorum, BestMeans(peers), nil); got != coord.Preferred {
			t.Errorf("beside an own node that takes %v, the other node is %v", mean, got)
		}
		return peers[0] == own
	}
	if !first(time.Microsecond) || !first(6*time.Millisecond) || first(time.Second) {
		t.Error("want the own node first, unless it is slow")
	}
	own.Sending(now.Add(-time.Second))
	if first(time.Microsecond) {
		t.Error("a silent own node comes first")
	}
}

func TestRankContinuesTheRingFromTheOwnNode(t *testing.T) {
	for own := range 3 {
		ring := []*Peer{{Replica: idleReplica{}}, {Replica: idleReplica{}}, {Replica: idleReplica{}}}
		ring[own].Replica = ownReplica{}
		peers := slices.Clone(ring)
		Rank(peers, protocol.Instant(time.Hour), coord.Quorum, make([]error, len(peers)))
		if !slices.Equal(peers, slices.Concat(ring[own:], ring[:own])) {
			t.Errorf("beside node %d, the second choice is node %d", own, slices.Index(ring, peers[1]))
		}
	}
}
