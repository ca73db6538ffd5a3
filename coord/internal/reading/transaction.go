package reading

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/fringe"
)

// A reading with Request.ForTransaction is not final after Finish. It may walk on, and then needs EndAt. Its result
// counts once a later Check has passed. The transaction decides how to wait for a lock, and when to claim.

// NotBefore makes the further tries judge expiries at a time, or later.
func (r *Reader) NotBefore(at time.Time) { r.notBefore = max(r.notBefore, at.UnixNano()) }

// At returns when the reading judges expiries, in Unix nanoseconds.
func (g *Reading) At() int64 { return g.try.At }

// Void reports whether no Check can pass.
func (g *Reading) Void() bool { return g.try.Stage().Void() }

// EndAt limits the range to the rows up to a name, unless that is empty. It returns the locks of other transactions
// than own, which may be nil. A change does not fail the call, but the next Check.
func (g *Reading) EndAt(ctx context.Context, last string, own *coord.Lock) ([]coord.KeyLock, error) {
	g.report.NarrowTo = last
	g.report.Ranges = g.report.Covered()
	g.try.EndAt(last, g.witnesses, coord.LockID(own))
	if err := g.repairDifferences(ctx); err != nil {
		return nil, err
	}
	if err := g.advance(ctx); err != nil && !errors.Is(err, ErrTryAgain) {
		return nil, err
	}
	return g.identifyLocks(ctx)
}

// Check reports whether the rows have stayed the same until the call, and otherwise returns the locks that may still
// change them. It renews a claim, unless that is zero. After ErrTryAgain, no later check can pass.
func (g *Reading) Check(ctx context.Context, own *coord.Lock, claim coord.Claim) (bool, []coord.KeyLock, error) {
	r := g.reader
	g.try.Check(coord.LockID(own))
	if claim.Valid() {
		r.keyspace = g.Tenant.Keyspace
		r.claimed = cluster.Union(r.claimed, g.nodes)
	} else if g.try.Stage() != fringe.Checking {
		return false, nil, ErrTryAgain
	}
	wasChecking := g.try.Stage() == fringe.Checking
	if err := g.fetchUnder(ctx, claim); err != nil {
		return false, nil, err
	}
	if !wasChecking {
		return false, nil, ErrTryAgain // The round has only placed the claim.
	}
	if g.try.Stage() == fringe.Final {
		return true, nil, nil
	}

	if err := g.advance(ctx); err != nil {
		return false, nil, err
	}
	locks, err := g.identifyLocks(ctx)
	if err == nil && len(locks) == 0 && len(g.try.Locked()) > 0 {
		err = ErrTryAgain // If a lock has never been committed, no log will show its end.
	}
	return false, locks, err
}

// identifyLocks returns the met locks that are still there. Logs have only hashes, so it reads one key of each.
func (g *Reading) identifyLocks(ctx context.Context) (locks []coord.KeyLock, _ error) {
	met := g.try.Locked()
	if len(met) == 0 {
		return nil, nil
	}
	byID := map[uint64]*coord.Lock{}
	var keys []string
	for _, l := range met {
		if _, known := byID[l.Lock]; !known && len(keys) < readsAtOnce {
			byID[l.Lock] = nil
			keys = append(keys, l.Key)
		}
	}
	found, err := g.read(ctx, keys)
	if err != nil {
		return nil, err
	}

	for i := range found {
		byID[coord.LockID(found[i].Version.Lock)] = found[i].Version.Lock
	}
	for _, l := range met {
		if lock := byID[l.Lock]; lock != nil {
			locks = append(locks, coord.KeyLock{Key: l.Key, Lock: lock})
		}
	}
	return locks, nil
}

// EndClaims ends the claims that the checks of a transaction have made.
func (r *Reader) EndClaims(ctx context.Context, since coord.Since) {
	req := coord.EndClaimsRequest{Keyspace: r.keyspace, Transaction: since}
	cluster.AskEach(r.claimed, func(node *cluster.Peer) (coord.Done, error) {
		r.tell(ctx, node, req)
		return coord.Done{}, nil
	})
}
