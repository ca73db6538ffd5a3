//go:build ci || soak

package scenarios

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	counter = "counter/0"
	// initial is the first number of the first counter. A floating-point number cannot count on from here.
	initial int64 = 1 << 60
	// spacing separates the numbers of a session's counters.
	spacing int64 = 1 << 32
	// workers is how many increments a client has in flight.
	workers = 4
)

// session is one client in one scenario. A session has its own tenant, token and links to the coordinators.
type session struct {
	*group
	driver    *driver
	tenant    string
	tokenFile string
	links     [2]*harness.Link
	addresses []string      // addresses lead to the links, possibly through a proxy.
	patience  time.Duration // patience is the timeout of the client's calls.
	counters  []string      // counters has the keys from which an increment picks one.

	mu      sync.Mutex
	numbers map[int64]bool // numbers holds the results of the increments that succeeded.
	unknown atomic.Int64   // unknown counts the increments that ended in doubt.
}

// group is the sessions of all clients in one scenario.
type group struct {
	cluster  *harness.Cluster
	observer *client.Client // observer reaches all tenants, and no fault of a link affects it.
	admin    pb.CoordinatorServiceClient
	sessions []*session
}

func newGroup(t *testing.T, c *harness.Cluster, clients []*driver, scenario string) *group {
	g := &group{cluster: c, observer: c.All().Client(client.Options{Timeout: timeout, IdempotentWrites: true})}
	g.admin = pb.NewCoordinatorServiceClient(g.observer.Conn())
	for _, d := range clients {
		s := &session{
			group: g, driver: d, numbers: map[int64]bool{}, patience: timeout,
			tenant: strings.ReplaceAll(scenario+" "+d.Name, " ", "-"), tokenFile: filepath.Join(t.TempDir(), "token"),
		}
		for i, p := range c.Coordinators {
			s.links[i] = harness.StartLink(t)
			s.links[i].LeadTo(p.HTTP)
			if d.grpc {
				s.links[i].LeadTo(p.GRPC)
			}
		}
		s.addresses = []string{s.links[0].Address, s.links[1].Address}
		harness.Eventually(t, timeout, func() error {
			_, err := g.admin.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: s.tenant})
			if status.Code(err) != codes.OK && status.Code(err) != codes.AlreadyExists {
				return err
			}
			return s.addCounter(t)
		})
		must.Succeed(t, s.issueToken(time.Now().Add(time.Hour)))
		s.connect(t)
		t.Cleanup(func() { s.do(t, drivers.Request{Op: "close"}) })
		g.sessions = append(g.sessions, s)
	}
	return g
}

// each runs a step for all clients at once. A failure ends the scenario.
func (g *group) each(t *testing.T, step func(*testing.T, *session)) {
	t.Helper()
	var all sync.WaitGroup
	for _, s := range g.sessions {
		all.Go(func() { t.Run(s.driver.Name, func(t *testing.T) { step(t, s) }) })
	}
	all.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

func (s *session) connect(t *testing.T) {
	t.Helper()
	s.do(t, drivers.Request{
		Op: "connect", Addresses: s.addresses, CA: s.cluster.CA, TokenFile: s.tokenFile,
		Millis: s.patience.Milliseconds(),
	})
}

// reconnect replaces the client, so that no earlier token is in use.
func (s *session) reconnect(t *testing.T) {
	t.Helper()
	s.do(t, drivers.Request{Op: "close"})
	s.connect(t)
}

// issueToken replaces the token that the client's token function returns.
func (s *session) issueToken(expiry time.Time) error {
	token := s.cluster.Sign(s.tenant, time.Until(expiry))
	return errors.Join(os.WriteFile(s.tokenFile+".new", []byte(token), 0o600),
		os.Rename(s.tokenFile+".new", s.tokenFile))
}

// start sends a request that has the given number of replies.
func (s *session) start(r drivers.Request, replies int) <-chan drivers.Reply {
	received := make(chan drivers.Reply, replies)
	r.Tenant = s.tenant
	s.driver.Send(r, func(a drivers.Reply) bool {
		received <- a
		replies--
		return replies > 0
	})
	return received
}

func next(replies <-chan drivers.Reply) drivers.Reply {
	select {
	case r := <-replies:
		return r
	case <-time.After(timeout + harness.StartTimeout):
		return drivers.Reply{Error: "the driver does not reply"}
	}
}

// do runs a request that must succeed.
func (s *session) do(t *testing.T, r drivers.Request) drivers.Reply {
	t.Helper()
	result := next(s.start(r, 1))
	if err := result.Err(); err != nil {
		t.Fatalf("%s of %s: %v", r.Op, s.tenant, err)
	}
	return result
}

func (s *session) addCounter(t *testing.T) error {
	i := len(s.counters)
	key := fmt.Sprint("counter/", i)
	_, err := s.observer.Write(t.Context(), client.WriteRequest{
		Tenant: s.tenant, Key: key, Value: fmt.Append(nil, initial+int64(i)*spacing),
	})
	if err == nil {
		s.counters = append(s.counters, key)
	}
	return err
}

// increment increments a counter, and records the result. A number that was returned before is an error.
func (s *session) increment() drivers.Reply {
	r := next(s.start(drivers.Request{Op: "increment", Key: s.counters[rand.N(len(s.counters))]}, 1))
	if r.Error != "" {
		return r
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := strconv.ParseInt(r.Value, 10, 64)
	if err != nil || s.numbers[n] {
		return drivers.Reply{Error: fmt.Sprintf("an increment returned %q, want a new number", r.Value)}
	}
	s.numbers[n] = true
	return r
}

// incrementAtOnce runs several increments at once, which must all succeed.
func (s *session) incrementAtOnce(t *testing.T) {
	t.Helper()
	var all sync.WaitGroup
	errs := make([]error, workers)
	for i := range errs {
		all.Go(func() { errs[i] = s.increment().Err() })
	}
	all.Wait()
	must.Succeed(t, errors.Join(errs...))
}

// read returns the value of a key as the observer sees it, or the empty string.
func (s *session) read(t *testing.T, key string) (string, error) {
	result, err := s.observer.Read(t.Context(), client.ReadRequest{Tenant: s.tenant, Key: key})
	if errors.Is(err, client.ErrKeyNotFound) {
		err = nil
	}
	return string(result.Value), err
}

// checkCounters checks that each successful increment was applied once, and that no rejected increment was applied.
// The result is the value of the first counter.
func (s *session) checkCounters(t *testing.T) string {
	t.Helper()
	var applied int64
	counts := make([]int64, len(s.counters))
	for i, key := range s.counters {
		value, err := s.read(t, key)
		must.Succeed(t, err)
		last, err := strconv.ParseInt(value, 10, 64)
		must.Succeed(t, err)
		counts[i] = last - initial - int64(i)*spacing
		applied += counts[i]
	}
	succeeded := int64(len(s.numbers))
	unknown := s.unknown.Load()
	if applied < succeeded || applied > succeeded+unknown {
		t.Fatalf("%d increments were applied, but %d succeeded and %d have an unknown outcome",
			applied, succeeded, unknown)
	}
	for n := range s.numbers {
		i := (n - initial) / spacing
		count := (n - initial) % spacing
		if n < initial || i >= int64(len(counts)) || count == 0 || count > counts[i] {
			t.Fatalf("an increment returned %d, which no counter has reached", n)
		}
	}
	return fmt.Sprint(initial + counts[0])
}

// unlimited stands for no limit in setLimits.
const unlimited = -1

func (s *session) setLimits(t *testing.T, operationsPerSecond, storedBytes int64) {
	t.Helper()
	harness.Eventually(t, timeout, func() error {
		_, err := s.admin.SetTenantLimits(t.Context(), &pb.SetTenantLimitsRequest{
			TenantId: s.tenant, OperationsPerSecond: &operationsPerSecond, StoredBytes: &storedBytes,
		})
		return err
	})
}

// breakConnections breaks the client's connections to both coordinators, and accepts new connections.
func (s *session) breakConnections() {
	for _, link := range s.links {
		link.Cut()
		link.Mend()
	}
}

func (s *session) beforeResponses(inspect func()) {
	for _, link := range s.links {
		link.BeforeResponses(inspect)
	}
}

// watch is the newest state of each key that a client's watch has delivered.
type watch struct {
	mu     sync.Mutex
	newest map[string]drivers.Reply
	ended  error
}

const deleted = "(deleted)"

func (s *session) watch(prefix string) *watch {
	w := &watch{newest: map[string]drivers.Reply{}}
	s.driver.Send(drivers.Request{Op: "watch", Tenant: s.tenant, Key: prefix}, func(r drivers.Reply) bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if r.Deleted {
			r.Value = deleted
		}
		w.newest[r.Key] = r
		w.ended = r.Err()
		return w.ended == nil
	})
	return w
}

// await waits until the watch has delivered a value, and returns the error that has ended the watch before.
func (w *watch) await(t *testing.T, key, value string) (ended error) {
	t.Helper()
	harness.Eventually(t, timeout, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		ended = w.ended
		if ended == nil && w.newest[key].Value != value {
			return fmt.Errorf("the watch has %q for %s, want %q", w.newest[key].Value, key, value)
		}
		return nil
	})
	return ended
}
