package storename

import (
	"cmp"
	"context"

	"github.com/pairdb/coordinator/coord"
)

// Copies keeps the records of another store on the storage nodes too, where backups find them.
type Copies interface {
	coord.Idempotency
	// Copy returns once a quorum of the nodes has an assigned record.
	Copy(context.Context, coord.IdempotentRequest, coord.IdempotencyRecord) error
	// Restored returns the record that a restore may have brought for a request, or the zero record.
	Restored(context.Context, coord.IdempotentRequest) (coord.IdempotencyRecord, error)
}

// copiedBinding is a binding to a store that is not on the nodes. The attempt must call Copy before it sends a version.
type copiedBinding struct {
	*binding
	copies Copies
}

// Copy implements the method of Copies.
func (b copiedBinding) Copy(ctx context.Context, key coord.IdempotentRequest, record coord.IdempotencyRecord) error {
	return b.copies.Copy(ctx, key, record)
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
	copied := copiedBinding{bound, s.options.Copies}
	if record.State != coord.RecordReserved || record.Attempt != attempt {
		return record, copied, nil
	}

	// The request is new to this store, but may have taken effect in the tenant from which this one was restored.
	restored, err := s.options.Copies.Restored(ctx, key)
	if err == nil && (restored.State == 0 || restored.Version.Writer.ID == sealWriter) {
		return record, copied, nil
	}
	released := store.records.Release(ctx, key, attempt)
	return restored, &binding{s.options.Copies, s.cluster, since}, cmp.Or(err, released)
}
