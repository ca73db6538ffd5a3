package write

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/term"
)

// A plain write is remembered in an idempotency record, and a write of a covered key in a receipt. So while a change of
// the flag is recent (coord.ChangeRecent), the record says which of the two decides a request:
//
//   - If a plain write has made the record, package kv answers from it, and stores nothing.
//   - Otherwise the request leaves a seal in the record, and runs as a transaction, even if its key is not covered.
//
// A coordinator that has missed a deletion of the flag meets the other attempts at the receipt. One that has missed
// a declaration meets them at the record, where it takes a seal for another request, and refuses the write.

const (
	// sealWriter marks a record's version as a seal. No node id has parentheses.
	sealWriter = "(receipt)"
	// sealLease is for how long the reservation of a record blocks other attempts, if this coordinator dies.
	sealLease = time.Second
	// maxSealPause is the longest sleep between two looks at another attempt's reservation.
	maxSealPause = 250 * time.Millisecond
)

var errUnfinishedAttempt = fmt.Errorf("%w: an earlier attempt has not finished, and the key has gained or lost a "+
	"unique index since; do not retry, but read the key", coord.ErrOutcomeUnknown)

var errLevelAll = fmt.Errorf("%w: consistency is all, want quorum for a write with an idempotency key, "+
	"because the key has recently had a unique index", coord.ErrInvalidRequest)

// mayHaveMoved reports whether an earlier attempt may have taken another way than the key's indexes demand now.
func (x *Writer) mayHaveMoved(r *request) bool {
	mayBeRestored := r.stamp == 0 && r.permitted.MayHaveRestoredRecords(time.Now(), x.IdempotencyTTL)
	return mayBeRestored || x.changeAge(r.tenant, r.key, r.stamp) != coord.ChangeLongAgo
}

// changeAge says how recently a key has gained or lost a unique index.
func (x *Writer) changeAge(tenant, key string, stamp coord.Stamp) coord.ChangeAge {
	return x.topology().UniqueChanges.Age(tenant, key, stamp, x.Cluster.Clock.Wall)
}

// followFirstAttempt runs the write as a transaction, unless a record decides it.
func (c *call) followFirstAttempt() {
	w := c.write()
	usesReceipt, err := c.x.usesReceipt(c.ctx, w, c.deadline)
	switch {
	case err != nil:
		c.refuse(err)
	case usesReceipt:
		c.finish(c.x.run(c.ctx, w))
	default:
		c.recordDecides = true
		c.proceed()
	}
}

// choosesReceipt is usesReceipt for a tenant that no restore has filled.
func (x *Writer) choosesReceipt(
	ctx context.Context, w *Write, permit *cluster.Permit, deadline time.Time,
) (bool, error) {
	t := &x.Cluster.View().Topology
	covered := term.HasUniqueIndex(t.Indexes, w.Tenant, w.Key)
	age := t.UniqueChanges.Age(w.Tenant, w.Key, w.Stamp, x.Cluster.Clock.Wall)
	if age == coord.ChangeLongAgo || (age == coord.ChangeFading && covered) {
		return covered, nil
	}

	// A transaction cannot wait for all replicas. As under a unique index, only a default level is lowered silently.
	asksForAll := w.Level == coord.All && x.DefaultLevel != coord.All
	if age == coord.ChangeRecent && asksForAll && w.Rejection == nil {
		w.Rejection = errLevelAll
	}
	// A refused write leaves no seal, and so must stay refused even if the refusal ends meanwhile.
	if w.Rejection == nil {
		w.Rejection = permit.Refusal
	}
	// A declaration has outwaited all plain writes before its check, so no record can appear after this look.
	checked := func(i coord.Index) bool { return i.Checked && term.Covers(&i, w.Tenant, w.Key) }
	seals := age == coord.ChangeRecent && w.Rejection == nil && !slices.ContainsFunc(t.Indexes, checked)

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	request := coord.IdempotentRequest{
		Tenant: permit.Tenant.Keyspace, Key: w.Key, IdempotencyKey: w.IdempotencyKey, Stamp: w.Stamp,
	}
	record, err := x.findRecord(ctx, request, seals)
	if record.State == 0 {
		return age == coord.ChangeRecent, err
	}
	return record.Version.Writer.ID == sealWriter, err
}

// findRecord returns the record of a request, or the zero record. With seals, it stores a seal if there is none.
func (x *Writer) findRecord(
	ctx context.Context, request coord.IdempotentRequest, seals bool,
) (coord.IdempotencyRecord, error) {
	if request.Stamp != 0 && !seals {
		return x.Records.Peek(ctx, &request) // If the record has been dropped, the transaction fails as too late.
	}

	var attempt coord.AttemptID
	rand.Read(attempt[:])
	fingerprint := coord.Fingerprint(attempt) // It matches no request, so no plain write adopts the seal's version.
	pause := backoff.Backoff{First: time.Millisecond, Limit: maxSealPause}
	for {
		record, store, err := x.Stores.Reserve(ctx, request, fingerprint, attempt, sealLease)
		reserved := err == nil && record.State == coord.RecordReserved && record.Attempt == attempt
		if reserved && !seals {
			return coord.IdempotencyRecord{}, store.Release(ctx, request, attempt)
		}
		if reserved {
			seal := coord.Head{Timestamp: x.Cluster.Clock.Wall().UnixNano(), Writer: coord.Writer{ID: sealWriter}}
			record, err = store.AssignVersion(ctx, request, fingerprint, attempt, seal, nil)
		}
		if err != nil || record.State >= coord.RecordAssigned {
			return record, err
		}

		// Another attempt has the reservation, or this one's has expired.
		if !backoff.Sleep(ctx, pause.Next()) {
			return coord.IdempotencyRecord{}, fmt.Errorf("%w: %w",
				coord.ErrIdempotencyUnavailable, cluster.AbandonError(ctx))
		}
	}
}
