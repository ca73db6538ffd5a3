package write

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// way is how a write runs, and where its retries find it.
type way uint8

const (
	// undecided means that the choice needs a cluster.Permit.
	undecided way = iota
	// plain is a write that nothing remembers.
	plain
	// namedVersion is a plain put or delete of the version that its stamp names (put.go).
	namedVersion
	// transaction is a transaction on the key. With an idempotency key, it has a receipt (transaction.go).
	transaction
	// asFirstAttempt first looks whether a record or a receipt decides the request (retry.go, restored.go).
	asFirstAttempt
	// storeOnly is a plain put or delete that only the store of responses remembers (entry.go).
	storeOnly
	// transactionInRecord is a transaction whose receipt is the request's record (record.go).
	transactionInRecord
	// plainWithRecord stores the version in the request's record, before any replica gets it (package kv).
	plainWithRecord
)

// request is what the way of a write depends on.
type request struct {
	tenant, key, idempotencyKey string
	stamp                       coord.Stamp
	level                       coord.Level // level is never coord.LevelDefault.
	bytes                       int
	blind                       bool // blind is set for an unconditional put or delete.
	lease                       bool

	// permitted is the tenant of the write's cluster.Permit, or nil before the write has one.
	permitted *coord.Tenant
	// recordDecides is set once it is known that no attempt has taken another way.
	recordDecides bool
}

// choose returns the way of a write. All attempts of a request must meet in one place, whatever changes between them.
func (x *Writer) choose(r *request) way {
	// Only the key's name decides this, and not what the write changes.
	covered := !r.lease && x.Unique.Covers(r.tenant, r.key)
	keyed := !r.lease && r.idempotencyKey != ""
	free := !r.recordDecides

	switch named := keyed && x.namesVersion(r); {
	case !keyed && covered:
		return transaction // Only a transaction can obey a unique index.
	case !keyed:
		return plain
	case named && r.blind:
		return namedVersion
	case named:
		return transaction

	case r.permitted == nil:
		// Without a lease, other attempts may have seen an upgrade or a unique index that this one has missed.
		return undecided
	case free && x.mayHaveMoved(r):
		return asFirstAttempt
	case free && covered:
		return transaction
	case free && r.level == coord.One && x.usesStore(r):
		return storeOnly // A record would need a quorum.
	case !r.blind && r.stamp == 0 && r.bytes <= MaxPutBytes && x.topology().NodesDecide():
		// With a record alone, rivals could push the change out of the key's history, and leave its outcome unknown.
		return transactionInRecord
	}
	return plainWithRecord
}

// namesVersion reports whether a request with an idempotency key has a stamp that spares it a record.
func (x *Writer) namesVersion(r *request) bool {
	limit := MaxUpdateBytes
	if r.blind {
		limit = MaxPutBytes
	}
	return r.bytes <= limit && x.topology().NamesVersions(r.stamp)
}

// StartWrite is kv.Executor.StartWrite. For a covered key, it fails as a transaction does, and the level is Quorum.
func (x *Writer) StartWrite(ctx context.Context, m coord.Meter, req coord.WriteRequest, w coord.Waiter) {
	r := request{
		tenant: req.Tenant, key: req.Key, idempotencyKey: req.IdempotencyKey, stamp: req.Stamp,
		level: x.orDefault(req.Level), bytes: len(req.Value), blind: true,
	}
	switch chosen := x.choose(&r); chosen {
	case plain:
		x.Keys.StartWrite(ctx, m, req, w)
	case namedVersion:
		x.startPut(ctx, m, req, w)
	default:
		c := &call{request: r, x: x, ctx: ctx, meter: m, deadline: x.deadline(req.Deadline), put: new(req), waiter: w}
		c.take(chosen)
	}
}

// StartUpdate is txn.Manager.StartUpdate, with the differences of StartWrite.
func (x *Writer) StartUpdate(
	ctx context.Context, m coord.Meter, req coord.UpdateRequest, callback func(coord.UpdateResult, error),
) {
	r := request{
		tenant: req.Tenant, key: req.Key, idempotencyKey: req.IdempotencyKey, stamp: req.Stamp,
		level: x.levelOf(req.Level), bytes: req.Cost, lease: req.Lease,
	}
	chosen := x.choose(&r)
	if chosen == plain {
		x.Transactions.StartUpdate(ctx, m, req, callback)
		return
	}
	c := &call{request: r, x: x, ctx: ctx, meter: m, deadline: x.deadline(req.Deadline), update: new(req)}
	c.callback = callback
	c.take(chosen)
}

// Update is like StartUpdate, but waits for the result.
func (x *Writer) Update(
	ctx context.Context, m coord.Meter, req coord.UpdateRequest,
) (result coord.UpdateResult, err error) {
	done := make(chan struct{})
	x.StartUpdate(ctx, m, req, func(r coord.UpdateResult, failure error) {
		result = r
		err = failure
		close(done)
	})
	<-done
	return result, err
}
