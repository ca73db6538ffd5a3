package parity

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

const (
	// documents is how many large values a watch gets. They are twice what the coordinator caches for watches.
	documents = 64
	// documentRate is a byte rate of eight documents a second.
	documentRate = 8 * largeBytes
	// slowMessage is how long a slow consumer takes for a message. All documents must arrive before the first heartbeat
	// of a watch over many tenants, which would wait for a mutex, and so stop the virtual time.
	slowMessage = 60 * time.Millisecond
)

var errWatchedEnough = errors.New("the test has seen enough")

// documentWatch watches the prefix "doc/" with its values, until ctx ends or receive fails.
type documentWatch func(ctx context.Context, token string, receive func(*pb.WatchKeysResponse) error) error

func (s *scale) watchOneTenant(ctx context.Context, token string, receive func(*pb.WatchKeysResponse) error) error {
	req := &pb.WatchKeysRequest{TenantId: cluster.Tenant, Prefix: "doc/", IncludeValues: true, ResumeToken: token}
	return s.gate.Watch(ctx, req, receive)
}

func (s *scale) watchAllTenants(ctx context.Context, token string, receive func(*pb.WatchKeysResponse) error) error {
	req := &pb.WatchTenantsRequest{Tenants: "*", Prefix: "doc/", IncludeValues: true}
	if token != "" {
		req.ResumeTokens = map[string]string{cluster.Tenant: token}
	}
	return s.gate.WatchTenants(ctx, req, entry.SmallValues, func(event entry.TenantEvent) error {
		if event.Update == nil {
			return nil
		}
		return receive(event.Update)
	})
}

// storeDocuments returns a resume token from before the documents.
func (s *scale) storeDocuments(count int) (token string) {
	err := s.watchOneTenant(s.Context(), "", func(update *pb.WatchKeysResponse) error {
		token = update.ResumeToken
		if token == "" {
			return nil
		}
		return errWatchedEnough
	})
	if !errors.Is(err, errWatchedEnough) {
		s.t.Fatal(err)
	}
	s.store(coord.TypeString, []byte(largeText), numbered("doc/", count)...)
	return token
}

// consume receives a number of documents, and takes some time for each message. It returns their size.
func (s *scale) consume(watch documentWatch, token string, count int, delay time.Duration) (delivered int64) {
	ctx, cancel := context.WithTimeout(s.Context(), 10*time.Minute)
	defer cancel()
	err := watch(ctx, token, func(update *pb.WatchKeysResponse) error {
		for _, change := range update.Changes {
			delivered += int64(len(change.Value))
		}
		if delivered >= int64(count)*largeBytes {
			return errWatchedEnough
		}
		time.Sleep(delay)
		return nil
	})
	if !errors.Is(err, errWatchedEnough) {
		s.t.Errorf("the watch has ended after %d bytes: %v", delivered, err)
	}
	return delivered
}

// withEachWatch stores the documents, and calls test for both kinds of watches, with a listing and with changes.
func (s *scale) withEachWatch(test func(name string, watch documentWatch, token string)) {
	token := s.storeDocuments(documents)
	for name, watch := range map[string]documentWatch{"one tenant": s.watchOneTenant, "all": s.watchAllTenants} {
		test("the listing of "+name, watch, "")
		time.Sleep(5 * time.Second) // The tenant pays what is left.
		test("the changes of "+name, watch, token)
		time.Sleep(5 * time.Second)
	}
}

// expectFewReads fails if the nodes have sent over 1.5 times what was delivered.
func (s *scale) expectFewReads(name string, fetched, delivered int64) {
	s.t.Helper()
	ratio := float64(fetched) / float64(delivered)
	s.t.Logf("%s: the nodes have sent %.2f times the %d bytes that were delivered", name, ratio, delivered)
	if ratio > 1.5 {
		s.t.Fail()
	}
}

// repeat calls step at an interval, until stop is called.
func (s *scale) repeat(interval time.Duration, step func()) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			step()
			time.Sleep(interval)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func TestWatchWithAByteRateReadsEachValueOnce(t *testing.T) {
	t.Parallel()
	withScale(t, documentRate, func(s *scale) {
		s.withEachWatch(func(name string, watch documentWatch, token string) {
			var delivered int64
			got := s.weigh(func() { delivered = s.consume(watch, token, documents, 0) })
			s.expectFewReads(name, got.fetched, delivered)
		})
	})
}

func TestWatchWithASlowConsumerReadsEachValueOnce(t *testing.T) {
	t.Parallel()
	withScale(t, coord.NoLimit, func(s *scale) {
		s.withEachWatch(func(name string, watch documentWatch, token string) {
			var delivered int64
			got := s.weigh(func() { delivered = s.consume(watch, token, documents, slowMessage) })
			s.expectFewReads(name, got.fetched, delivered)
		})
	})
}

// The change logs have no sizes, so the small values mislead the watch.
func TestWatchKeepsValuesThatAreLargerThanExpected(t *testing.T) {
	t.Parallel()
	withScale(t, coord.NoLimit, func(s *scale) {
		token := s.storeDocuments(0)
		s.Fill("doc/small/", 100, "v")
		s.store(coord.TypeString, []byte(largeText), numbered("doc/", documents)...)
		var delivered int64
		got := s.weigh(func() { delivered = s.consume(s.watchOneTenant, token, documents, slowMessage) })
		s.expectFewReads("changes", got.fetched, delivered)
	})
}

func TestWatchLeavesValuesOnTheNodesThatAreFarLargerThanExpected(t *testing.T) {
	t.Parallel()
	withScale(t, coord.NoLimit, func(s *scale) {
		const count, size = 16, 4 * largeBytes
		token := s.storeDocuments(0)
		s.Fill("doc/small/", 100, "v")
		s.store(coord.TypeString, make([]byte, size), numbered("doc/", count)...)

		var delivered, mostAhead int64
		before := s.fetched.Load()
		_ = s.watchOneTenant(s.Context(), token, func(update *pb.WatchKeysResponse) error {
			time.Sleep(slowMessage)
			mostAhead = max(mostAhead, s.fetched.Load()-before-delivered)
			for _, change := range update.Changes {
				if len(change.Value) == 0 {
					t.Errorf("%s has no value", change.Key)
				}
				delivered += int64(len(change.Value))
			}
			if delivered >= count*size {
				return errWatchedEnough
			}
			return nil
		})
		if delivered < count*size || mostAhead > 5<<20 {
			t.Errorf("the watch has delivered %d bytes, and has been %d bytes ahead", delivered, mostAhead)
		}
	})
}

func TestWatchReadsNoVersionThatItsSlowConsumerSkips(t *testing.T) {
	t.Parallel()
	withScale(t, coord.NoLimit, func(s *scale) {
		defer s.repeat(15*time.Millisecond, func() { s.Put("doc/busy", largeText) })()
		var delivered int64
		got := s.weigh(func() { delivered = s.consume(s.watchOneTenant, "", 8, 40*time.Millisecond) })
		s.expectFewReads("a busy key", got.fetched, delivered)
	})
}

func TestWatchCountsWhatItReadsAheadAsMemory(t *testing.T) {
	t.Parallel()
	withScale(t, coord.NoLimit, func(s *scale) {
		s.storeDocuments(documents)
		var counted int64
		got := s.weigh(func() {
			_ = s.watchOneTenant(s.Context(), "", func(*pb.WatchKeysResponse) error {
				time.Sleep(10 * time.Second)
				counted = s.gate.Limiter().Bytes()
				return errWatchedEnough
			})
		})
		if got.fetched > 4<<20 || counted < got.fetched {
			s.t.Errorf("the watch has read %d bytes, and %d count as memory", got.fetched, counted)
		}
	})
}

func TestWatchLeavesHalfOfTheByteRate(t *testing.T) {
	t.Parallel()
	const rate = 2 * largeBytes
	withScale(t, rate, func(s *scale) {
		s.store(coord.TypeString, make([]byte, rate/21), "own")
		token := s.storeDocuments(8)
		defer s.repeat(time.Second/10, func() {
			_, err := s.gate.Read(s.Context(), &entry.KeyRequest{Tenant: cluster.Tenant, Key: "own"})
			if err != nil {
				s.t.Errorf("the tenant's own read: %v", err)
			}
		})()
		s.consume(s.watchAllTenants, "", 8, 0)
		time.Sleep(10 * time.Second)
		s.consume(s.watchOneTenant, token, 8, 0)
	})
}

// headsFail is a replica that returns values, but lets no read reach a quorum.
type headsFail struct{ coord.Replica }

func (n headsFail) Do(call *coord.Call) {
	if call.Kind == coord.CallHead {
		call.Finish(coord.ErrReplicaRejected)
		return
	}
	n.Replica.Do(call)
}

func TestWatchPaysForReadsThatFail(t *testing.T) {
	t.Parallel()
	withScale(t, documentRate, func(s *scale) {
		const seconds = 5
		token := s.storeDocuments(32)
		for _, n := range s.Nodes() {
			n.Intercept(weighed{headsFail{n.Store()}, s})
		}
		ctx, cancel := context.WithTimeout(s.Context(), seconds*time.Second)
		defer cancel()
		got := s.weigh(func() {
			_ = s.watchOneTenant(ctx, token, func(update *pb.WatchKeysResponse) error {
				if len(update.Changes) > 0 {
					s.t.Error("a read has succeeded")
				}
				return nil
			})
		})
		if got.fetched == 0 || got.charged < got.fetched || got.fetched > (seconds+2)*documentRate {
			s.t.Errorf("in %d s at %d bytes a second: %+v", seconds, documentRate, got)
		}
	})
}

func TestWatchCannotEscapeItsDebtByReconnecting(t *testing.T) {
	t.Parallel()
	withScale(t, slowRate, func(s *scale) {
		s.storeDocuments(1)
		s.consume(s.watchOneTenant, "", 1, 0)
		for _, watch := range []documentWatch{s.watchOneTenant, s.watchAllTenants} {
			ctx, cancel := context.WithTimeout(s.Context(), time.Second)
			got := s.weigh(func() { _ = watch(ctx, "", func(*pb.WatchKeysResponse) error { return nil }) })
			cancel()
			if got.fetched > 0 {
				s.t.Errorf("a new watch has caused %+v", got)
			}
		}
	})
}
