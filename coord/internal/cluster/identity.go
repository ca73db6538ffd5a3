package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/catalog"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Identity holds the coordinator's node id and incarnation, and announces the coordinator in the metadata
// store. It is safe for concurrent use. Identity acquires a new incarnation in two cases:
//
//   - The lock on the node id may be lost (coord.Identity.Lost). Writes continue, because another process
//     that takes the id has another incarnation. The id is acquired again when the metadata store responds.
//   - The wall clock has jumped back so far that replicas would reject the timestamps of the hybrid logical
//     clock (HLC), which never goes back. With a new incarnation, the HLC can start again from the wall clock.
type Identity struct {
	options   *Options
	catalog   *catalog.Catalog
	hlc       *protocol.HLC
	report    func(ctx context.Context, what string, err error)
	startedAt time.Time

	mu   sync.Mutex // mu guards held.
	held coord.Identity
}

// versionWriter returns the id with which this coordinator stamps its writes. A metadata store that is restored
// from a backup repeats incarnation numbers, so versionWriter appends 32 random bits to the incarnation.
func versionWriter(w coord.Writer) coord.Writer {
	w.Incarnation = w.Incarnation<<32 | uint64(rand.Uint32())
	return w
}

// identityRetry is the pause between attempts to acquire the coordinator's node id again.
const (
	identityRetry   = 500 * time.Millisecond
	identityTimeout = 2 * time.Second
)

// Writer returns the current node id and incarnation.
func (k *Identity) Writer() coord.Writer {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.held.Writer
}

func (k *Identity) lost() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.held.Lost
}

// Release gives the node id back.
func (k *Identity) Release() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.held.Release == nil {
		return nil
	}
	return k.held.Release()
}

// run renews the identity when necessary, until ctx ends.
func (k *Identity) run(ctx context.Context, fail func(error)) {
	for {
		why := "the node id may be held by another process"
		select {
		case <-ctx.Done():
			return
		case <-k.lost():
		case <-k.hlc.Stuck:
			why = "the wall clock has jumped back"
		}
		k.report(ctx, "keep node id", fmt.Errorf("%s: acquiring a new incarnation", why))
		if err := k.renew(ctx); err != nil {
			if ctx.Err() == nil {
				fail(err)
			}
			return
		}
	}
}

// renew acquires the node id again. If another process holds the id, renew takes a free id under
// Options.AutoNodeID, and fails otherwise.
func (k *Identity) renew(ctx context.Context) error {
	was := k.Writer().ID
	id := was
	_ = k.Release() // An error does not matter: the node id is already lost, or is acquired again below.
	for {
		bounded, cancel := context.WithTimeout(ctx, identityTimeout)
		identity, err := k.catalog.AcquireIdentity(bounded, id)
		cancel()
		switch {
		case err == nil:
			k.mu.Lock()
			k.held = identity
			k.mu.Unlock()
			k.hlc.Reincarnate(versionWriter(identity.Writer))
			if f := k.options.Events.Renamed; f != nil && identity.Writer.ID != was {
				f(identity.Writer.ID)
			}
			return nil
		case errors.Is(err, coord.ErrNodeIDTaken) && k.options.AutoNodeID && id != coord.AutoNodeID:
			k.report(ctx, "keep node id", fmt.Errorf("taking a free one: %w", err))
			id = coord.AutoNodeID
			continue
		case errors.Is(err, coord.ErrNodeIDTaken), ctx.Err() != nil:
			return fmt.Errorf("acquire node id %q again: %w", id, err)
		}
		timer := time.NewTimer(identityRetry)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
	}
}
