package backends

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/backends/rollback"
	"github.com/pairdb/coordinator/coord"
)

// openPrevious opens the store that o.Previous chooses, if any, as s.Previous.
func (s *Stores) openPrevious(ctx context.Context, o *Options) error {
	if o.Previous == nil || o.Previous.Place() == coord.ClusterStore {
		return nil
	}
	previous := *o.Previous
	previous.Wall, previous.InMemory, previous.refused = o.Wall, o.InMemory, o.refused
	store, err := Retry(ctx, o.Waiting, "open the previous idempotency store", func() (coord.Idempotency, error) {
		return previous.openIdempotency(ctx, s.Metadata)
	})
	if err != nil {
		return fmt.Errorf("open the previous idempotency store: %w", err)
	}
	s.Previous = rollback.Watch(rollback.Options{
		Store: store, TTL: o.IdempotencyTTL, Wall: o.Wall, Checkpoints: s.Metadata,
		NodeID: s.name(o) + o.samplesOf(&previous), Warn: o.Lost,
	})
	return nil
}

// samplesOf returns what distinguishes the saved samples of a store's records while two stores are configured.
// Samples that were looked up in the other store would be reported as lost.
func (o *Options) samplesOf(store *Options) string {
	if o.Previous == nil {
		return ""
	}
	return "/" + store.Place()
}
