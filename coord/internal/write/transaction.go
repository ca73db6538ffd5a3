package write

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/ring"
)

// maxTagBytes limits the hash tag that a receipt takes from its key.
const maxTagBytes = 200

// Write is a write of one key, which Writer.run runs as a transaction.
type Write struct {
	coord.UpdateRequest
	Meter     coord.Meter
	Rejection error // Rejection is as in coord.WriteRequest.
	// Covered is set if the key has a unique index, under which no write waits for all replicas.
	Covered bool
	// Stamped is set if coord.Topology.NamesVersions holds.
	Stamped bool

	// record is zero unless the request's record takes the place of a receipt.
	record coord.RecordPlace
	// bare is set if the receipt must not keep the version, because the previous release could not read it then.
	bare    bool
	blind   bool // blind is set for an unconditional put or delete, which needs no old value.
	deletes bool // deletes is set for an unconditional delete.
	put     *put // put is nil unless the request names a version.
}

// asUpdate returns the Write for a put or delete.
func asUpdate(m coord.Meter, req *coord.WriteRequest) *Write {
	w := &Write{Meter: m, Rejection: req.Rejection, deletes: req.Delete, blind: true}
	w.UpdateRequest = coord.UpdateRequest{
		Tenant: req.Tenant, Key: req.Key, Cost: len(req.Value), Deadline: req.Deadline, Trace: req.Trace,
		Level: req.Level, OnlyDeletes: req.Delete,
		Update: func(_ coord.State, now time.Time) (coord.Mutation, any) { return mutationOf(req, now), nil },
	}
	if req.IdempotencyKey != "" {
		w.IdempotencyKey = req.IdempotencyKey
		w.Stamp = req.Stamp
		w.Fingerprint = fingerprintOf(req)
		w.Encode = func(any) []byte { return []byte{} }
		w.Decode = func([]byte) (any, error) { return nil, nil }
	}
	return w
}

// fingerprintOf returns a hash of what a put or delete does. Receipts store it.
func fingerprintOf(req *coord.WriteRequest) coord.Fingerprint {
	text := strconv.AppendBool(make([]byte, 0, sha256.Size), req.Delete)
	text = strconv.AppendInt(append(text, ' '), int64(req.TTL), 10)

	hash := sha256.New()
	hash.Write(append(text, ' '))
	hash.Write(req.Value)
	return coord.Fingerprint(hash.Sum(text[:0]))
}

func mutationOf(req *coord.WriteRequest, now time.Time) coord.Mutation {
	if req.Delete {
		return coord.Mutation{Kind: coord.MutationDelete}
	}
	m := coord.Mutation{Kind: coord.MutationSet, Value: req.Value}
	if req.TTL > 0 {
		m.Expires = now.Add(req.TTL).UnixNano()
	}
	return m
}

// unstored ends a run whose outcome must not be remembered for the idempotency key.
type unstored struct{ *outcome }

func (*unstored) Error() string { return "the response is not stored" }

// run runs a write as a transaction. Every error is a *coord.WriteError.
func (x *Writer) run(ctx context.Context, w *Write) (result coord.UpdateResult, err error) {
	defer panics.Handle(func(fault error) { err = coord.Failed(coord.InDoubt, fault) })
	deadline := x.deadline(w.Deadline)
	v, tenant, err := x.Cluster.Tenants.Await(ctx, w.Tenant, deadline)
	if err != nil {
		return result, coord.Failed(coord.NotApplied, err)
	}

	w.bare = !w.Stamped && v.Topology.ClusterVersion() < coord.ClusterVersion9
	req := w.transaction(tenant.ID)
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) { return w.run(ctx, tenant, view) }
	if w.record.Key != "" {
		x.keepInRecord(w, &req, tenant)
	}
	done, err := x.Unique.Transact(ctx, w.Meter, req)
	if ended, ok := errors.AsType[*unstored](err); ok {
		done.Response = ended.outcome
	} else if err != nil {
		return result, err
	}

	o, ok := done.Response.(*outcome)
	if !ok {
		return coord.UpdateResult{Response: done.Response}, nil // The transaction has found the request's record.
	}
	// A retry may have stored the receipt long after the version, and so after the period that an undo takes back.
	if done.Duplicate && w.put != nil && w.put.isUndone(o, &tenant.Undone, x.Cluster.Clock.Wall()) {
		return result, coord.Failed(coord.NotApplied, coord.ErrUndone)
	}

	// The write has succeeded, so the wait for its unlock may take only half of the remaining time.
	patience := time.Now().Add(time.Until(deadline) / 2)
	switch {
	case o.content != 0:
		o.version = x.findVersion(ctx, w, o, patience)
	case o.freesLater:
		x.awaitUnlock(ctx, w, patience)
	}
	result = resultOf(o, tenant)
	result.Duplicate = result.Duplicate || done.Duplicate
	if (w.Stamped || w.record.Key != "") && !w.Covered && x.levelOf(w.Level) == coord.All {
		return x.reachAll(ctx, w, result)
	}
	return result, nil
}

// awaitUnlock waits until a committed write is in its key, so that the client's next write finds the room that this
// one has made in the quota.
func (x *Writer) awaitUnlock(ctx context.Context, w *Write, deadline time.Time) {
	req := coord.UpdateRequest{Tenant: w.Tenant, Key: w.Key, IgnoresFreeze: true, Deadline: deadline, Update: keep}
	_, _ = x.Transactions.Update(ctx, w.Meter, req) // The unlock does not depend on it.
}

// resultOf returns the result of a write whose transaction has succeeded.
func resultOf(o *outcome, tenant *coord.Tenant) coord.UpdateResult {
	result := coord.UpdateResult{
		Response: o.response, Change: o.change, Clock: o.clock, Unchanged: o.unchanged, Duplicate: o.duplicate,
		Level: coord.Quorum, Replicas: coord.Majority(tenant.ReplicationFactor),
	}
	if o.change == (coord.ChangeID{}) && !o.unchanged {
		result.Change = coord.NoChange()
	}
	return result
}

// reachAll returns the result of a committed write once all replicas hold that write, or a later one.
func (x *Writer) reachAll(ctx context.Context, w *Write, result coord.UpdateResult) (coord.UpdateResult, error) {
	all, err := x.Transactions.Update(ctx, w.Meter, coord.UpdateRequest{
		Tenant: w.Tenant, Key: w.Key, Level: coord.All, IgnoresFreeze: true, Deadline: w.Deadline, Update: keep,
	})
	if err != nil {
		return coord.UpdateResult{}, inDoubt(err)
	}
	result.Level = all.Level
	result.Replicas = all.Replicas
	return result, nil
}

// keep is the coord.UpdateFunc that changes nothing.
func keep(coord.State, time.Time) (coord.Mutation, any) { return coord.Mutation{}, nil }

// inDoubt returns the error of a step, for a write that may have taken effect before that step.
func inDoubt(err error) error {
	if failure, ok := errors.AsType[*coord.WriteError](err); ok {
		err = failure.Err
	}
	return coord.Failed(coord.InDoubt, err)
}

// transaction returns the request for the write, without its function Run.
func (w *Write) transaction(tenant string) coord.TransactionRequest {
	keys := []string{strings.Clone(w.Key)} // The unlock outlives the request, whose strings may share a large buffer.
	req := coord.TransactionRequest{
		Tenant: tenant, Writes: keys, Versions: keys, IgnoresFreeze: w.IgnoresFreeze, Above: w.Above,
		Stamp: w.Stamp, Fingerprint: w.Fingerprint, Recognizes: w.Recognizes, Encode: w.encode, Decode: w.decode,
		Bytes: w.Cost, OnlyDeletes: w.OnlyDeletes, Deadline: w.Deadline, Trace: w.Trace,
		// A delete nearly always frees a unique value, and so is spared the round that would find that out.
		TakesLocks: w.deletes && w.Covered,
	}
	if w.blind {
		req.HeadSuffices = func(string) bool { return true }
	}
	if w.IdempotencyKey != "" {
		req.IdempotencyKey = w.receiptName()
	}
	return req
}

// receiptName returns the idempotency key of the write's transaction.
func (w *Write) receiptName() string {
	// The idempotency key of a write belongs to its key, and that of a transaction to the whole tenant.
	hash := sha256.Sum256([]byte(w.Key + "\x00" + w.IdempotencyKey))
	name := fmt.Sprintf("\x01write\x02%x", hash[:16])
	if tag, ok := ring.HashTag(w.Key); ok && len(tag) <= maxTagBytes {
		name += "{" + tag + "}" // The receipt then needs no further nodes.
	}
	return name
}

// run is the coord.TransactionFunc of the write. Its response is an *outcome.
func (w *Write) run(
	ctx context.Context, tenant *coord.Tenant, view coord.ReadView,
) (map[string]coord.Mutation, any, error) {
	read := view.Get
	if w.blind {
		read = view.Head
	}
	found, known := read(w.Key)
	if !known {
		return nil, nil, nil // The engine fetches the value, and runs the function again.
	}
	if w.put != nil {
		done, err := w.put.judge(&found, &tenant.Undone, view.Now)
		if err != nil {
			return nil, nil, err
		}
		if done != nil {
			// Without the receipt, another attempt could ask a majority that has not admitted the version.
			return nil, done, nil
		}
	}
	if w.Rejection != nil {
		return nil, nil, w.Rejection
	}

	change, response, err := w.update(ctx, &found, &view)
	if err != nil {
		return nil, nil, err
	}

	o := &outcome{response: response, time: view.Now}
	switch {
	case change.Kind == coord.MutationNone:
		o.version = version{found.Change, found.Clock}
		o.unchanged = true
		if w.IdempotencyKey != "" && w.Encode(response) == nil {
			return nil, nil, &unstored{o}
		}
	case change.Kind == coord.MutationDelete && found.Change == coord.ChangeID{}:
		// The deletion of a key that was never written stores no version.
	case view.Ballot(w.Key).Timestamp == 0:
		o.change = view.Stored(w.Key)
		o.content = contentOf(change.State())
	default:
		// A later write may share the commit. With the same version, this client could replace that write unseen.
		change.Part = uint32(view.Place + 1)
		o.change, o.clock = found.Next(view.Ballot(w.Key), change.Part)
		o.freesLater = !view.InRound && (change.Kind == coord.MutationDelete || len(change.Value) < found.Len())
	}
	return map[string]coord.Mutation{w.Key: change}, o, nil
}

// update calls the request's function, if necessary in a CPU slot of the tenant.
func (w *Write) update(
	ctx context.Context, found *coord.State, view *coord.ReadView,
) (change coord.Mutation, response any, err error) {
	update := func() { change, response = w.Update(*found, view.Now) }
	costly := w.Cost > coord.CheapBytes || len(found.Value) > coord.ShortValueBytes
	if costly && w.Parses {
		err = coord.Compute(ctx, w.Meter, view.WaitUntil, 0, update) // The transaction holds the value.
	} else {
		update()
	}
	return change, response, err
}
