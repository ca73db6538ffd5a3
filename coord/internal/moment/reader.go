package moment

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	// freeRounds is how many rounds a call tries without a claim.
	freeRounds = 4
	// A claim lasts claimRounds times as long as the last round, and at least minClaim. Each check renews it, and the
	// end of the call ends it. So only a dead coordinator makes the writers wait that long.
	claimRounds = 4
	minClaim    = 250 * time.Millisecond
)

// ErrScanAgain means that a Reading is void. The caller must begin another one, with the same Reader.
var ErrScanAgain = errors.New("the scan must begin again")

// Reader has what outlasts the attempts of one call. The caller sets the exported fields, and must call End.
type Reader struct {
	Cluster *cluster.Cluster
	// Spend pays for the names that a check has visited.
	Spend  func(names int)
	Claims *atomic.Uint64 // Claims counts the calls that have made a claim.

	rounds  int
	earlier int // earlier counts the rounds before the last long scan.
	asksAll bool
	avoided []*cluster.Peer // avoided are the nodes that have failed an attempt.

	rested   bool // rested is set once the call has let the writers have their turn.
	claim    coord.Claim
	keyspace string
	claimed  []*cluster.Peer
}

// Rounds returns how many rounds the call has begun.
func (r *Reader) Rounds() int { return r.rounds }

// Begin starts the first round of an attempt, and follows all pages of a scan from then on. If checks is not set, the
// Reading only keeps count of the page's keys.
func (r *Reader) Begin(ctx context.Context, scan *cluster.MemberScan, tenant *coord.Tenant, checks bool) *Reading {
	r.rounds++
	g := &Reading{
		reader: r, scan: scan, tenant: tenant, began: time.Now(), at: r.Cluster.Clock.Wall(), quiet: true,
		checks: checks, matches: newMatches(ctx, r.Cluster.Clock.Wall()),
	}
	g.checked = g.began
	if g.checks {
		scan.AsksAll = r.asksAll
		scan.LookBack = g.lookBack
		scan.Observe = g.observe
	}
	return g
}

// prepareClaim follows a round that was not clean, and has taken some time. It applies rule 9.
func (r *Reader) prepareClaim(ctx context.Context, took, rest time.Duration) {
	switch {
	case r.rounds-r.earlier < freeRounds:
		return
	case r.claim.Valid():
	case rest > 0 && !r.rested:
		// The next round catches up without a claim, so that the writers need not wait for that.
		r.rested = true
		if deadline, ok := ctx.Deadline(); ok {
			rest = min(rest, time.Until(deadline)/4)
		}
		backoff.Sleep(ctx, rest)
		return
	default:
		r.claim.Transaction = coord.NewSince(r.Cluster.Clock.Wall())
		r.Claims.Add(1)
	}
	r.claim.For = max(claimRounds*took, minClaim)
}

// startOver follows a first round that has turned out to be long. Writers cannot wait for a whole scan, nor for the
// reads of all that they change meanwhile, so any claim ends, and the free rounds begin anew.
func (r *Reader) startOver(ctx context.Context) {
	r.release(ctx)
	r.earlier = r.rounds - 1
	r.rested = false
}

// release ends any claim in the background.
func (r *Reader) release(ctx context.Context) {
	if len(r.claimed) > 0 {
		req := coord.EndClaimsRequest{Keyspace: r.keyspace, Transaction: r.claim.Transaction}
		go r.endClaim(context.WithoutCancel(ctx), r.claimed, req)
	}
	r.claim = coord.Claim{}
	r.claimed = nil
}

var errRestless = fmt.Errorf("%w: writers have changed the keys until the deadline; "+
	"read a narrower range, or keep a running total", coord.ErrContention)

// End ends any claim in the background, and returns the error of the call, given that of its last attempt.
func (r *Reader) End(ctx context.Context, err error) error {
	r.release(ctx)
	if err != nil && r.rounds > freeRounds && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return errRestless
	}
	return err
}

// endClaim ignores failures, because a claim also expires.
func (r *Reader) endClaim(ctx context.Context, nodes []*cluster.Peer, req coord.EndClaimsRequest) {
	defer panics.Handle(r.Cluster.ReportPanic)
	ctx, cancel := context.WithTimeout(ctx, protocol.RequestStragglerWait)
	defer cancel()
	cluster.AskEach(nodes, func(p *cluster.Peer) (coord.Done, error) { return cluster.AskAtAnyEpoch(ctx, p, req) })
}
