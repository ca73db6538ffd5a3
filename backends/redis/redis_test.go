package redis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	driver "github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// prefixes gives each store of a test its own keys.
var prefixes atomic.Uint64

// open returns a store that accepts the servers of tests, which do not sync.
func open(t testing.TB, opts Options) *Store {
	t.Helper()
	opts.MayLoseRecords = true
	return openAsGiven(t, opts)
}

func openAsGiven(t testing.TB, opts Options) *Store {
	t.Helper()
	if opts.KeyPrefix == "" {
		opts.KeyPrefix = fmt.Sprintf("test%d:", prefixes.Add(1))
	}
	s, err := Open(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { must.Succeed(t, s.Close()) })
	return s
}

func driverOf(s *Store) driver.UniversalClient { return s.client.(driverClient).driver }

func on(server *redistest.Server) Options { return Options{Addresses: []string{server.Addr()}} }

func attempt(n int) coord.AttemptID       { return coord.AttemptID{byte(n), byte(n >> 8), 1} }
func fingerprint(n int) coord.Fingerprint { return coord.Fingerprint{byte(n), byte(n >> 8), 2} }

func idempotentRequest(n int) coord.IdempotentRequest {
	return coord.IdempotentRequest{
		Tenant: "default", Key: fmt.Sprintf("cart-%06d", n), IdempotencyKey: fmt.Sprintf("b3c1f0aa-%d", n),
	}
}

func head(n int) coord.Head {
	h := coord.Head{
		Timestamp: 1_750_000_000_000_000_000 + int64(n), Writer: coord.Writer{ID: "coordinator-1", Incarnation: 7},
	}
	h.Clock = h.Clock.With("coordinator-1", 4, h.Timestamp).With("coordinator-2", 9, h.Timestamp-1_000_000_000)
	return h
}

func (s *Store) reserve(ctx context.Context, n int) (coord.IdempotencyRecord, error) {
	return s.Reserve(ctx, idempotentRequest(n), fingerprint(n), attempt(n), time.Minute)
}

// assign reserves and assigns record n.
func (s *Store) assign(ctx context.Context, n int) error {
	if _, err := s.reserve(ctx, n); err != nil {
		return err
	}
	record, err := s.AssignVersion(ctx, idempotentRequest(n), coord.Fingerprint{}, attempt(n), head(n), nil)
	if err == nil && (record.State != coord.RecordAssigned || record.Attempt != attempt(n)) {
		err = fmt.Errorf("record %d is in state %d of attempt %x", n, record.State, record.Attempt)
	}
	return err
}

// advance lets time pass for the records of a store. The clock is the server's; moving every
// end is the same.
func advance(t *testing.T, opts Options, d time.Duration) {
	shorten := func(ctx context.Context, server *driver.Client) error {
		keys, err := server.Keys(ctx, opts.KeyPrefix+"*").Result()
		for _, key := range keys {
			left, failure := server.PTTL(ctx, key).Result()
			if left > 0 { // a record without an end must stay
				failure = server.PExpire(ctx, key, left-d).Err()
			}
			err = errors.Join(err, failure)
		}
		return err
	}
	client := driverOf(open(t, opts))
	if cluster, ok := client.(*driver.ClusterClient); ok {
		must.Succeed(t, cluster.ForEachMaster(t.Context(), shorten))
	} else {
		must.Succeed(t, shorten(t.Context(), client.(*driver.Client)))
	}
}

func suite(opts Options) conformance.IdempotencySuite {
	return conformance.IdempotencySuite{
		Open: func(t *testing.T, ttl time.Duration) (coord.Idempotency, func(time.Duration)) {
			opts := opts
			opts.TTL = ttl
			s := open(t, opts)
			return s, func(d time.Duration) { advance(t, s.opts, d) }
		},
		Peer: func(t *testing.T, store coord.Idempotency) coord.Idempotency {
			return open(t, store.(*Store).opts)
		},
		Reopen: func(t *testing.T, store coord.Idempotency) coord.Idempotency {
			must.Succeed(t, store.Close())
			return open(t, store.(*Store).opts)
		},
	}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	conformance.Idempotency(t, suite(on(redistest.Start(t, redistest.Options{}))))
}

func TestTLSPasswordAndDatabase(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{TLS: true, Password: "open sesame"})
	opts := on(server)
	opts.Dial = (&tls.Dialer{Config: server.ClientTLS()}).DialContext
	opts.Password = secret.New("open sesame")
	opts.DB = 3
	s := open(t, opts)
	must.Succeed(t, s.assign(t.Context(), 1))
	must.Succeed(t, s.Ping(t.Context()))
	response, err := server.Do(t.Context(), "INFO", "keyspace")
	must.Succeed(t, err)
	if !strings.Contains(response.(string), "db3:keys=1") {
		t.Errorf("the record is not in database 3: %q", response)
	}
	opts.Dial = nil
	refused(t, func() error { return open(t, opts).assign(t.Context(), 2) })
}

func TestConformanceInACluster(t *testing.T) {
	t.Parallel()
	servers := redistest.StartCluster(t, 2)
	conformance.Idempotency(t, suite(Options{Addresses: []string{servers[0].Addr(), servers[1].Addr()}}))
}

func TestConformanceThroughASentinelWithAReplica(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Options{Password: "p"})
	redistest.Start(t, redistest.Options{Password: "p", ReplicaOf: primary})
	sentinel := redistest.StartSentinel(t, "records", primary)
	opts := on(sentinel)
	opts.MasterName = "records"
	opts.Password = secret.New("p")
	opts.WaitReplicas = 1
	conformance.Idempotency(t, suite(opts))
}

func TestOpenReportsEveryFault(t *testing.T) {
	_, err := Open(Options{
		Addresses: []string{"nowhere", "a:1"}, DB: 2, WaitReplicas: 1, Timeout: -1, KeyPrefix: "{x}",
		TTL: time.Microsecond,
	})
	if err == nil {
		t.Fatal("Open accepts it")
	}
	for _, want := range []string{
		`address "nowhere"`, "database 2", "cannot wait for replicas", "negative", "braces", "TTL",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not say %q: %v", want, err)
		}
	}
	if _, err := Open(Options{}); err == nil {
		t.Error("Open accepts no address")
	}
}

func TestInvalidArgumentsAreRejected(t *testing.T) {
	s := open(t, Options{Addresses: []string{"127.0.0.1:1"}})
	_, err := s.AssignVersion(t.Context(), idempotentRequest(1), coord.Fingerprint{}, attempt(1), coord.Head{}, nil)
	if !errors.Is(err, coord.ErrInvalidRequest) {
		t.Errorf("assignment of no version: %v", err)
	}
	err = s.Complete(t.Context(), idempotentRequest(1), head(1), coord.LevelDefault)
	if !errors.Is(err, coord.ErrInvalidRequest) {
		t.Errorf("complete without a level: %v", err)
	}
}

func TestClosedStoreRejects(t *testing.T) {
	s := open(t, on(redistest.Start(t, redistest.Options{})))
	must.Succeed(t, s.assign(t.Context(), 1))
	must.Succeed(t, s.Close())
	if _, err := s.reserve(t.Context(), 2); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Errorf("after Close: %v", err)
	}
	if err := s.Ping(t.Context()); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Errorf("ping after Close: %v", err)
	}
}

// refused asserts that a call fails because the store is unavailable.
func refused(t *testing.T, call func() error) {
	t.Helper()
	if err := call(); !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		t.Errorf("got error %v, want ErrIdempotencyUnavailable", err)
	}
}
