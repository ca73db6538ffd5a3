package kv

import (
	"context"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// If a replica knows a newer ring, the operation stops asking replicas, because a phase counts the responses of one
// ring only. The operation waits until this coordinator knows the newer ring too, and then continues with that ring.

// awaitRing records that a replica knows a newer epoch, and adds a reference to the operation, which resume or abort
// removes. The caller holds mu.
func (o *operation) awaitRing(epoch uint64) {
	o.machine.Plan().Outdate()
	o.refs++
	o.x.rings.await(ringWait{o, epoch, o.deadline})
}

// lookForNewerRing looks for a newer ring while the operation waits for unreachable replicas, because a newer ring may
// not need these replicas. The caller holds mu.
func (o *operation) lookForNewerRing() {
	if epoch := o.x.cluster.View().Topology.Epoch; epoch > o.machine.Plan().Epoch {
		o.awaitRing(epoch)
		return
	}
	select {
	case o.x.rings.checkWanted <- struct{}{}:
	default:
	}
}

// checkRings asks for a newer ring whenever an operation is stuck on unreachable replicas, until ctx ends.
func (x *Executor) checkRings(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-x.rings.checkWanted:
		}
		x.cluster.Report(ctx, "get a newer ring", x.cluster.CheckRing(ctx))
		backoff.Sleep(ctx, ringRetryMax)
	}
}

// resume continues the operation with the newer ring, unless the operation has ended, and removes the reference that
// awaitRing has added. The caller holds no lock.
func (o *operation) resume() {
	tenants := o.x.cluster.Tenants
	o.mu.Lock()
	id := o.tenantID
	due := o.deadlineTime
	o.mu.Unlock()
	if v, t, ok := tenants.Ready(context.Background(), id); ok {
		o.resumeWith(v, t)
		return
	}

	// No cached tenant fits the newer ring, which may have changed the replication factor, so the tenant is loaded.
	// That must not block the caller, which resumes the operations of all tenants.
	go func() {
		v, t, err := tenants.Await(context.Background(), id, due)
		if err != nil {
			o.abort(err)
			return
		}
		o.resumeWith(v, t)
	}()
}

func (o *operation) resumeWith(v *cluster.View, t *coord.Tenant) {
	x := o.x
	o.mu.Lock()
	if o.responded() {
		o.leave()
		return
	}
	if now := x.cluster.Clock.Now(); now >= o.deadline {
		// The process may have been paused, so that the operation's timer has not fired yet. The operation must end
		// here: a new call would carry a node's uptime from before the pause, and the node would reject it as too old.
		o.step(func() { o.machine.Wake(now, &o.fx) })
		o.leave()
		return
	}

	// The key's replicas are chosen anew, and responses to the earlier calls no longer count.
	o.route.restart()
	o.route.place(o.machine.Plan(), v, t.ReplicationFactor, o.kind, o.started)
	o.step(func() { o.machine.Restart(x.cluster.Clock.Now(), &o.fx) })
	o.leave()
}

// abort ends an operation that cannot continue with a newer ring.
func (o *operation) abort(err error) {
	o.mu.Lock()
	if !o.responded() {
		o.step(func() { o.machine.Cancel(err, &o.fx) })
	}
	o.leave()
}

// ringWaits contains the operations that wait for a newer ring.
type ringWaits struct {
	mu          sync.Mutex
	waiting     []ringWait
	wake        chan struct{} // wake makes Executor.Run look at the operations that wait for a newer ring.
	checkWanted chan struct{} // checkWanted signals that an operation is stuck on unreachable replicas.
}

// ringWait is an operation that waits until this coordinator knows an epoch, or until a deadline.
type ringWait struct {
	o        *operation
	epoch    uint64
	deadline protocol.Instant
}

func (r *ringWaits) await(w ringWait) {
	r.mu.Lock()
	r.waiting = append(r.waiting, w)
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// take removes and returns the operations that wait for at most epoch, or whose deadline is not after now. left is the
// highest epoch that the remaining operations wait for, or 0.
func (r *ringWaits) take(epoch uint64, now protocol.Instant) (ready []*operation, left uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := r.waiting[:0]
	for _, w := range r.waiting {
		if w.epoch <= epoch || w.deadline <= now {
			ready = append(ready, w.o)
		} else {
			kept = append(kept, w)
			left = max(left, w.epoch)
		}
	}
	clear(r.waiting[len(kept):])
	r.waiting = kept
	return ready, left
}

// ringRetryMin and ringRetryMax limit the pauses between attempts to get a newer ring.
const (
	ringRetryMin = 5 * time.Millisecond
	ringRetryMax = 500 * time.Millisecond
)

// Run fetches newer rings for the operations that wait for a newer ring, until ctx ends. If no ring arrives, an
// operation still responds by its deadline, and is released soon after.
func (x *Executor) Run(ctx context.Context) {
	defer x.workers.Close()

	var checks sync.WaitGroup
	defer checks.Wait()
	checks.Go(func() { x.checkRings(ctx) })

	delays := backoff.Backoff{First: ringRetryMin, Limit: ringRetryMax}
	for {
		v := x.cluster.View()
		ready, wanted := x.rings.take(v.Topology.Epoch, x.cluster.Clock.Now())
		for _, o := range ready {
			o.resume()
		}

		var retry <-chan time.Time
		if wanted > 0 { // Some operations need a higher epoch than that of v.
			err := x.cluster.LearnRing(ctx, wanted)
			// The view decides, not err, because the ring may also have arrived in another way.
			if x.cluster.View().Topology.Epoch >= wanted {
				delays.Reset()
				continue
			}
			x.cluster.Report(ctx, "get a newer ring", err)
			retry = time.After(delays.Next())
		}

		select {
		case <-ctx.Done():
			// Nobody would resume the remaining operations, which would stay in flight forever.
			remaining, _ := x.rings.take(0, protocol.Never)
			for _, o := range remaining {
				o.abort(coord.ErrShuttingDown)
			}
			return
		case <-x.rings.wake: // Another operation has begun to wait.
		case <-v.Superseded():
		case <-retry:
		}
	}
}
