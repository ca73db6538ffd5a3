//go:build ci || soak

package scenarios

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestScenarios(t *testing.T) {
	t.Parallel()
	clients := startDrivers(t)
	c := harness.StartCluster(t, harness.Shape{Coordinators: 2, Nodes: 3, HTTP: true})
	_ = t.Run("direct", func(t *testing.T) { playAll(t, c, clients, false) }) &&
		t.Run("results stream through nginx", func(t *testing.T) { resultsStream(t, c) }) &&
		t.Run("behind nginx", func(t *testing.T) { playAll(t, c, overHTTP(clients), true) })
}

func playAll(t *testing.T, c *harness.Cluster, clients []*driver, proxied bool) {
	play := func(name string, scenario func(*testing.T, *group)) bool {
		return t.Run(name, func(t *testing.T) {
			g := newGroup(t, c, clients, fmt.Sprint(name, " ", proxied))
			if proxied {
				g.useNginx(t)
			}
			scenario(t, g)
			for _, s := range g.sessions {
				t.Run(s.driver.Name, func(t *testing.T) { s.checkCounters(t) })
			}
		})
	}

	// These faults affect only one tenant, so the scenarios run at the same time.
	var all sync.WaitGroup
	for name, scenario := range map[string]func(*testing.T, *session){
		"lost response": lostResponse,
		"stamped keys":  stampedKeys,
		"expired token": expiredToken,
		"rate limit":    rateLimit,
		"full quota":    fullQuota,
		"lost lease":    lostLease,
		"renamed key":   renamedKey,
		"patch":         patch,
	} {
		all.Go(func() { play(name, func(t *testing.T, g *group) { g.each(t, scenario) }) })
	}
	all.Go(func() { play("other client", retryThroughOtherClient) })
	if !proxied {
		all.Go(func() { play("edge cases", interfacesAgree) })
	}
	all.Wait()

	// These faults affect the cluster, which a failed scenario may leave broken.
	_ = play("stopped node", stoppedNode) &&
		play("dead coordinator", deadCoordinator) &&
		play("silent coordinator", silentCoordinator) &&
		play("watch across a restart", watchAcrossRestart) &&
		(!proxied || incrementsBehindNginx) &&
		play("increments", incrementsUnderFaults)
}

// A write takes effect, and the connection breaks before the response arrives. The caller gets the first result.
func lostResponse(t *testing.T, s *session) {
	lose := func(key string, write func() drivers.Reply) {
		before, err := s.read(t, key)
		must.Succeed(t, err)
		var mu sync.Mutex
		var lost atomic.Bool
		s.beforeResponses(func() {
			mu.Lock()
			defer mu.Unlock()
			if now, err := s.read(t, key); err == nil && now != before && !lost.Swap(true) {
				s.breakConnections()
			}
		})
		defer s.beforeResponses(nil)
		must.Succeed(t, write().Err())
		if !lost.Load() {
			t.Fatalf("no response for %s was lost", key)
		}
	}
	lose(counter, s.increment)
	s.checkCounters(t)
	// A second execution would find the key, and fail.
	lose("order", func() drivers.Reply {
		return next(s.start(drivers.Request{Op: "create", Key: "order", Value: "apples"}, 1))
	})
}

func patch(t *testing.T, s *session) {
	s.do(t, drivers.Request{Op: "create", Key: "page", Value: "{}"})
	r := next(s.start(drivers.Request{Op: "patch", Key: "page"}, 1))
	must.Succeed(t, r.Err())
}

// Every atomic listing shows a key exactly once while transactions rename the key.
func renamedKey(t *testing.T, s *session) {
	names := [2]string{"file/a", "file/z"}
	s.do(t, drivers.Request{Op: "create", Key: names[0]})
	const perRename = 4
	for i := range atomicListings / perRename {
		var rename sync.WaitGroup
		rename.Go(func() {
			then := []client.Step{
				{Kind: client.StepDelete, Key: names[i%2]}, {Kind: client.StepWrite, Key: names[1-i%2]},
			}
			_, err := s.observer.Commit(t.Context(), client.TransactRequest{Tenant: s.tenant, Then: then})
			if err != nil {
				t.Error(err)
			}
		})
		for range perRename {
			r := next(s.start(drivers.Request{Op: "list", Key: "file/"}, 1))
			if r.Value != names[0] && r.Value != names[1] {
				t.Errorf("a listing shows %q, %v", r.Value, r.Err())
			}
		}
		rename.Wait()
	}
}

// Only a client with a short timeout stamps its keys, and only after a response has told it the time.
func stampedKeys(t *testing.T, s *session) {
	s.patience = 20 * time.Second
	s.reconnect(t)
	s.incrementAtOnce(t)
	lostResponse(t, s)
}

// A client and its watch outlive their token if a new token is available. Otherwise the caller learns why not.
func expiredToken(t *testing.T, s *session) {
	must.Succeed(t, s.issueToken(time.Now().Add(-time.Minute)))
	s.reconnect(t)
	harness.Eventually(t, timeout, func() error {
		switch r := s.increment(); {
		case r.Reason != "UNAUTHENTICATED":
			t.Fatalf("with an expired token: %+v", r)
		case !r.Rejected(r.Reason): // On a busy machine, the client may have abandoned an earlier attempt.
			return r.Err()
		}
		return nil
	})
	must.Succeed(t, s.issueToken(time.Now().Add(time.Hour)))
	must.Succeed(t, s.increment().Err())

	// A busy machine needs a longer lifetime to begin the watch and to replace the token in time.
	for lifetime := 3 * time.Second; ; lifetime *= 2 {
		expiry := time.Now().Add(lifetime).Truncate(time.Second)
		must.Succeed(t, s.issueToken(expiry))
		s.reconnect(t)
		w := s.watch(counter)
		err := w.await(t, counter, s.checkCounters(t))
		must.Succeed(t, s.issueToken(time.Now().Add(time.Hour)))
		if time.Now().After(expiry) {
			continue
		}
		must.Succeed(t, err)
		time.Sleep(time.Until(expiry))
		s.incrementAtOnce(t)
		must.Succeed(t, w.await(t, counter, s.checkCounters(t)))
		return
	}
}

// A rate limit delays operations, and a client does not answer it with a flood of retries.
func rateLimit(t *testing.T, s *session) {
	s.setLimits(t, 2, unlimited)
	harness.Eventually(t, timeout, func() error {
		s.incrementAtOnce(t)
		switch rejections := metric(t, s.cluster, "coordinator_tenant_rejections_total", s.tenant); {
		case rejections == 0:
			return fmt.Errorf("none of %d increments has met the limit", len(s.numbers))
		case rejections > 10*workers:
			t.Errorf("%d increments were rejected %d times", workers, rejections)
		}
		return nil
	})
	s.setLimits(t, unlimited, unlimited)
}

// A full quota fails a write for certain, and the client works again when there is room.
func fullQuota(t *testing.T, s *session) {
	s.setLimits(t, unlimited, 1000)
	var key string
	var written int
	create := func() drivers.Reply {
		return next(s.start(drivers.Request{Op: "create", Key: key, Value: strings.Repeat("v", 2000)}, 1))
	}
	harness.Eventually(t, timeout, func() error {
		key = fmt.Sprint("large-", written)
		began := time.Now()
		r := create()
		if r.Reason != "QUOTA_EXCEEDED" {
			must.Succeed(t, r.Err())
		}
		if time.Since(began) > timeout/2 {
			t.Fatal("the client has retried until its deadline")
		}
		// The quota may not be in force yet, and on a busy machine the client may have abandoned an earlier attempt.
		written++
		if !r.Rejected("QUOTA_EXCEEDED") {
			return fmt.Errorf("write %d: %+v", written, r)
		}
		return nil
	})
	if value, err := s.read(t, key); value != "" || err != nil {
		t.Fatalf("the rejected write has left %d bytes, %v", len(value), err)
	}
	s.setLimits(t, unlimited, unlimited)
	harness.Eventually(t, timeout, func() error { return create().Err() })
}

// A holder whose renewals hang knows of the loss by the time that another holder has the lease.
func lostLease(t *testing.T, s *session) {
	const ttl = 3 * time.Second
	began := time.Now()
	replies := s.start(drivers.Request{Op: "lease", Key: "leader", Millis: ttl.Milliseconds()}, 2)
	acquired := next(replies)
	must.Succeed(t, acquired.Err())
	token, err := strconv.ParseInt(acquired.Value, 10, 64)
	must.Succeed(t, err)
	if !s.do(t, drivers.Request{Op: "held"}).Held && time.Since(began) < ttl/2 {
		t.Fatal("the new lease is not held")
	}
	s.links[0].Silence(func() {
		s.links[1].Silence(func() {
			rival, err := s.observer.Lease(t.Context(), client.LeaseRequest{
				Tenant: s.tenant, Name: "leader", Wait: true,
			})
			must.Succeed(t, err)
			defer rival.Release()
			if held := s.do(t, drivers.Request{Op: "held"}).Held; held || rival.Token() <= token {
				t.Errorf("the next holder has the token %d; the first has %d, and holds the lease: %t",
					rival.Token(), token, held)
			}
			must.Succeed(t, next(replies).Err())
		})
	})
	s.incrementAtOnce(t)
}

// One stopped node changes nothing. Without a quorum, operations wait until a node returns.
func stoppedNode(t *testing.T, g *group) {
	g.cluster.Nodes[0].Terminate()
	g.each(t, func(t *testing.T, s *session) { s.incrementAtOnce(t) })
	g.cluster.Nodes[1].Terminate()
	var waiting sync.WaitGroup
	defer waiting.Wait()
	for _, s := range g.sessions {
		before := metric(t, g.cluster, "coordinator_tenant_failures_total", s.tenant)
		waiting.Go(func() {
			if err := s.increment().Err(); err != nil {
				t.Errorf("%s: %v", s.driver.Name, err)
			}
		})
		harness.Eventually(t, timeout, func() error {
			if metric(t, g.cluster, "coordinator_tenant_failures_total", s.tenant) == before {
				return fmt.Errorf("no attempt of %s has failed", s.driver.Name)
			}
			return nil
		})
	}
	startNode(g.cluster, 0)
	startNode(g.cluster, 1)
}

// useBothCoordinators writes until the client has connections to both coordinators. Each key is new, because the
// calls for a contended key go to one coordinator.
func useBothCoordinators(t *testing.T, s *session) {
	var used [2]atomic.Bool
	var writes int
	for i, link := range s.links {
		link.BeforeResponses(func() { used[i].Store(true) })
	}
	harness.Eventually(t, timeout, func() error {
		writes++
		s.do(t, drivers.Request{Op: "create", Key: fmt.Sprint("new/", writes)})
		if !used[0].Load() || !used[1].Load() {
			return fmt.Errorf("%d writes went to one coordinator", writes)
		}
		return nil
	})
}

func deadCoordinator(t *testing.T, g *group) {
	g.each(t, useBothCoordinators)
	g.cluster.Coordinators[0].Kill()
	g.each(t, func(t *testing.T, s *session) { s.incrementAtOnce(t) })
	g.cluster.Coordinators[0].Start()
}

// A suspended coordinator accepts connections and requests, and executes the requests after the client has left.
func silentCoordinator(t *testing.T, g *group) {
	g.each(t, useBothCoordinators)
	g.cluster.Coordinators[1].Pause()
	g.each(t, func(t *testing.T, s *session) { s.incrementAtOnce(t) })
	g.cluster.Coordinators[1].Resume()
}

// A watch delivers what has changed while the client could reach no coordinator, also a deletion.
func watchAcrossRestart(t *testing.T, g *group) {
	write := func(t *testing.T, s *session, key, value string) {
		r := client.WriteRequest{Tenant: s.tenant, Key: key, Delete: value == deleted}
		if !r.Delete {
			r.Value = []byte(value)
		}
		_, err := g.observer.Write(t.Context(), r)
		must.Succeed(t, err)
	}
	watches := map[*session]*watch{}
	for _, s := range g.sessions {
		write(t, s, "config/changed", "old")
		write(t, s, "config/removed", "old")
		watches[s] = s.watch("config/")
	}
	g.each(t, func(t *testing.T, s *session) {
		// A change after the existing keys shows that the watch has a position at which to resume.
		must.Succeed(t, watches[s].await(t, "config/removed", "old"))
		write(t, s, "config/changed", "newer")
		must.Succeed(t, watches[s].await(t, "config/changed", "newer"))
	})
	g.cluster.Coordinators[0].Terminate()
	g.cluster.Coordinators[1].Kill()
	for _, s := range g.sessions {
		s.links[0].Cut()
		s.links[1].Cut()
	}
	g.cluster.Coordinators[0].Start()
	g.cluster.Coordinators[1].Start()
	g.each(t, func(t *testing.T, s *session) {
		changes := map[string]string{"config/changed": "newest", "config/removed": deleted, "config/added": "new"}
		for key, value := range changes {
			write(t, s, key, value)
		}
		s.links[0].Mend()
		s.links[1].Mend()
		for key, value := range changes {
			must.Succeed(t, watches[s].await(t, key, value))
		}
	})
}
