package reading

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	// freeTries is how many tries a call makes without a claim.
	freeTries = 4
	// A claim lasts claimRounds times as long as the last round, and at least minClaim. Each round renews it, for up to
	// maxClaim. The end of the call ends it, so only a dead coordinator makes the writers wait that long.
	claimRounds        = 4
	minClaim, maxClaim = 250 * time.Millisecond, time.Second

	// The pause between two rounds lies within these bounds.
	minPause, maxPause = 100 * time.Microsecond, 50 * time.Millisecond
)

// claim is how a call holds back the writers of its ranges.
type claim struct {
	coord.Claim
	began    time.Time
	keyspace string
	nodes    []*cluster.Peer

	touched  int  // touched counts the void tries since the last claim.
	rested   bool // rested is set once the writers have had their turn.
	restless bool // restless is set from the end of the free tries until a reading is final.
}

// claimFor returns the claim of a round that asks some nodes, which may be zero.
func (r *Reader) claimFor(ctx context.Context, keyspace string, nodes []*cluster.Peer) coord.Claim {
	c := &r.claim
	if c.Valid() && time.Since(c.began) > maxClaim {
		r.release(ctx)
	}
	if c.Valid() {
		c.keyspace = keyspace
		c.nodes = cluster.Union(c.nodes, nodes)
	}
	return c.Claim
}

// pauseOrClaim follows a try that a change has voided.
func (g *Reading) pauseOrClaim(ctx context.Context) {
	r := g.reader
	c := &r.claim
	c.touched++
	if g.ForTransaction {
		if c.touched > 1 { // It makes its own claims, and may hold locks. But it must not spin during a slow commit.
			backoff.Sleep(ctx, g.pause(min(c.touched-2, 1)))
		}
		return
	}

	c.restless = c.restless || c.touched >= freeTries
	switch {
	case c.touched < freeTries || c.Valid():
		// The writes that are under way need about that long to reach all replicas.
		backoff.Sleep(ctx, g.pause(min(c.touched-1, 2)))
		return
	case g.rest > 0 && !c.rested:
		// All readings of the range wake up together, and one claim then serves them all.
		c.rested = true
		rest := g.rest
		if deadline, ok := ctx.Deadline(); ok {
			rest = min(rest, time.Until(deadline)/4)
		}
		backoff.Sleep(ctx, rest)
	}

	c.Claim = coord.Claim{Transaction: coord.NewSince(r.Cluster.Clock.Wall()), For: max(claimRounds*g.took, minClaim)}
	c.began = time.Now()
	r.Claims.Add(1)
}

// pause returns the time between two rounds, after some earlier pauses.
func (g *Reading) pause(earlier int) time.Duration {
	return min(max(g.panel.Trip()/2, minPause)<<min(earlier, 8), maxPause)
}

// release ends any claim in the background. The free tries then begin anew.
func (r *Reader) release(ctx context.Context) {
	c := &r.claim
	if !c.Valid() {
		return
	}
	req := coord.EndClaimsRequest{Keyspace: c.keyspace, Transaction: c.Transaction}
	for _, node := range c.nodes {
		go r.tell(context.WithoutCancel(ctx), node, req)
	}
	*c = claim{restless: c.restless}
}

// tell frees something on a node. It ignores failures, because a claim and a snapshot also expire.
func (s *Service) tell(ctx context.Context, node *cluster.Peer, req coord.Request[coord.Done]) {
	defer panics.Handle(s.Cluster.ReportPanic)
	if node.Unavailable() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, protocol.RequestStragglerWait)
	defer cancel()
	_, _ = cluster.AskAtAnyEpoch(ctx, node, req)
}
