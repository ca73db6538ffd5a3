package cluster

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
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
//   - The lease on the node id may be lost (coord.Identity.Lost). Writes continue, because another process
//     that takes the id has another incarnation. The id is acquired again when the metadata store responds.
//   - The wall clock has jumped back so far that replicas would reject the timestamps of the hybrid logical
//     clock (HLC), which never goes back. With a new incarnation, the HLC can start again from the wall clock.
//
// A coordinator that starts without the store, or finds its id taken, is provisional until the store grants an id.
// A provisional identity has the incarnation 0, and its versions carry a random incarnation (see randomWriter).
type Identity struct {
	options   *Options
	catalog   *catalog.Catalog
	hlc       *protocol.HLC
	report    func(ctx context.Context, what string, err error)
	startedAt time.Time
	nonce     string // nonce is random, and tells apart processes that have the same id.

	mu    sync.Mutex // mu guards the fields below.
	taken error
	held  coord.Identity
}

// versionWriter returns the id that this coordinator puts into its versions. A metadata store that is restored
// from a backup repeats incarnation numbers, so versionWriter appends 32 random bits to the incarnation.
func versionWriter(w coord.Writer) coord.Writer {
	w.Incarnation = w.Incarnation<<32 | uint64(rand.Uint32())
	return w
}

// randomWriter returns a writer that is unique without the metadata store. Regular incarnations never reach bit 62.
func randomWriter(id string) coord.Writer {
	return coord.Writer{ID: id, Incarnation: 1<<62 | rand.Uint64()>>2}
}

// firstWriter gives the options a provisional identity if they have none, and returns the writer for the HLC.
func firstWriter(o *Options) coord.Writer {
	if o.Identity.Writer.ID != "" {
		return versionWriter(o.Identity.Writer)
	}
	o.Identity = provisionalIdentity(o)
	return randomWriter(o.Identity.Writer.ID)
}

// provisionalIdentity depends only on the configured id and the address, so restarts do not lengthen vector clocks.
func provisionalIdentity(o *Options) coord.Identity {
	id := fmt.Sprintf("provisional-%08x", crc32.ChecksumIEEE([]byte(o.NodeID+" "+o.GRPCAddress)))
	return coord.Identity{Writer: coord.Writer{ID: id}}
}

// identityRetry is the pause between attempts to acquire the coordinator's node id again.
const (
	identityRetry   = 500 * time.Millisecond
	identityTimeout = 2 * time.Second
)

// Writer returns the current node id and incarnation.
func (k *Identity) Writer() coord.Writer { return k.current().Writer }

func (k *Identity) current() coord.Identity {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.held
}

// Provisional reports whether the metadata store has not yet granted this process a node id.
func (k *Identity) Provisional() bool { return k.Writer().Incarnation == 0 }

// Taken returns a coord.ErrNodeIDTaken while this process waits for a configured id that another process holds.
func (k *Identity) Taken() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.taken
}

// Name returns a name that no other running process uses. The name is the node id, but is random while the id is
// provisional, and while the metadata store is down or fenced, because another process may then get the id unnoticed.
func (k *Identity) Name() string {
	if w := k.Writer(); w.Incarnation != 0 && !k.catalog.Reader().StoreDown() {
		return w.ID
	}
	return "provisional-" + k.nonce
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
func (k *Identity) run(ctx context.Context) {
	for ctx.Err() == nil {
		if !k.Provisional() {
			why := "the node id may be held by another process"
			select {
			case <-ctx.Done():
				return
			case <-k.current().Lost:
				k.catalog.Distrust()
			case <-k.hlc.Stuck:
				why = "the wall clock has jumped back"
				k.hlc.Reincarnate(randomWriter(k.Writer().ID)) // Writes must not wait for the store.
			}
			k.report(ctx, "keep node id", fmt.Errorf("%s: acquiring a new incarnation", why))
		}
		k.renew(ctx)
	}
}

// renew acquires the node id again, or for the first time, unless ctx ends. If another process holds the id, renew
// takes a free id under coord.AutoNodeID, and otherwise waits for the id with a provisional identity.
func (k *Identity) renew(ctx context.Context) {
	id := k.Writer().ID
	if k.Provisional() {
		id = k.options.NodeID
	}
	_ = k.Release() // An error does not matter: the node id is already lost, or is acquired again below.

	for ctx.Err() == nil {
		bounded, cancel := context.WithTimeout(ctx, identityTimeout)
		identity, err := k.options.Metadata.AcquireIdentity(bounded, id)
		cancel()
		if err == nil {
			k.hold(identity, versionWriter(identity.Writer), nil)
			// An upgrade must see this coordinator as soon as possible.
			k.report(ctx, "announce this coordinator", k.record(ctx, announcementTTL))
			return
		}

		if errors.Is(err, coord.ErrNodeIDTaken) {
			k.report(ctx, "take node id", err)
			id = k.options.NodeID
			if id != coord.AutoNodeID && k.Taken() == nil {
				// Two processes with the same writer could issue one version for different values.
				identity = provisionalIdentity(k.options)
				k.hold(identity, randomWriter(identity.Writer.ID), err)
			}
		}

		select {
		case <-time.After(identityRetry):
		case <-k.hlc.Stuck:
			k.hlc.Reincarnate(randomWriter(k.Writer().ID))
		case <-ctx.Done():
		}
	}
}

// hold replaces the identity, and the writer of new versions.
func (k *Identity) hold(identity coord.Identity, writer coord.Writer, taken error) {
	k.mu.Lock()
	was := k.held.Writer.ID
	k.held = identity
	k.taken = taken
	k.mu.Unlock()
	k.hlc.Reincarnate(writer)
	if f := k.options.Events.Renamed; f != nil && writer.ID != was {
		f(writer.ID)
	}
}
