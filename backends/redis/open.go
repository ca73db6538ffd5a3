package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
)

// Options configure a Store. Zero values take the defaults.
type Options struct {
	// Addresses are HOST:PORT. One address names a single server, and several addresses name some nodes of a
	// Redis Cluster. With MasterName, the addresses name Sentinels.
	Addresses  []string
	MasterName string // MasterName is the name of the primary at the Sentinels.
	Cluster    bool   // Cluster says that a single address is a node of a Redis Cluster.

	Username                   string // An empty name selects Redis's default user.
	Password, SentinelPassword secret.Value
	DB                         int // DB is the number of the database, and must be 0 with Cluster.
	// PasswordFile names a file that is read for each new connection, and replaces Password.
	PasswordFile string
	// A non-nil Dial connects to servers and Sentinels, for example with TLS.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// Timeout bounds a call, including queueing, connecting and retries. A call waits for a restarting server for
	// most of Timeout. The default is 1 s.
	Timeout time.Duration
	// MaxRetries bounds the retries of a call that may have reached the server. The default is DefaultMaxRetries,
	// and a negative number disables retries.
	MaxRetries int
	// PoolSize bounds the connections to each node. The default is DefaultPoolSize.
	PoolSize int
	// MinIdleConns is the number of idle connections to keep.
	MinIdleConns int
	// MaxQueued bounds the calls that wait to be sent. Further calls fail at once. No tenant gets all places.
	// The default is 4,096.
	MaxQueued int

	// TTL is how long a record is kept once the request's write has a version.
	// The default is coord.DefaultIdempotencyTTL.
	TTL time.Duration
	// KeyPrefix is the beginning of all Redis keys. The default is "pairdb:idempotency:".
	KeyPrefix string
	// WaitReplicas is how many Redis replicas must have a record with the write's version before the write proceeds.
	// WaitReplicas is not available with Cluster. The package comment explains the trade-off.
	WaitReplicas int

	// MayLoseRecords accepts a server that can forget a confirmed record. Otherwise all calls to such a server fail.
	MayLoseRecords bool

	// A non-nil Warn is called once for each problem with the server's settings. Calls of Warn do not overlap.
	Warn func(message string)
}

// DefaultMaxRetries and DefaultPoolSize are the defaults of Options.MaxRetries and Options.PoolSize.
const DefaultMaxRetries, DefaultPoolSize = 3, 100

const (
	maxPrefixBytes = 64
	maxReplicas    = 100
)

// cluster reports whether the addresses belong to a Redis Cluster.
func (o *Options) cluster() bool { return o.MasterName == "" && (o.Cluster || len(o.Addresses) > 1) }

func (o *Options) setDefaults() {
	o.Timeout = cmp.Or(o.Timeout, time.Second)
	o.TTL = cmp.Or(o.TTL, coord.DefaultIdempotencyTTL)
	o.MaxRetries = max(cmp.Or(o.MaxRetries, DefaultMaxRetries), 0)
	o.PoolSize = cmp.Or(o.PoolSize, DefaultPoolSize)
	o.MaxQueued = cmp.Or(o.MaxQueued, 4096)
	o.KeyPrefix = cmp.Or(o.KeyPrefix, "pairdb:idempotency:")
}

// check reports all invalid options.
func (o *Options) check() error {
	var faults []error
	fault := func(ok bool, format string, args ...any) {
		if !ok {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	fault(len(o.Addresses) > 0, "no address is given")
	for _, address := range o.Addresses {
		_, _, err := net.SplitHostPort(address)
		fault(err == nil, "address %q: want HOST:PORT", address)
	}
	fault(o.Timeout > 0, "a timeout is negative")
	fault(o.TTL >= time.Millisecond, "the TTL is %s, want at least 1ms", o.TTL)
	fault(o.PoolSize > 0 && o.MinIdleConns >= 0 && o.MaxQueued > 0 &&
		o.DB >= 0, "a size or the number of the database is negative")
	fault(o.WaitReplicas >= 0 && o.WaitReplicas <= maxReplicas, "cannot wait for %d replicas, want 0 to %d",
		o.WaitReplicas, maxReplicas)
	fault(len(o.KeyPrefix) <= maxPrefixBytes && !strings.ContainsAny(o.KeyPrefix, "{}"),
		"key prefix %q: want at most %d bytes, and no braces, which would put all records on one node of a cluster",
		o.KeyPrefix, maxPrefixBytes)
	if o.cluster() {
		fault(o.DB == 0, "database %d: a cluster has only database 0", o.DB)
		fault(o.WaitReplicas == 0, "a cluster cannot wait for replicas, because each of its nodes has its own")
	}
	return errors.Join(faults...)
}

// Store implements coord.Idempotency in Redis. A Store is safe for concurrent use.
type Store struct {
	opts   Options
	where  string // where lists the server's addresses, for error messages.
	client client
	count  counters
	// refusal is set while the last check has found that the server can lose records.
	refusal atomic.Pointer[refusedError]

	mu     sync.RWMutex // mu is read-locked to send on one of the queues, and locked by Close.
	closed bool
	queues []chan *step
	shares shares

	stopWatch context.CancelFunc
	running   sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

// quiet disables the driver's process-wide log, which would repeat the returned errors on standard error.
var quiet = sync.OnceFunc(logging.Disable)

// Open returns a store without waiting for the server. Calls fail until the server responds.
func Open(opts Options) (*Store, error) {
	opts.setDefaults()
	if err := opts.check(); err != nil {
		return nil, fmt.Errorf("open idempotency store in Redis: %w", err)
	}
	quiet()
	s := &Store{
		opts:   opts,
		where:  strings.Join(opts.Addresses, ","),
		client: newClient(&opts),
		shares: shares{calls: map[share]int{}},
	}
	queues := 1
	senders := singleSenders
	if opts.cluster() {
		queues = clusterQueues
		senders = 1
	}
	for range queues {
		queue := make(chan *step, max(opts.MaxQueued/queues, 1))
		s.queues = append(s.queues, queue)
		for range senders {
			s.running.Go(func() { s.send(queue) })
		}
	}
	watching, stop := context.WithCancel(context.Background())
	s.stopWatch = stop
	s.running.Go(func() { s.watch(watching) })
	return s, nil
}

// Ping implements coord.Idempotency. In a cluster every primary must respond.
func (s *Store) Ping(ctx context.Context) error {
	if refusal := s.refusal.Load(); refusal != nil {
		return s.unavailable("ping", refusal)
	}
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	if err := s.client.ping(ctx); err != nil {
		return s.unavailable("ping", err)
	}
	return nil
}

func (s *Store) unavailable(what string, err error) error {
	return fmt.Errorf("%w: %s (Redis at %s): %w", coord.ErrIdempotencyUnavailable, what, s.where, err)
}

// Close implements coord.Idempotency. Close finishes waiting calls, for at most Timeout, and rejects new calls.
// Further calls of Close do nothing.
func (s *Store) Close() error {
	s.closeOnce.Do(func() {
		s.mu.Lock()
		s.closed = true
		for _, queue := range s.queues {
			close(queue)
		}
		s.mu.Unlock()
		s.stopWatch()
		s.running.Wait()
		if err := s.client.Close(); err != nil {
			s.closeErr = fmt.Errorf("close idempotency store in Redis: %w", err)
		}
	})
	return s.closeErr
}
