package reading

import (
	"context"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/fringe"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

const (
	// readsAtOnce is how many quorum reads a reading pays for, and starts, at a time.
	readsAtOnce = 256
	// lockPolls is how often a reading asks for unlocks before it reads the keys, which ends dead transactions.
	lockPolls = 8
)

// Finish makes the reading final, and ends any claim. The error may be ErrTryAgain, or a *coord.StaleRingError.
func (g *Reading) Finish(ctx context.Context) error {
	r := g.reader
	if !g.isCovered() {
		return ErrTryAgain
	}
	if g.try.Stage() == fringe.Unexplained {
		return g.remedy(ctx)
	}
	if err := g.repairDifferences(ctx); err != nil {
		return err
	}
	if err := g.advance(ctx); err != nil {
		return err
	}

	r.release(ctx)
	r.claim.restless = false
	r.remedy.succeed(g)
	return nil
}

// advance takes the steps that the try needs, until it is final or void. A transaction takes the last ones itself.
func (g *Reading) advance(ctx context.Context) error {
	var wait lockWait
	for {
		var err error
		switch stage := g.try.Stage(); {
		case stage == fringe.Doubting:
			err = g.askForDoubts(ctx)
		case stage == fringe.Storing:
			err = g.storeExpiries(ctx)
		case stage.Void():
			return g.tryAgain(ctx)
		case stage == fringe.Final || g.ForTransaction:
			g.hideDead()
			return nil
		case stage == fringe.Checking:
			err = g.fetch(ctx)
		default:
			err = g.awaitLocks(ctx, &wait)
		}
		if err != nil {
			return err
		}
	}
}

// tryAgain follows a try that was touched, or that a log could not vouch for.
func (g *Reading) tryAgain(ctx context.Context) error {
	for i := range g.witnesses {
		w := &g.witnesses[i]
		if w.Reach == g.report.Tail && w.Took > w.Reach {
			g.reader.remedy.lengthen(2 * w.Took)
			return ErrTryAgain
		}
		if w.MoreLocks && !g.ForTransaction {
			// If their coordinator has died, only reads end these locks.
			if err := g.settleLocks(ctx, w.Locks, readsAtOnce); err != nil {
				return err
			}
		}
	}
	g.pauseOrClaim(ctx)
	return ErrTryAgain
}

// fetch gives the try what each node has changed since its last report.
func (g *Reading) fetch(ctx context.Context) error {
	return g.fetchUnder(ctx, g.reader.claimFor(ctx, g.Tenant.Keyspace, g.nodes))
}

func (g *Reading) fetchUnder(ctx context.Context, claim coord.Claim) error {
	r := g.reader
	r.rounds++
	ask := func(ctx context.Context, node *cluster.Peer) (coord.Report, error) {
		i := slices.Index(g.nodes, node)
		req := g.report
		req.Tail = 0
		req.Narrow = false
		req.NarrowTo = ""
		req.Since = g.positions[i]
		req.Claim = claim
		return g.askForReport(ctx, &g.panel.Members[i], req)
	}
	reports, errs := cluster.AskPanel(ctx, g.panel, g.nodes, g.patience(protocol.RequestStragglerWait)<<r.silences, ask)
	if err := g.failure(ctx, g.nodes, errs, neverWalked); err != nil {
		return err
	}

	changes := make([][]coord.LoggedChange, len(reports))
	complete := true
	most := 0
	for i := range reports {
		changes[i] = reports[i].Changes
		complete = complete && reports[i].Reach > 0
		most = max(most, len(changes[i]))
		g.positions[i] = reports[i].Position
	}
	r.Payer.PayWalk(coord.Work{Names: 1 + most/changesPerName}, 0)
	g.try.Fetched(changes, complete)
	return nil
}

func neverWalked(*cluster.Peer) bool { return false }

// lockWait is the progress of a wait for locks.
type lockWait struct {
	polls int
	// settled is a lock that has ended for a quorum read. If no log shows that, it has never been committed.
	settled *coord.LockedVersion
}

// awaitLocks takes one step of the wait for the met locks.
func (g *Reading) awaitLocks(ctx context.Context, wait *lockWait) error {
	locks := g.try.Locked()
	if wait.settled != nil && slices.Contains(locks, *wait.settled) {
		if err := g.repair(ctx, []string{wait.settled.Key}); err != nil {
			return err
		}
		return g.tryAgain(ctx)
	}

	wait.polls++
	if wait.polls <= lockPolls {
		backoff.Sleep(ctx, g.pause(1+wait.polls/2))
		return g.fetch(ctx)
	}
	// A read of one key of a live transaction waits for all of them. A dead one needs a read of each.
	sample := min(1<<min(2*(wait.polls-lockPolls), 16), readsAtOnce)
	wait.settled = new(locks[len(locks)-1])
	if err := g.settleLocks(ctx, locks, sample); err != nil {
		return err
	}
	return g.fetch(ctx)
}

// settleLocks reads a sample of some locked keys, with the last one, and so waits until their transactions have ended.
func (g *Reading) settleLocks(ctx context.Context, locks []coord.LockedVersion, most int) error {
	keys := make([]string, min(most, len(locks)))
	for i := range keys {
		keys[i] = locks[(i+1)*len(locks)/len(keys)-1].Key
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)

	r := g.reader
	if err := r.Payer.PayReads(ctx, len(keys), !r.Claiming()); err != nil {
		return err
	}
	found := make([]coord.KeyVersion, len(keys))
	for i, key := range keys {
		found[i] = coord.KeyVersion{Key: key, Undecided: true}
	}
	const maxValue = 1
	_, err := r.Settle(ctx, r.Meter, g.Tenant.ID, found, maxValue)
	return err
}

// read returns the heads that quorum reads find, at the tenant's cost. It waits for no lock.
func (g *Reading) read(ctx context.Context, keys []string) ([]coord.KeyVersion, error) {
	r := g.reader
	if err := r.Payer.PayReads(ctx, len(keys), !r.Claiming()); err != nil {
		return nil, err
	}
	options := protocol.ReadOptions{Since: r.claim.Transaction, Urgent: g.ForTransaction}
	return r.readHeads(ctx, r.Meter, g.Tenant.ID, keys, options)
}

// storeExpiries reads some of the keys whose expiries are unsettled.
func (g *Reading) storeExpiries(ctx context.Context) error {
	// A read stores only the expiries that have come by this coordinator's clock.
	backoff.Sleep(ctx, time.Unix(0, g.try.At).Sub(g.reader.Cluster.Clock.Wall()))

	expired := g.try.Expired()
	keys := make([]string, min(len(expired), readsAtOnce))
	for i := range keys {
		keys[i] = expired[i].Key
	}
	found, err := g.read(ctx, keys)
	if err == nil {
		g.try.Stored(found)
	}
	return err
}

// askForDoubts asks each node about the expired versions of its parts.
func (g *Reading) askForDoubts(ctx context.Context) error {
	expired := g.try.Expired()
	ask := func(ctx context.Context, node *cluster.Peer) (doubted []int, _ error) {
		share := coord.Share{Division: g.panel.Division, Parts: g.panel.Members[slices.Index(g.nodes, node)].Parts}
		var own []int
		for i := range expired {
			if share.Has(expired[i].Token) {
				own = append(own, i)
			}
		}

		for some := range slices.Chunk(own, coord.MaxNamedKeys/4) {
			req := coord.DoubtRequest{Keyspace: g.Tenant.Keyspace}
			for _, i := range some {
				req.Versions = append(req.Versions, expired[i])
			}
			indexes, err := cluster.Ask(ctx, g.View, node, req)
			if err != nil {
				return nil, err
			}
			for _, i := range indexes {
				doubted = append(doubted, some[i])
			}
		}
		return doubted, nil
	}

	doubted, errs := cluster.AskPanel(ctx, g.panel, g.nodes, protocol.RequestStragglerWait<<g.reader.silences, ask)
	if err := g.failure(ctx, g.nodes, errs, neverWalked); err != nil {
		return err
	}
	g.try.Doubted(slices.Concat(doubted...))
	return nil
}

// hideDead lets the nodes skip the dead names that the walks of a final reading have passed.
func (g *Reading) hideDead() {
	if len(g.dead) == 0 {
		return
	}
	dead := g.reader.Cluster.NewDeadNames()
	dead.AddRuns(slices.DeleteFunc(g.dead, func(v coord.SettledVersion) bool { return g.try.InFringe(v.Key) }))
	dead.Report(g.panel.Replicas(), g.Tenant.Keyspace)
	g.dead = nil
}
