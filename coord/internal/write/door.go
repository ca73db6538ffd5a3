package write

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
)

// A write of one covered key runs as a transaction on that key. Only the key's name decides that, and not what the
// write changes. So all copies of a request meet at one receipt, unless the flag changes between them (retry.go).
// A stamped write has no record with any flag, once the cluster's version permits that (put.go).

// StartWrite is kv.Executor.StartWrite. For a covered key, it fails as a transaction does, and the level is Quorum.
func (x *Writer) StartWrite(ctx context.Context, m coord.Meter, req coord.WriteRequest, w coord.Waiter) {
	covered := x.Unique.Covers(req.Tenant, req.Key)
	switch {
	case x.Cluster.View().Topology.NamesVersions(stampOfPut(&req)):
		x.startPut(ctx, m, req, covered, w)
	case covered || x.mayHaveReceipt(req.Tenant, req.Key, req.IdempotencyKey, req.Stamp):
		go x.write(ctx, m, req, w)
	default:
		x.Keys.StartWrite(ctx, m, req, w)
	}
}

// stampOfPut returns the stamp of a put or delete, or 0 if it is too large to do without a record.
func stampOfPut(req *coord.WriteRequest) coord.Stamp {
	if req.IdempotencyKey == "" || len(req.Value) > MaxPutBytes {
		return 0
	}
	return req.Stamp
}

// stampOfUpdate is stampOfPut for an update.
func stampOfUpdate(req *coord.UpdateRequest) coord.Stamp {
	if req.IdempotencyKey == "" || req.Cost > MaxUpdateBytes {
		return 0
	}
	return req.Stamp
}

// needsNoRecord is coord.Topology.NamesVersions. It waits for a lease before it says no, because other attempts of the
// call may have seen the upgrade. An error is a *coord.WriteError.
func (x *Writer) needsNoRecord(ctx context.Context, tenant string, stamp coord.Stamp, due time.Time) (bool, error) {
	if stamp == 0 || x.Cluster.View().Topology.NamesVersions(stamp) {
		return stamp != 0, nil
	}
	permit, err := x.Cluster.Tenants.AwaitPermit(ctx, tenant, coord.Quorum, x.deadline(due))
	if err != nil {
		return false, coord.Failed(coord.NotApplied, err)
	}
	return permit.View.Topology.NamesVersions(stamp), nil
}

// StartUpdate is txn.Manager.StartUpdate, with the differences of StartWrite.
func (x *Writer) StartUpdate(
	ctx context.Context, m coord.Meter, req coord.UpdateRequest, callback func(coord.UpdateResult, error),
) {
	if x.concerns(&req) {
		go x.updateAndCallBack(ctx, m, req, callback)
		return
	}
	x.Transactions.StartUpdate(ctx, m, req, callback)
}

// Update is like StartUpdate, but waits for the result.
func (x *Writer) Update(ctx context.Context, m coord.Meter, req coord.UpdateRequest) (coord.UpdateResult, error) {
	if x.concerns(&req) {
		return x.update(ctx, m, req)
	}
	return x.Transactions.Update(ctx, m, req)
}

// concerns reports whether an update may have to run as a transaction.
func (x *Writer) concerns(req *coord.UpdateRequest) bool {
	if req.Lease {
		return false
	}
	return x.Unique.Covers(req.Tenant, req.Key) || x.mayHaveReceipt(req.Tenant, req.Key, req.IdempotencyKey, req.Stamp)
}

func (x *Writer) update(ctx context.Context, m coord.Meter, req coord.UpdateRequest) (coord.UpdateResult, error) {
	stamped, err := x.needsNoRecord(ctx, req.Tenant, stampOfUpdate(&req), req.Deadline)
	if err != nil {
		return coord.UpdateResult{}, err
	}
	w := &Write{UpdateRequest: req, Meter: m, Stamped: stamped, Covered: x.Unique.Covers(req.Tenant, req.Key)}
	if stamped {
		return x.run(ctx, w)
	}
	return x.change(ctx, w, func() (coord.UpdateResult, error) { return x.Transactions.Update(ctx, m, req) })
}

func (x *Writer) updateAndCallBack(
	ctx context.Context, m coord.Meter, req coord.UpdateRequest, callback func(coord.UpdateResult, error),
) {
	defer panics.Handle(x.Cluster.ReportPanic) // Only the callback can panic here.
	callback(x.update(ctx, m, req))
}

// write runs a put or delete whose way depends on a lease or a record.
func (x *Writer) write(ctx context.Context, m coord.Meter, req coord.WriteRequest, w coord.Waiter) {
	defer panics.Handle(x.Cluster.ReportPanic) // Only the waiter can panic here.
	stamped, err := x.needsNoRecord(ctx, req.Tenant, stampOfPut(&req), req.Deadline)
	if err != nil {
		w.Written(coord.WriteResult{}, err)
		return
	}
	covered := x.Unique.Covers(req.Tenant, req.Key)
	if stamped {
		x.startPut(ctx, m, req, covered, w)
		return
	}

	update := asUpdate(m, &req)
	update.Covered = covered
	result, err := x.change(ctx, update, func() (coord.UpdateResult, error) { return x.writePlainly(ctx, m, req) })
	w.Written(writeResult(&result), err)
}

// plainWrite runs a write outside a transaction.
type plainWrite func() (coord.UpdateResult, error)

// change runs a write as a transaction, unless a record decides it. Every error is a *coord.WriteError.
func (x *Writer) change(ctx context.Context, w *Write, plain plainWrite) (_ coord.UpdateResult, err error) {
	defer panics.Handle(func(fault error) { err = coord.Failed(coord.InDoubt, fault) })
	if w.IdempotencyKey == "" {
		return x.run(ctx, w)
	}
	deadline := x.deadline(w.Deadline)
	_, tenant, err := x.Cluster.Tenants.Await(ctx, w.Tenant, deadline)
	if err != nil {
		return coord.UpdateResult{}, coord.Failed(coord.NotApplied, err)
	}

	// The write may be here only because its tenant was not cached, and then needs no lease.
	if w.Stamp == 0 && !tenant.MayHaveRestoredRecords(time.Now(), x.IdempotencyTTL) &&
		!x.Unique.Covers(w.Tenant, w.Key) && !x.hasChanged(w.Tenant, w.Key, w.Stamp) {
		return plain.run()
	}
	usesReceipt, err := x.usesReceipt(ctx, w, deadline)
	if err != nil {
		return coord.UpdateResult{}, coord.Failed(coord.NotApplied, err)
	}
	if !usesReceipt {
		return plain.run()
	}
	return x.run(ctx, w)
}
