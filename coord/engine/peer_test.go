package engine

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// idleReplica is a replica that is never called. Only its availability
// matters.
type idleReplica struct{ down error }

func (idleReplica) Do(*coord.Call)       {}
func (r idleReplica) Unavailable() error { return r.down }
func (idleReplica) Describe(context.Context) (coord.NodeDescription, error) {
	return coord.NodeDescription{}, nil
}
func (idleReplica) Sizes(context.Context, []string) ([]int64, error) { return nil, nil }
func (idleReplica) Scan(context.Context, coord.ScanRequest) (coord.ScanPage, error) {
	return coord.ScanPage{}, nil
}
func (idleReplica) Changes(context.Context, coord.ChangesRequest) (coord.ChangesPage, error) {
	return coord.ChangesPage{}, nil
}
func (idleReplica) Heartbeat() coord.Heartbeat                  { return coord.Heartbeat{} }
func (idleReplica) Adopt(context.Context, uint64, []byte) error { return nil }
func (idleReplica) Checksums(context.Context, coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	return nil, nil
}
func (idleReplica) Advance(context.Context, uint64, uint64) (uint64, error) { return 1, nil }
func (idleReplica) Clear(context.Context, uint64, string) (bool, error)     { return false, nil }
func (idleReplica) LowWaterMarks(context.Context, uint64, uint64, []coord.LowWaterMark) ([]coord.LowWaterMark, error) {
	return nil, nil
}
func (idleReplica) Close() error { return nil }

// A short pause matters to the next request, but not to an operator.
func TestFrozenPeerIsReported(t *testing.T) {
	p := &peer{replica: idleReplica{}}
	began := instant(time.Hour)
	p.sending(began)
	if now := began.add(frozenAfter / 2); !p.silent(now) || p.frozen(now) != nil {
		t.Errorf("after a short pause: silent %t, %v", p.silent(now), p.frozen(now))
	}
	if err := p.frozen(began.add(2 * frozenAfter)); !errors.Is(err, coord.ErrReplicaUnavailable) {
		t.Errorf("after a long one: %v", err)
	}
	p.answered(began.add(2*frozenAfter), 2*frozenAfter, true, nil)
	if err := p.frozen(began.add(4 * frozenAfter)); err != nil {
		t.Errorf("it has answered: %v", err)
	}
}

func TestRankPrefersThoseThatAnswer(t *testing.T) {
	newPeer := func(id string, down error) *peer {
		return &peer{node: coord.StorageNode{ID: id}, replica: idleReplica{down}}
	}
	dead := newPeer("dead", coord.ErrReplicaUnavailable)
	silent, slow, first, second := newPeer("silent", nil), newPeer("slow", nil), newPeer("first", nil), newPeer("second", nil)
	now := instant(time.Hour)
	silent.sending(now - instant(2*silentAfter))
	for range 50 {
		for p, took := range map[*peer]time.Duration{slow: 20 * time.Millisecond, first: time.Millisecond, second: 2 * time.Millisecond} {
			p.sending(now)
			p.answered(now, took, true, nil)
		}
	}
	peers := []*peer{dead, silent, slow, second, first}
	var down [maxTargets]error
	rank(peers, now, coord.Quorum, down[:])
	// Equal peers keep the ring's order, in which second was before first.
	for i, want := range []*peer{second, first, slow, silent, dead} {
		if peers[i] != want {
			t.Errorf("place %d is %s, want %s", i, peers[i].node.ID, want.node.ID)
		}
	}
	if down[4] != coord.ErrReplicaUnavailable || down[3] != nil {
		t.Errorf("down are %v", down[:5])
	}
	first.indebted.Store(true)
	peers = []*peer{first, second}
	if rank(peers, now, coord.One, down[:]); peers[0] != second {
		t.Error("a node that is owed hints is asked first at level one")
	}
	if h := hedgeAfter(peers, 2); h < hedgeMin || h > 10*time.Millisecond {
		t.Errorf("hedge after %v", h)
	}
}

func TestP95Estimate(t *testing.T) {
	p := &peer{replica: idleReplica{}}
	for i := range 20_000 {
		took := time.Millisecond
		if i%50 == 0 { // one in fifty is slow: beyond the 95th percentile
			took = time.Second
		}
		p.sending(0)
		p.answered(0, took, true, nil)
	}
	if got := time.Duration(p.p95.Load()); got < 800*time.Microsecond || got > 3*time.Millisecond {
		t.Errorf("p95 estimate is %v, want about 1ms", got)
	}
}

func TestHedgeBudget(t *testing.T) {
	var b hedgeBudget
	hedged := 0
	for range 10_000 {
		b.earn()
		if b.take() {
			hedged++
		}
	}
	if hedged != 10_000/hedgeCost {
		t.Errorf("%d of 10,000 operations were hedged, want one in %d", hedged, hedgeCost)
	}
}

// The first answer of a new connection is slow. A few more show how fast the node is.
func TestFirstAnswerIsSoonForgotten(t *testing.T) {
	fresh, usual := &peer{replica: idleReplica{}}, &peer{replica: idleReplica{}}
	now := instant(time.Hour)
	for i := range 6 {
		for _, p := range []*peer{fresh, usual} {
			took := 300 * time.Microsecond
			if p == fresh && i == 0 {
				took = 4 * time.Millisecond
			}
			p.sending(now)
			p.answered(now, took, true, nil)
		}
	}
	if s := fresh.standing(now, coord.Quorum, bestMeans([]*peer{fresh, usual}), nil); s != coord.Preferred {
		t.Errorf("after five fast answers it is %v", s)
	}
}
