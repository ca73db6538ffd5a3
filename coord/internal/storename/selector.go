package storename

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// Options configures a Selector.
type Options struct {
	// Store is the store of the block "idempotency". Previous is the store of the block "previous_idempotency", or nil.
	// The topology decides which of the two is used.
	Store, Previous *Store
	// Former is nil unless the metadata store is Postgres.
	Former coord.FormerRecords
	// Overlap is how long the previous store is consulted after a change: the TTL, and the longest write.
	Overlap time.Duration
	// Nodes is the store on the storage nodes. It decides all requests with a stamp that AdmitStamp accepts, and all
	// others once coord.Topology.NodesDecide.
	Nodes      Copies
	AdmitStamp func(coord.Stamp) error
	// Prepare announces an assignment to the store on the storage nodes, and does not block.
	// It returns that store, for the further steps of this attempt only.
	Prepare func(coord.IdempotentRequest, coord.AttemptID) coord.Idempotency
}

// Selector leads each request to the store that decides the request. A Selector is safe for concurrent use.
type Selector struct {
	cluster   *cluster.Cluster
	options   Options
	former    *Store                // former has Options.Former, or is nil.
	rejection atomic.Pointer[error] // rejection is the result of the last check in Run, or nil.
	retire    sync.Once
}

// New returns a Selector. Run must be running for a previous store to be dropped, and for a lost name to be restored.
func New(c *cluster.Cluster, options Options) *Selector {
	s := &Selector{cluster: c, options: options}
	if options.Former != nil {
		s.former = NewStore(options.Former, coord.FormerStore)
	}
	return s
}

// Retire closes the configured stores, and returns once they are closed. The nodes must decide by then.
func (s *Selector) Retire() {
	s.retire.Do(func() {
		for _, store := range [...]*Store{s.options.Store, s.options.Previous} {
			if store != nil {
				s.cluster.Report(context.Background(), "close the idempotency records", store.records.Close())
			}
		}
	})
}

func nodesDecide(c *cluster.Cluster) bool { return c.View().Topology.NodesDecide() }

// first returns the store that is used while the topology names none.
func (s *Selector) first() *Store { return cmp.Or(s.options.Previous, s.options.Store) }

// known returns the configured stores that the topology names, without I/O.
// previous is nil unless a change is under way.
func (s *Selector) known(names *coord.IdempotencyStores) (current, previous *Store, ok bool) {
	if names.Current.ID == "" {
		return s.first(), nil, true
	}
	for _, store := range [...]*Store{s.options.Previous, s.options.Store, s.former} {
		if store.is(names.Current) {
			current = store
		} else if store.is(names.Previous) {
			previous = store
		}
	}
	return current, previous, current != nil && (previous != nil || names.Previous.ID == "")
}

// find is like known, but asks the stores for their names before giving up.
func (s *Selector) find(ctx context.Context, t *coord.Topology) (current, previous *Store, err error) {
	current, previous, ok := s.known(&t.Idempotency)
	if ok {
		return current, previous, nil
	}
	err = cmp.Or(s.options.Store.identify(ctx, t), s.options.Previous.identify(ctx, t))
	if current, previous, ok = s.known(&t.Idempotency); ok {
		return current, previous, nil
	}
	return nil, nil, cmp.Or(err, s.mismatch(&t.Idempotency))
}

// mismatch returns the error for a configuration that lacks a store that the topology names.
func (s *Selector) mismatch(names *coord.IdempotencyStores) error {
	for _, name := range []coord.StoreName{names.Current, names.Previous} {
		if InPostgres(name) {
			return fmt.Errorf("%w: %s", coord.ErrOtherIdempotencyStore, removedAdvice(name))
		}
	}

	want := names.Current.Place
	have := s.options.Store.place
	if names.Previous.ID != "" {
		want += " and, as previous_idempotency, " + names.Previous.Place
	}
	if s.options.Previous != nil {
		have += " and " + s.options.Previous.place
	}
	return fmt.Errorf("%w: the cluster uses %s, but this coordinator has %s",
		coord.ErrOtherIdempotencyStore, want, have)
}

// sealWriter marks a version as a seal, whose timestamp is the epoch of the change.
const sealWriter = coord.MovedSeal

// Prepare takes the place of Reserve for a blind attempt, whose assignment will find any record. It never blocks.
// Only the cluster store, which keeps no reservations, permits that. In all other cases, Prepare returns nil.
func (s *Selector) Prepare(key coord.IdempotentRequest, attempt coord.AttemptID) coord.Idempotency {
	if key.Stamp != 0 && s.options.AdmitStamp(key.Stamp) != nil {
		return nil // Reserve returns the error.
	}
	if key.Stamp != 0 || nodesDecide(s.cluster) {
		return s.options.Prepare(key, attempt)
	}

	names := &s.cluster.View().Topology.Idempotency
	store, previous, ok := s.known(names)
	if !ok || previous != nil || store.place != coord.ClusterStore {
		return nil
	}
	s.options.Prepare(key, attempt)
	return &binding{store.records, s.cluster, names.Since}
}

// Reserve is coord.Idempotency.Reserve in the store that decides the request. The attempt must take all further steps
// in the returned store. Reserve fails with coord.ErrOtherIdempotencyStore if this coordinator lacks a store that the
// topology names. Outside a change of the store, Reserve makes one call on the store.
func (s *Selector) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, lease time.Duration,
) (coord.IdempotencyRecord, coord.Idempotency, error) {
	if key.Stamp != 0 {
		if err := s.options.AdmitStamp(key.Stamp); err != nil {
			return coord.IdempotencyRecord{}, s.options.Nodes, err
		}
	} else if !nodesDecide(s.cluster) {
		record, store, err := s.reserveInNamed(ctx, key, fp, attempt, lease)
		if !nodesDecide(s.cluster) { // Otherwise the upgrade has ended meanwhile, and the store may be closed.
			return record, store, err
		}
	}
	record, err := s.options.Nodes.Reserve(ctx, key, fp, attempt, lease)
	return record, s.options.Nodes, err
}

// reserveInNamed is Reserve in the stores that the topology names.
func (s *Selector) reserveInNamed(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, lease time.Duration,
) (coord.IdempotencyRecord, coord.Idempotency, error) {
	for sealedAt := uint64(0); ; {
		t := &s.cluster.View().Topology
		if t.NodesDecide() {
			return coord.IdempotencyRecord{}, nil, nil // Reserve goes on.
		}
		since := t.Idempotency.Since
		store, previous, err := s.find(ctx, t)
		if err != nil {
			return coord.IdempotencyRecord{}, nil, err
		}

		// During a change, the former store is asked first, because it may have the request's record. If it has none,
		// it gets a seal, so that a coordinator that still uses it cannot run the request a second time.
		sealing := previous != nil && sealedAt != since
		if sealing {
			store = previous
		}
		record, err := store.records.Reserve(ctx, key, fp, attempt, lease)
		if err == nil && sealing && record.State == coord.RecordReserved && record.Attempt == attempt {
			record, err = store.records.AssignVersion(ctx, key, fp, attempt, coord.Head{
				Timestamp: int64(since), Writer: coord.Writer{ID: sealWriter},
			}, nil)
		}

		switch epoch := uint64(record.Version.Timestamp); {
		case err == nil && record.State == 0 && store == s.former:
			sealedAt = since // No coordinator adds a record there, so there is nobody to seal it against.
		case err != nil, record.State == 0:
			// A missing record means that the reservation expired before the seal was stored.
		case s.cluster.View().Topology.Idempotency.Since != since:
			// The nodes have told of a change. Their record may be only the copy of one that the new store decides.
		case record.Version.Writer.ID != sealWriter:
			return s.bind(ctx, store, since, key, attempt, record)
		case epoch > t.Epoch:
			if err = s.cluster.LearnRing(ctx, epoch); err != nil {
				err = fmt.Errorf("%w: the store was changed at epoch %d: %w",
					coord.ErrOtherIdempotencyStore, epoch, err)
			}
		case sealing && epoch == since:
			sealedAt = since
		default: // The seal is left from an earlier change, and the cluster has returned to the store since.
			err = store.records.Retract(ctx, key, record.Attempt, record.Version)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return coord.IdempotencyRecord{}, nil, err
		}
	}
}

// binding is the store in which an attempt has reserved or found its record.
type binding struct {
	coord.Idempotency
	cluster *cluster.Cluster
	since   uint64 // since is coord.IdempotencyStores.Since at the time of the reservation.
}

// AssignVersion treats a reservation as expired if the topology or a seal shows that the store was changed since,
// so that the attempt reserves again.
func (b *binding) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (coord.IdempotencyRecord, error) {
	if b.cluster.View().Topology.Idempotency.Since != b.since {
		return coord.IdempotencyRecord{}, nil
	}
	record, err := b.Idempotency.AssignVersion(ctx, key, fp, attempt, version, response)
	if record.Version.Writer.ID == sealWriter {
		record = coord.IdempotencyRecord{}
	}
	return record, err
}
