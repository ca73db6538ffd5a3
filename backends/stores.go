// Package backends opens the stores that a coordinator is configured to use.
package backends

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/postgres"
	"github.com/pairdb/coordinator/backends/redis"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// Options choose a metadata store and an idempotency store.
type Options struct {
	// Either SQLite or Postgres keeps the metadata.
	SQLite   *sqlite.Options
	Postgres *postgres.Options

	// Badger or Redis keeps the responses of requests with an idempotency key. Both may be nil.
	Badger *badger.IdempotencyOptions
	Redis  *redis.Options
	// Previous chooses the idempotency store that the cluster is leaving, with the same metadata store, or is nil.
	Previous *Options
	// IdempotencyTTL is the TTL of the idempotency store. Lost receives a message when the store has lost records.
	IdempotencyTTL time.Duration
	Lost           func(message string)

	// InMemory keeps SQLite and Badger in memory, without files.
	InMemory bool
	// Wall is the clock by which Badger's records expire. The default is time.Now.
	Wall func() time.Time

	// NodeID is the node id to take. With coord.AutoNodeID, Open takes a free id.
	NodeID string
	// Opening is called when a store is about to be opened. ping fails unless the store is open,
	// responds and accepts writes. The function may be called at any time and concurrently.
	Opening func(store string, ping func(context.Context) error)
	// Admit, unless nil, gets the metadata store before the node id is taken. An error ends Open.
	Admit func(coord.Metadata) error
	// Waiting is called with the error each time that opening a store has failed and will be retried.
	Waiting func(doing string, err error)
	// Failed, unless nil, is called concurrently with the error of each periodic test write that fails.
	Failed func(doing string, err error)
}

// Metadata is a store of metadata and dirty ranges.
type Metadata interface {
	coord.Metadata
	coord.BacklogStore
	// Traffic returns how many transactions have begun, and how many bytes of
	// topologies were read and written.
	Traffic() (transactions, topologyBytes int64)
}

// Stores are the open stores of a coordinator. The fields must not be read before Open has returned.
type Stores struct {
	Metadata Metadata
	// Responses is nil unless Redis or Badger is configured. Records is the same store, before cluster version 9.
	Responses coord.Responses
	Records   *Records
	// Identity is zero if Postgres was unavailable.
	Identity coord.Identity
	// Previous is the store of Options.Previous, or nil.
	Previous *Records
	// Refusal is why Postgres has refused its first connection, or nil. Such a store behaves as in an outage.
	Refusal error

	metadataWrites, idempotencyWrites writeProbe
	// stopProbes ends the periodic test writes to the stores, and is nil until they have started.
	stopProbes context.CancelFunc
	probes     sync.WaitGroup

	mu   sync.Mutex // mu guards open and stopProbes.
	open struct {
		metadata coord.Metadata
		failure  error // failure is the error of the latest attempt to open a store.
	}
}

const (
	// identityTimeout is how long Open waits for another process with the same node id,
	// which may be a predecessor that is shutting down.
	// With Postgres, Open outwaits the lease of a dead process instead.
	identityTimeout = 10 * time.Second
	// briefWait is how long each step of Open waits for Postgres, before going on without it.
	briefWait = 3 * time.Second
	// retryMin and retryMax bound the backoff between attempts to open a store.
	retryMin = 250 * time.Millisecond
	retryMax = 5 * time.Second
)

// Open opens the stores and takes the node id. Postgres, Redis and Badger open in the background if they are
// unavailable. Open waits for SQLite until ctx ends, and fails at once if waiting would not help.
// Close must be called even after a failure.
func (s *Stores) Open(ctx context.Context, o Options) (err error) {
	waiting := o.Waiting
	o.Waiting = func(doing string, err error) {
		s.mu.Lock()
		s.open.failure = err
		s.mu.Unlock()
		waiting(doing, err)
	}
	o.Opening("metadata", s.pingMetadata)
	s.Metadata, err = Retry(ctx, o.Waiting, "open the metadata store", func() (Metadata, error) {
		return o.openMetadata(ctx, func(err error) { s.Refusal = err })
	})
	if err != nil {
		return fmt.Errorf("open the metadata store: %w", err)
	}
	s.mu.Lock()
	s.open.metadata = s.Metadata
	s.open.failure = nil
	s.mu.Unlock()
	if o.Admit != nil {
		if err := o.Admit(s.Metadata); err != nil {
			return err
		}
	}
	// The node id is taken before opening stores that only one process can open, because the error
	// about a node id in use names the other process.
	s.Identity, err = Retry(ctx, o.Waiting, "take a node id", func() (coord.Identity, error) {
		return o.identify(ctx, s.Metadata)
	})
	if err != nil {
		return err
	}
	s.Previous = s.previousRecords(&o)
	if o.Place() != coord.ClusterStore { // Otherwise the storage nodes' health is the store's.
		if s.Responses, err = o.openResponses(); err != nil {
			return err
		}
		s.Records = s.newRecords(&o, &o)
		o.Opening("idempotency", s.pingIdempotency)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startProbes(&o)
	return nil
}

// identify takes the node id. The result is the zero Identity if Postgres is unavailable.
func (o *Options) identify(ctx context.Context, store Metadata) (coord.Identity, error) {
	brief, cancel := context.WithTimeout(ctx, briefWait)
	defer cancel()
	// A release that does not support the cluster's version must stop before changing anything. Other errors
	// of reading the topology are reported later, by the engine.
	t, err := store.Topology(brief)
	if err = cmp.Or(err, coord.SupportedVersions().CheckEpoch(t.Epoch)); errors.Is(err, coord.ErrClusterVersion) {
		return coord.Identity{}, fmt.Errorf("open the metadata store: %w", err)
	}
	identity, err := store.AcquireIdentity(brief, o.NodeID)
	if errors.Is(err, coord.ErrNodeIDTaken) {
		wait := identityTimeout - briefWait
		if o.Postgres != nil {
			wait = postgres.IdentityLease
		}
		o.Waiting("take a node id", err)
		longer, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		identity, err = store.AcquireIdentity(longer, o.NodeID)
	}
	if err == nil || (o.Postgres != nil && errors.Is(err, coord.ErrMetadataUnavailable) && ctx.Err() == nil) {
		return identity, nil
	}
	return identity, fmt.Errorf("take node id %q (-node-id): %w", o.NodeID, err)
}

// name returns the name of this process's test writes and checkpoints. Two processes may safely have the same name.
func (s *Stores) name(o *Options) string {
	if id := cmp.Or(s.Identity.Writer.ID, o.NodeID); id != coord.AutoNodeID {
		return id
	}
	host, _ := os.Hostname() // An empty name is good enough.
	return "host/" + host
}

// startProbes starts periodic test writes to the stores, except for stores in memory, which refuse nothing, and Badger.
// Badger's Ping checks the free space instead, because a write would make every copy of an idle directory outdated.
func (s *Stores) startProbes(o *Options) {
	ctx, stop := context.WithCancel(context.Background())
	s.stopProbes = stop
	id := s.name(o)
	if o.SQLite == nil || !o.InMemory {
		s.metadataWrites.store = "metadata"
		s.metadataWrites.failed = o.Failed
		s.probes.Go(func() { s.metadataWrites.run(ctx, writeCheckpoint(s.Metadata, id)) })
	}
	if o.Redis != nil {
		s.idempotencyWrites.store = "idempotency"
		s.idempotencyWrites.failed = o.Failed
		write := func(ctx context.Context) error { return s.writeIdempotency(ctx, id) }
		s.probes.Go(func() { s.idempotencyWrites.run(ctx, write) })
	}
}

// Transient reports whether a start may succeed later: a store is unavailable, or other processes have yet to respond.
func Transient(err error) bool {
	kinds := []error{
		coord.ErrMetadataUnavailable, coord.ErrIdempotencyUnavailable, coord.ErrNotFounded, coord.ErrUnverified,
	}
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// Retry calls try again while its error is Transient, until ctx ends.
// waiting gets each failure. After an error the result is zero, so an interface never holds a nil pointer.
func Retry[T any](
	ctx context.Context, waiting func(doing string, err error), doing string, try func() (T, error),
) (none T, _ error) {
	retry := backoff.Backoff{First: retryMin, Limit: retryMax}
	for {
		value, err := try()
		if err == nil {
			return value, nil
		}
		if !Transient(err) || ctx.Err() != nil {
			return none, err
		}
		waiting(doing, err)
		backoff.Sleep(ctx, retry.Next())
	}
}

// ErrNoStore means that the options do not choose a store.
var ErrNoStore = errors.New("no store is configured")

func (o *Options) openMetadata(ctx context.Context, refused func(error)) (Metadata, error) {
	switch {
	case o.SQLite != nil && o.InMemory:
		return sqlite.OpenMemory(ctx)
	case o.SQLite != nil:
		return sqlite.Open(ctx, *o.SQLite)
	case o.Postgres != nil:
		database := *o.Postgres
		database.OpenWait = briefWait // The store connects in the background if Postgres is unavailable.
		database.Refused = refused
		return postgres.Open(ctx, database)
	}
	return nil, ErrNoStore
}

func (o *Options) openResponses() (coord.Responses, error) {
	if o.Redis != nil {
		store, err := redis.OpenResponses(*o.Redis)
		if err != nil {
			return nil, err
		}
		return store, nil
	}
	store, err := badger.NewResponses(o.badgerOptions())
	if err != nil {
		return nil, err
	}
	return store, nil
}

func (o *Options) badgerOptions() badger.IdempotencyOptions {
	options := *o.Badger
	options.Wall = o.Wall
	options.InMemory = o.InMemory
	return options
}

func (o *Options) openIdempotency(metadata Metadata) (coord.Idempotency, error) {
	switch {
	case o.Badger != nil:
		options := o.badgerOptions()
		if !o.InMemory {
			options.Checkpoints = metadata
		}
		return badger.OpenIdempotency(options)
	case o.Redis != nil:
		return redis.Open(*o.Redis)
	}
	return nil, ErrNoStore
}

var errNotOpen = errors.New("not open yet")

func (s *Stores) pingMetadata(ctx context.Context) error {
	s.mu.Lock()
	store := s.open.metadata
	failure := s.open.failure
	s.mu.Unlock()
	if store == nil {
		return cmp.Or(failure, errNotOpen)
	}
	return cmp.Or(store.Ping(ctx), s.metadataWrites.err())
}

// pingIdempotency pings the store in the role that it has.
func (s *Stores) pingIdempotency(ctx context.Context) error {
	ping := s.Responses.Ping
	_, isBadger := s.Responses.(*badger.Responses)
	switch {
	case s.Records.inUse():
		ping = s.Records.Ping
	case isBadger && !s.Records.closed.Load():
		return nil // The engine has yet to choose a role, and only one of them can have the directory open.
	}
	return cmp.Or(ping(ctx), s.idempotencyWrites.err())
}

// writeIdempotency is the test write for Redis, in the role that it has.
func (s *Stores) writeIdempotency(ctx context.Context, nodeID string) error {
	if s.Records.inUse() {
		return s.Records.with(func(coord.Idempotency) error {
			return writeRecords(s.Records.Opened().Idempotency, nodeID)(ctx)
		})
	}
	return s.Responses.Put(ctx, []coord.ResponseEntry{{Name: "probe/" + nodeID, Value: []byte{0}}})
}

// Close closes the stores that were opened, and releases the node id if the engine has not done so.
func (s *Stores) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopProbes != nil {
		s.stopProbes()
		s.probes.Wait()
	}
	var errs []error
	if s.Previous != nil {
		errs = append(errs, s.Previous.Close())
	}
	if s.Records != nil {
		errs = append(errs, s.Records.Close(), s.Responses.Close())
	}
	if s.Identity.Release != nil {
		errs = append(errs, s.Identity.Release())
	}
	if s.open.metadata != nil {
		errs = append(errs, s.open.metadata.Close())
	}
	return errors.Join(errs...)
}
