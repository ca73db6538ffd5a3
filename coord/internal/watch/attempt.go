package watch

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// maxSilence is how long a running watch may send nothing, not even an empty update, before its stream says so.
const maxSilence = 2 * watchIdle

var errSilent = fmt.Errorf("%w: the watch has sent nothing for %v, because too few storage nodes respond, "+
	"or a transaction does not end", coord.ErrNoQuorum, maxSilence)

// attempt is one watch of a streamedTenant.
type attempt struct {
	*streamedTenant
	watch *watch

	begun  bool // begun is set once the consumer has got an update.
	resync bool // resync is that of the last update.
	// heard is when the watch has last had an update. Waits for a permit or for the tenant's rate postpone it.
	heard time.Time
	aged  time.Time // aged is when rest has last called follower.ageSent.
}

// step runs one step of the watch, while the tenant holds a permit.
//
// A batch of keys usually takes several steps. The first takes the keys from the nodes' change logs or from the
// listing, and starts to read them. The later steps only send the keys whose reads have ended (see watch.step).
func (a *attempt) step(ctx context.Context) error {
	if err := a.yield(ctx); err != nil {
		return err
	}
	if err := a.wake(ctx); err != nil {
		return err
	}
	a.watch.contention = a.permit.contention()

	continuesBatch := a.inBatch()
	if err := a.watch.step(ctx); err != nil {
		return err
	}

	// The tenant keeps its permit while it has reads to send, because the permits bound the values in memory.
	if !a.inBatch() {
		a.endBatch(continuesBatch)
	}

	return a.reportSilence()
}

// yield gives the permit up, even in the middle of a batch, if the tenant must pause for its rate, or has used its time
// slice. Any number of tenants may wait so, and therefore they keep no values.
func (a *attempt) yield(ctx context.Context) error {
	w := a.watch
	pauses := w.mustPause()
	givesWay := w.contention == sliceUsed && w.ahead.empty()
	if !pauses && !givesWay {
		return nil
	}
	a.permit.release()
	w.feed.setResting(w, true)
	if !pauses {
		return nil
	}

	began := time.Now()
	err := w.pause(ctx)
	a.heard = a.heard.Add(time.Since(began))
	return err
}

// inBatch reports whether the watch has keys left to read and send. Keys whose reads have failed do not count, or an
// outage would let the tenant keep its permit.
func (a *attempt) inBatch() bool { return !a.watch.follower.drained() }

// endBatch decides what follows a step that has left no keys to send. skippedLogs says that this step has only
// continued a batch, and so has not looked at the change logs.
func (a *attempt) endBatch(skippedLogs bool) {
	w := a.watch
	a.permit.batches++

	// A listing keeps its permit for many pages, because a broken connection voids every unfinished listing.
	// No change needs to arrive for the next page, so the watch wakes itself.
	if w.listsAtOnce() && a.permit.batches < listedPerPermit {
		w.signal()
		return
	}

	a.rest()

	// A change that arrived during the batch has woken the watch for a step that skipped the logs. Nothing wakes the
	// watch for that change again, so one more step must read the logs.
	if skippedLogs {
		w.signal()
	}
}

// reportSilence sends errSilent if the watch has had no update for maxSilence, and again after each such period.
// Otherwise the consumer could not tell a tenant without changes from one whose changes cannot be read.
func (a *attempt) reportSilence() error {
	if time.Since(a.heard) < maxSilence {
		return nil
	}
	a.heard = time.Now()
	return a.send(coord.TenantUpdate{Err: errSilent})
}

// wake waits for a permit, unless the tenant has one, and ends the watch's rest.
func (a *attempt) wake(ctx context.Context) error {
	w := a.watch
	in := forChanges
	switch {
	case w.view != nil && !w.ring.coveredByAvailable(w.peers):
		in = forStragglers
	case w.listing:
		in = forListing
	}

	queued := time.Now()
	if err := a.permit.take(ctx, in); err != nil {
		return err
	}
	a.heard = a.heard.Add(time.Since(queued))
	w.feed.setResting(w, false)
	return nil
}

// rest releases the permit, and frees what only a busy watch needs.
func (a *attempt) rest() {
	a.permit.release()
	w := a.watch
	if !w.follower.idle() {
		return // The feed must remember the failed reads, or their retries would never ask all replicas.
	}

	w.feed.setResting(w, true)
	w.feed.forgetReads()
	w.follower.sealed.shrink()
	w.follower.next.shrink()
	// The sent versions save reads while the slower replicas report them, which is soon over.
	if time.Since(a.aged) >= coord.WatchLag {
		a.aged = time.Now()
		w.follower.ageSent()
	}
}

// forward passes an update of the watch to the consumer, with a token that names the keyspace.
func (a *attempt) forward(u coord.WatchUpdate) error {
	defer func() { a.heard = time.Now() }()
	if len(u.Token) == 0 {
		// Without a token, the consumer could hold keys of a tenant whose deletion it is never told of.
		u.Token = listingToken(a.watch.keyspace)
	}
	u.Token = withCluster(u.Token, a.stream.hub.cluster.View().Topology.Cluster)

	if u.Resync && !a.resync {
		reset := coord.TenantUpdate{WatchUpdate: coord.WatchUpdate{Token: u.Token, Resync: true}, Reset: true}
		if err := a.sendUpdate(reset); err != nil {
			return err
		}
	}

	repeats := a.begun && !a.heldUp && u.Resync == a.resync && bytes.Equal(u.Token, a.token)
	if len(u.Keys) == 0 && repeats {
		return nil
	}
	return a.sendUpdate(coord.TenantUpdate{WatchUpdate: u})
}

func (a *attempt) sendUpdate(u coord.TenantUpdate) error {
	if err := a.send(u); err != nil {
		return err
	}
	if a.resync && !u.Resync {
		clear(a.watch.follower.sent[:]) // No log is about to report the listed versions.
	}
	a.token = u.Token
	a.begun = true
	a.resync = u.Resync
	if !u.Resync {
		a.relists = false
		a.retry.Reset()
	}
	return nil
}
