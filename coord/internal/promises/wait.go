package promises

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	// maxWait lets the youngest promise become overdue, and leaves time for its recovery. For the rare promise that
	// lasts longer, the callers try again.
	maxWait = coord.LongPromiseHold + time.Second
	// Most promises end within two round trips, so the first pause between two polls is short.
	firstPoll = 2 * time.Millisecond
	maxPoll   = 100 * time.Millisecond
)

// Drain waits for a few seconds at most, until enough of the nodes have no promise. v must have a draining epoch.
// errs[i] is nil if peers[i] has reported no promise, and wraps coord.ErrPromisesOpen if it has some left.
func (s *Sweeper) Drain(
	ctx context.Context, v *cluster.View, peers []*cluster.Peer, enough cluster.Enough,
) (errs []error) {
	return s.await(ctx, &wait{view: v, peers: peers, responded: enough, drained: enough})
}

// Pause makes nodes refuse the promises of transactions, and waits for a few seconds at most, until none of those that
// respond has a promise. The refusal outlasts the call by about the time "then". Pause stops waiting for silent nodes
// once enough others have responded. The result is that of Drain.
func (s *Sweeper) Pause(
	ctx context.Context, v *cluster.View, peers []*cluster.Peer, enough cluster.Enough, then time.Duration,
) (errs []error) {
	return s.await(ctx, &wait{
		view: v, peers: peers, responded: enough, drained: cluster.AtLeast(len(peers)),
		refuseFor: protocol.RequestStragglerWait + then,
	})
}

// wait describes a wait for the end of promises.
type wait struct {
	view      *cluster.View
	peers     []*cluster.Peer
	responded cluster.Enough // responded says whether a poll can do without the silent nodes.
	drained   cluster.Enough // drained says whether the nodes without promises suffice.
	refuseFor time.Duration
}

// await polls the nodes until enough of them, or all that respond, have no promise, or until maxWait has passed.
func (s *Sweeper) await(ctx context.Context, w *wait) []error {
	// Recoveries run beside the polls. One that cannot succeed must not hide that the other nodes have drained.
	var recoveries panics.Group
	defer recoveries.Wait()
	recovering, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	idle := true
	var failure error

	giveUp := time.Now().Add(maxWait)
	pauses := backoff.Backoff{First: firstPoll, Limit: maxPoll}
	for {
		reports, errs := w.poll(ctx)
		for i, r := range reports {
			if errs[i] == nil && r.Count > 0 {
				errs[i] = openError(failure)
			}
		}
		if countIn(reports) == 0 || w.drained(cluster.Succeeded(w.peers, errs)) || time.Now().After(giveUp) {
			return errs
		}

		if overdue := overdueIn(reports); idle && len(overdue) > 0 {
			idle = false
			recoveries.Go(func() { ended <- s.recoverAll(recovering, w.view, overdue) })
		}
		if !backoff.Sleep(ctx, pauses.Next()) {
			return slices.Repeat([]error{cluster.AbandonError(ctx)}, len(w.peers))
		}
		select {
		case failure = <-ended:
			idle = true
		default:
		}
	}
}

// poll asks the nodes once.
func (w *wait) poll(ctx context.Context) ([]coord.OpenPromises, []error) {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	return cluster.AskEnough(ctx, w.peers, w.responded, protocol.RequestStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (coord.OpenPromises, error) {
			return cluster.Ask(ctx, w.view, p, coord.PromisesRequest{RefuseFor: w.refuseFor})
		})
}

// openError returns the error of a node with promises. failure is why the last recoveries have failed, or nil.
func openError(failure error) error {
	if failure == nil {
		return coord.ErrPromisesOpen
	}
	// The cause is not wrapped, because it is not an error of this node.
	return fmt.Errorf("%w (%v)", coord.ErrPromisesOpen, failure)
}
