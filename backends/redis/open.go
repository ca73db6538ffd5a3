package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	driver "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
)

// Options say where Redis is and how it is used. Zero values take the defaults.
type Options struct {
	// Addresses are HOST:PORT. One is a single server. Several are nodes of a Redis
	// Cluster, which name the others. With MasterName they are Sentinels.
	Addresses  []string
	MasterName string // the name of the primary at the Sentinels
	Cluster    bool   // the one address is a node of a Redis Cluster

	Username, SentinelUsername string // default: Redis's default user
	Password, SentinelPassword secret.Value
	DB                         int         // number of the database; 0 with Cluster
	TLS                        *tls.Config // also for Sentinels; nil means no TLS
	// Dial, unless it is nil, connects to servers. It replaces TLS and DialTimeout.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// Timeout bounds a call, including waiting, connecting and retries. A call uses
	// most of it to wait for a server that restarts. Default 1 s.
	Timeout time.Duration
	// DialTimeout, ReadTimeout and WriteTimeout bound one attempt. Default Timeout.
	DialTimeout, ReadTimeout, WriteTimeout time.Duration
	// MaxRetries bounds the retries of a call that may have reached the server. Default
	// DefaultMaxRetries; negative means none.
	MaxRetries int
	// PoolSize bounds the connections to each node. Default DefaultPoolSize.
	PoolSize int
	// MinIdleConns is the number of idle connections to keep. Default 0.
	MinIdleConns int
	// MaxQueued bounds the calls that wait to be sent. Further calls fail at once.
	// Default 4,096.
	MaxQueued int

	// TTL is how long records are kept from RecordAssigned on. Default
	// coord.DefaultIdempotencyTTL.
	TTL time.Duration
	// KeyPrefix is the beginning of all Redis keys. Default "pairdb:idempotency:".
	KeyPrefix string
	// WaitReplicas is the number of replicas that must have an assigned version before it
	// is confirmed. Default 0. Not available with Cluster. See the package comment.
	WaitReplicas int

	// Warn, unless it is nil, is called with each setting of the server that may lose
	// records, when the store first finds it, and when it cannot check them. The store checks
	// at the start and then every minute. Calls do not overlap.
	Warn func(message string)
}

// Defaults of Options.
const DefaultMaxRetries, DefaultPoolSize = 3, 100

const (
	maxPrefixBytes = 64
	maxReplicas    = 100
)

// cluster reports whether the addresses are those of a Redis Cluster.
func (o *Options) cluster() bool { return o.MasterName == "" && (o.Cluster || len(o.Addresses) > 1) }

func (o *Options) setDefaults() {
	o.Timeout = cmp.Or(o.Timeout, time.Second)
	o.DialTimeout = cmp.Or(o.DialTimeout, o.Timeout)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, o.Timeout)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, o.Timeout)
	o.TTL = cmp.Or(o.TTL, coord.DefaultIdempotencyTTL)
	o.MaxRetries = max(cmp.Or(o.MaxRetries, DefaultMaxRetries), 0)
	o.PoolSize = cmp.Or(o.PoolSize, DefaultPoolSize)
	o.MaxQueued = cmp.Or(o.MaxQueued, 4096)
	o.KeyPrefix = cmp.Or(o.KeyPrefix, "pairdb:idempotency:")
}

// check reports all faults.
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
	fault(o.Timeout > 0 && o.DialTimeout > 0 && o.ReadTimeout > 0 && o.WriteTimeout > 0, "a timeout is negative")
	fault(o.TTL >= time.Millisecond, "the TTL is %s, want at least 1ms", o.TTL)
	fault(o.PoolSize > 0 && o.MinIdleConns >= 0 && o.MaxQueued > 0 && o.DB >= 0, "a size or the number of the database is negative")
	fault(o.WaitReplicas >= 0 && o.WaitReplicas <= maxReplicas, "cannot wait for %d replicas, want 0 to %d", o.WaitReplicas, maxReplicas)
	fault(len(o.KeyPrefix) <= maxPrefixBytes && !strings.ContainsAny(o.KeyPrefix, "{}"),
		"key prefix %q: want at most %d bytes, and no braces, which would put all records on one node of a cluster", o.KeyPrefix, maxPrefixBytes)
	if o.cluster() {
		fault(o.DB == 0, "database %d: a cluster has only database 0", o.DB)
		fault(o.WaitReplicas == 0, "a cluster cannot wait for replicas, because each of its nodes has its own")
	}
	return errors.Join(faults...)
}

// Store stores idempotency records in Redis. It implements coord.Idempotency and is
// safe for concurrent use.
type Store struct {
	opts   Options
	where  string // the addresses, in errors
	client driver.UniversalClient
	count  counters

	mu     sync.RWMutex // held shared to queue steps, exclusively to close the queues
	closed bool
	queues []chan *step

	stopWatch context.CancelFunc
	running   sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

var _ coord.Idempotency = (*Store)(nil)

// quiet disables the driver's log, which is one for the process and writes to standard
// error. The errors that the driver returns say the same.
var quiet = sync.OnceFunc(logging.Disable)

// Open returns a store. It does not wait for the server: calls fail until the server responds.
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
	}
	queues, senders := 1, singleSenders
	if opts.cluster() {
		queues, senders = clusterQueues, 1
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
	if opts.Warn != nil {
		s.running.Go(func() { s.watch(watching) })
	}
	return s, nil
}

// newClient returns a client that does not retry, apart from following one redirection
// in a cluster, and dialing a few times. After as many failed dials as PoolSize, the
// client only dials once a second.
func newClient(o *Options) driver.UniversalClient {
	shared := driver.UniversalOptions{
		Addrs: o.Addresses, MasterName: o.MasterName,
		Username: o.Username, Password: o.Password.Reveal(),
		SentinelUsername: o.SentinelUsername, SentinelPassword: o.SentinelPassword.Reveal(),
		DB: o.DB, TLSConfig: o.TLS, Dialer: o.Dial,
		DialTimeout: o.DialTimeout, ReadTimeout: o.ReadTimeout, WriteTimeout: o.WriteTimeout,
		ContextTimeoutEnabled: true,
		PoolTimeout:           o.Timeout,
		PoolSize:              o.PoolSize, MinIdleConns: o.MinIdleConns, PipelinePoolSize: -1,
		DialerRetries: 5, DialerRetryTimeout: dialPause, MaxRetries: -1, MaxRedirects: 1,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
	switch {
	case o.cluster():
		options := shared.Cluster()
		options.MinRetryBackoff, options.MaxRetryBackoff = -1, -1
		return driver.NewClusterClient(options)
	case o.MasterName != "":
		return driver.NewFailoverClient(shared.Failover())
	}
	return driver.NewClient(shared.Simple())
}

// Ping implements coord.Idempotency. In a cluster every primary must respond.
func (s *Store) Ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	err := s.eachPrimary(ctx, func(ctx context.Context, server driver.Cmdable, _ string) error {
		return server.Ping(ctx).Err()
	})
	if err != nil {
		return s.unavailable("ping", err)
	}
	return nil
}

// eachPrimary calls ask for each primary, in a cluster concurrently and with the
// primary's address.
func (s *Store) eachPrimary(ctx context.Context, ask func(ctx context.Context, server driver.Cmdable, address string) error) error {
	if cluster, ok := s.client.(*driver.ClusterClient); ok {
		return cluster.ForEachMaster(ctx, func(ctx context.Context, server *driver.Client) error {
			return ask(ctx, server, server.Options().Addr)
		})
	}
	return ask(ctx, s.client, "")
}

func (s *Store) unavailable(what string, err error) error {
	return fmt.Errorf("%w: %s (Redis at %s): %w", coord.ErrIdempotencyUnavailable, what, s.where, err)
}

// Close implements coord.Idempotency. It finishes waiting calls, for at most Timeout,
// and rejects new ones. Further calls of Close do nothing.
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
