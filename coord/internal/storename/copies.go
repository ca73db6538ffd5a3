package storename

import (
	"cmp"
	"context"

	"github.com/pairdb/coordinator/coord"
)

// Copies keeps the records of another store on the storage nodes too, where backups find them.
type Copies interface {
	coord.Idempotency
	// Copy offers an assigned record to the nodes, and returns the record that a quorum of them has then.
	Copy(context.Context, coord.IdempotentRequest, coord.IdempotencyRecord) (coord.IdempotencyRecord, error)
	// Restored returns the record that a restore may have brought for a request, or the zero record.
	Restored(context.Context, coord.IdempotentRequest) (coord.IdempotencyRecord, error)
}

// copiedBinding is a binding to a store that is not on the nodes.
//
// The attempt must call CopyToNodes before it sends a version.
// That call is the fence of the upgrade to coord.ClusterVersion9. Either the copy is on the nodes before they decide,
// and every later attempt follows it. Or the nodes reject the epoch of the copy, so that this attempt learns of the
// upgrade, and follows their record. (OldWayGoesOn.) Its further steps then go to the nodes, and the results of the
// store no longer count.
type copiedBinding struct {
	*binding
	copies Copies
}

// CopyToNodes copies an assigned record, and returns the record that the attempt must follow.
func (b copiedBinding) CopyToNodes(
	ctx context.Context, key coord.IdempotentRequest, record coord.IdempotencyRecord,
) (coord.IdempotencyRecord, error) {
	held, err := b.copies.Copy(ctx, key, record)
	if nodesDecide(b.cluster) {
		return held, err
	}
	return record, err
}

// AssignVersion implements coord.Idempotency. After the upgrade, the attempt must reserve again.
func (b copiedBinding) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (coord.IdempotencyRecord, error) {
	record, err := b.binding.AssignVersion(ctx, key, fp, attempt, version, response)
	if nodesDecide(b.cluster) {
		return coord.IdempotencyRecord{}, nil
	}
	return record, err
}

// Complete implements coord.Idempotency.
func (b copiedBinding) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	return b.step(func(store coord.Idempotency) error { return store.Complete(ctx, key, version, level) })
}

// Release implements coord.Idempotency.
func (b copiedBinding) Release(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID) error {
	return b.step(func(store coord.Idempotency) error { return store.Release(ctx, key, attempt) })
}

// Retract implements coord.Idempotency.
func (b copiedBinding) Retract(
	ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head,
) error {
	return b.step(func(store coord.Idempotency) error { return store.Retract(ctx, key, attempt, version) })
}

// step takes a step in the store, and again on the nodes if they decide by then.
func (b copiedBinding) step(take func(coord.Idempotency) error) error {
	err := take(b.binding)
	if nodesDecide(b.cluster) {
		return take(b.copies)
	}
	return err
}

// bind returns the result of Selector.Reserve, given the record that an attempt has reserved or found in a store.
func (s *Selector) bind(
	ctx context.Context, store *Store, since uint64,
	key coord.IdempotentRequest, attempt coord.AttemptID, record coord.IdempotencyRecord,
) (coord.IdempotencyRecord, coord.Idempotency, error) {
	bound := &binding{store.records, s.cluster, since}
	if store.place == coord.ClusterStore {
		return record, bound, nil
	}
	copied := copiedBinding{bound, s.options.Nodes}
	if record.State != coord.RecordReserved || record.Attempt != attempt {
		return record, copied, nil
	}

	// The request is new to this store, but may have taken effect in the tenant from which this one was restored.
	restored, err := s.options.Nodes.Restored(ctx, key)
	if err == nil && (restored.State == 0 || restored.Version.Writer.ID == sealWriter) {
		return record, copied, nil
	}
	released := store.records.Release(ctx, key, attempt)
	return restored, &binding{s.options.Nodes, s.cluster, since}, cmp.Or(err, released)
}
