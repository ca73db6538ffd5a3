package kv

import (
	"context"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// RunRound runs a transaction as one multi-key round (see protocol.MultiKey), and waits for its result. The keys are
// sorted and distinct, and get their tokens here. ctx supplies only the guard. The keys may belong to different
// requests, so meterOf says who pays for each.
//
// Once the keys are promised, decide runs on the caller's goroutine, with their states at the time now, and the round's
// ballot. It returns the changes, or none, and whether a full disk must reject them. An error means that the changes
// are in doubt.
func (x *Executor) RunRound(
	ctx context.Context, meterOf func(key string) coord.Meter, tenant string, keys []coord.RoundKey,
	options protocol.RoundOptions,
	decide func(found []coord.State, now time.Time, b coord.Ballot) (changes map[string]coord.Mutation, addsData bool),
) (protocol.MultiKeyResult, error) {
	o, obstacle := x.openRound(ctx, tenant, keys, options)
	if o == nil {
		return protocol.MultiKeyResult{Obstacle: obstacle}, nil
	}
	defer o.leaveRound()

	o.start()
	o.lockWhen(func() bool { return o.multiKey.Prepared() || o.responded() })
	if !o.responded() {
		found, now := o.multiKey.Found()
		ballot := o.multiKey.Ballot()
		o.mu.Unlock()
		for i := range keys {
			// A value that is only replaced counts too, because the nodes may have to remove its index entries.
			meterOf(keys[i].Key).Spend(coord.Work{Bytes: found[i].Len()})
		}
		changes, addsData := decide(found, now, ballot)
		if proposed := o.conclude(changes, addsData); proposed {
			for name, change := range changes {
				meterOf(name).Store(name, change.Value, change.Type)
			}
		}
		o.lockWhen(o.responded)
	}

	defer o.mu.Unlock()
	return o.roundResponse()
}

// openRound returns the locked operation for a transaction's round, or nil and the reason why there can be none.
func (x *Executor) openRound(
	ctx context.Context, tenant string, keys []coord.RoundKey, options protocol.RoundOptions,
) (*operation, coord.CommitPath) {
	v, t, err := x.cluster.Tenants.Await(ctx, tenant, time.Time{})
	if err != nil {
		return nil, coord.PathUnavailable // If the tenant is gone, the locks report that.
	}
	if obstacle := v.RoundObstacle(t.ReplicationFactor); obstacle != coord.PathOneRound {
		return nil, obstacle
	}

	for i := range keys {
		keys[i].Token = t.Token(keys[i].Key)
	}

	if err := x.admit(); err != nil {
		return nil, coord.PathUnavailable
	}
	o := x.openAt(opMultiKey, coord.Free{}, v, t, keys[0].Key, keys[0].Token, coord.Quorum, time.Time{})
	o.dependsOnTime = true // The transaction's function receives the time.
	o.multiKey.Prepare(x.env, o.deadline, &o.route.placer, keys, options)
	return o, coord.PathOneRound
}

// lockWhen locks mu at a moment when a condition on a multi-key operation holds.
func (o *operation) lockWhen(holds func() bool) {
	o.mu.Lock()
	for !holds() {
		o.mu.Unlock()
		<-o.advanced
		o.mu.Lock()
	}
}

// signalAdvance wakes the caller of a multi-key operation. A signal that is left over only causes another look.
func (o *operation) signalAdvance() {
	select {
	case o.advanced <- struct{}{}:
	default:
	}
}

// conclude commits the changes of a prepared transaction, or releases its promises if there are none. Changes that are
// too large for a round are not proposed.
func (o *operation) conclude(changes map[string]coord.Mutation, addsData bool) (proposed bool) {
	o.mu.Lock()
	now := o.x.cluster.Clock.Now()
	o.expireIfLate(now)
	if len(changes) == 0 {
		o.step(func() { o.multiKey.Release(&o.fx) })
	} else {
		o.step(func() { o.multiKey.Commit(changes, addsData, now, &o.fx) })
	}
	proposed = slices.ContainsFunc(o.fx.Sends(), func(s protocol.Send) bool { return s.Phase == protocol.PhasePropose })
	o.dispatch()
	return proposed
}

// roundResponse returns the result of a multi-key operation that has responded. The caller holds mu.
func (o *operation) roundResponse() (protocol.MultiKeyResult, error) {
	if o.fault != nil {
		return protocol.MultiKeyResult{}, inDoubt(o.fault)
	}
	result, err := o.multiKey.Response()
	if o.multiKey.Recovers() {
		o.x.recoveries.count(err)
	}
	o.x.noteFailure("change", err)
	return result, err
}

// leaveRound removes the caller's reference. After a panic of the caller, it also releases the promises.
func (o *operation) leaveRound() {
	o.mu.Lock()
	o.step(func() { o.multiKey.Release(&o.fx) })
	o.leave()
}
