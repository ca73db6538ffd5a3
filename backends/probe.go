package backends

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// probeInterval is the pause after a successful test write to a store, and probeRetry the pause after a failed one.
	probeInterval = 5 * time.Second
	probeRetry    = time.Second
	// probeTimeout is how long a test write, which checks that a store accepts writes, may take.
	probeTimeout = 4 * time.Second
)

// writeProbe finds out whether a store accepts writes, because a store that is full, read-only or without a
// required standby still responds to pings. One write is in flight at most. A writeProbe is safe for concurrent use.
type writeProbe struct {
	store  string
	failed func(doing string, err error) // failed is Options.Failed.

	mu      sync.Mutex
	began   time.Time // began is when the test write in flight began, or zero.
	failure error     // failure is the error of the last test write to the store, or nil.
}

// run repeats the given test write to a store until ctx ends, and remembers the last result.
func (p *writeProbe) run(ctx context.Context, write func(context.Context) error) {
	for pause := probeRetry; backoff.Sleep(ctx, pause); {
		p.mu.Lock()
		p.began = time.Now()
		p.mu.Unlock()
		bounded, cancel := context.WithTimeout(ctx, probeTimeout)
		err := write(bounded)
		cancel()
		p.mu.Lock()
		p.began = time.Time{}
		p.failure = err
		p.mu.Unlock()
		if err != nil && ctx.Err() == nil && p.failed != nil {
			p.failed("write to the "+p.store+" store", err)
		}
		pause = probeInterval
		if err != nil {
			pause = probeRetry
		}
	}
}

// err returns coord.ErrWritesRefused if the last write has failed, or if a write hangs beyond the timeout.
func (p *writeProbe) err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.failure != nil:
		return fmt.Errorf("%w: %w", coord.ErrWritesRefused, p.failure)
	case !p.began.IsZero() && time.Since(p.began) > probeTimeout:
		return fmt.Errorf("%w: no commit within %v", coord.ErrWritesRefused, probeTimeout)
	}
	return nil
}

// writeCheckpoint returns a test write for the metadata store, which saves a checkpoint and removes it again.
func writeCheckpoint(store coord.Checkpoints, nodeID string) func(context.Context) error {
	name := "probe/" + nodeID
	return func(ctx context.Context) error {
		if err := store.SaveCheckpoint(ctx, name, []byte{1}); err != nil {
			return err
		}
		return store.SaveCheckpoint(ctx, name, nil)
	}
}

// writeRecords returns a test write for an idempotency store, which reserves, fills and removes one record in each
// shard. Every run uses the same records and attempt id, and so also removes what an interrupted run has left.
// The records belong to no tenant.
func writeRecords(store coord.Idempotency, nodeID string) func(context.Context) error {
	const candidates = 256 // This many keys are enough to hit each of a store's few dozen shards.
	keys := map[int]coord.IdempotentRequest{}
	for i := range candidates {
		key := coord.IdempotentRequest{Key: "probe/" + nodeID, IdempotencyKey: strconv.Itoa(i)}
		shard := 0
		if sharded, ok := store.(interface {
			Shard(coord.IdempotentRequest) int
		}); ok {
			shard = sharded.Shard(key)
		}
		keys[shard] = key
	}
	attempt := coord.AttemptID{1}
	version := coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "probe"}}
	return func(ctx context.Context) error {
		for _, key := range keys {
			if _, err := store.Reserve(ctx, key, coord.Fingerprint{}, attempt, probeTimeout); err != nil {
				return err
			}
			if _, err := store.AssignVersion(ctx, key, coord.Fingerprint{}, attempt, version, nil); err != nil {
				return err
			}
			if err := store.Retract(ctx, key, attempt, version); err != nil {
				return err
			}
		}
		return nil
	}
}
