package backends

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// openPrevious opens the store that o.Previous chooses, if any, as s.Previous.
func (s *Stores) openPrevious(ctx context.Context, o *Options) error {
	if o.Previous == nil || o.Previous.Place() == coord.ClusterStore {
		return nil
	}
	previous := *o.Previous
	previous.Wall = o.Wall
	previous.InMemory = o.InMemory
	watched, err := s.openWatched(ctx, o, &previous, "open the previous idempotency store")
	if err == nil {
		s.Previous = watched
	}
	return err
}
