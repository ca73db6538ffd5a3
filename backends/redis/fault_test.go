//go:build ci || soak

package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// recoveryTimeout bounds how long tests wait for a store to recover.
const recoveryTimeout = 20 * time.Second

// recovers waits until calls succeed again.
func recovers(t *testing.T, s *Store, n int) {
	t.Helper()
	deadline := time.Now().Add(recoveryTimeout)
	for {
		err := s.assign(t.Context(), n)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("not recovered after %s: %v", recoveryTimeout, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Calls wait for a server that restarts. If it stays away, they fail and say why.
func TestServerRestarts(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{AppendOnly: true})
	opts := on(server)
	opts.Timeout = recoveryTimeout
	s := open(t, opts)
	must.Succeed(t, s.assign(t.Context(), 1))
	must.Succeed(t, server.Kill())

	var group sync.WaitGroup
	for n := range 64 {
		group.Go(func() {
			if err := s.assign(t.Context(), 1000+n); err != nil {
				t.Errorf("during the restart: %v", err)
			}
		})
	}
	if err := s.Ping(t.Context()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("ping: %v, want the reason at once", err)
	}
	must.Succeed(t, server.Restart())
	group.Wait()

	opts.Timeout = 2 * time.Second
	hasty := open(t, opts)
	must.Succeed(t, server.Kill())
	refused(t, func() error {
		err := hasty.assign(t.Context(), 2)
		if !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want the reason", err)
		}
		return err
	})
	must.Succeed(t, server.Restart())
	recovers(t, hasty, 2)
	must.Succeed(t, s.Ping(t.Context()))
	record, err := s.reserve(t.Context(), 1)
	must.Succeed(t, err)
	if record.State != coord.RecordAssigned {
		t.Errorf("the record of before the crash is in state %d, want assigned", record.State)
	}
}

func TestCallThatEndsWhileItWaitsHasTheReason(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	must.Succeed(t, server.Stop())
	opts := on(server)
	opts.Timeout = recoveryTimeout
	s := open(t, opts)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		for s.count.roundTrips.Load() < 2 && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
	}()
	if err := s.assign(ctx, 1); !errors.Is(err, context.Canceled) || !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("got %v, want the context's error and the reason", err)
	}
	must.Succeed(t, server.Restart())
}

func TestOpenNeedsNoServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	must.Succeed(t, server.Stop())
	s := open(t, on(server))
	refused(t, func() error { return s.assign(t.Context(), 1) })
	must.Succeed(t, server.Restart())
	recovers(t, s, 1)
}

func TestPausedServerIsGivenUpInTime(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	s := open(t, on(server))
	must.Succeed(t, s.assign(t.Context(), 1))
	must.Succeed(t, server.Pause())

	var group sync.WaitGroup
	for n := range 16 {
		group.Go(func() {
			for i := range 3 {
				refused(t, func() error { return s.assign(t.Context(), 100+16*i+n) })
			}
		})
	}
	group.Go(func() { refused(t, func() error { return s.Ping(t.Context()) }) })
	group.Go(func() {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		defer cancel()
		refused(t, func() error {
			err := s.assign(ctx, 2)
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want the context's error", err)
			}
			return err
		})
	})
	group.Wait()
	must.Succeed(t, server.Resume())
	recovers(t, s, 3)
}

func TestFullQueueRejectsAtOnce(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	opts := on(server)
	opts.MaxQueued = 4
	s := open(t, opts)
	must.Succeed(t, s.assign(t.Context(), 1))
	must.Succeed(t, server.Pause())
	var group sync.WaitGroup
	failures := make([]error, 64)
	for n := range failures {
		group.Go(func() {
			refused(t, func() error {
				failures[n] = s.assign(t.Context(), 100+n)
				return failures[n]
			})
		})
	}
	group.Wait()
	if err := errors.Join(failures...); !errors.Is(err, errTooManySteps) {
		t.Errorf("no step was refused for a full queue: %v", err)
	}
	must.Succeed(t, server.Resume())
	recovers(t, s, 2)
}

// If the server no longer knows a script, the store sends it in full, and the call succeeds.
func TestForgottenScriptsAreSentAgain(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	s := open(t, on(server))
	for n := range 3 {
		_, err := server.Do(t.Context(), "SCRIPT", "FLUSH")
		must.Succeed(t, err)
		must.Succeed(t, s.assign(t.Context(), n))
		must.Succeed(t, s.Complete(t.Context(), idempotentRequest(n), head(n), coord.Quorum))
		must.Succeed(t, s.Release(t.Context(), idempotentRequest(n), attempt(n)))
	}
	if retries := s.Stats().Retries; retries != 0 {
		t.Errorf("%d retries were spent on it, want none", retries)
	}
}

func TestServerThatRejectsWrites(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	s := open(t, on(server))
	must.Succeed(t, s.assign(t.Context(), 1))
	for _, rejection := range []struct{ name, set, to, back string }{
		{"no memory is left", "maxmemory", "1", "0"},
		{"too few replicas", "min-replicas-to-write", "1", "0"},
	} {
		_, err := server.Do(t.Context(), "CONFIG", "SET", rejection.set, rejection.to)
		must.Succeed(t, err)
		t.Log(rejection.name)
		refused(t, func() error { _, err := s.reserve(t.Context(), 2); return err })
		_, err = server.Do(t.Context(), "CONFIG", "SET", rejection.set, rejection.back)
		must.Succeed(t, err)
		recovers(t, s, 2)
	}
}

func TestReplicaIsUnavailable(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Options{})
	replica := redistest.Start(t, redistest.Options{ReplicaOf: primary})
	s := open(t, on(replica))
	refused(t, func() error { return s.assign(t.Context(), 1) })
	_, err := replica.Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must.Succeed(t, err)
	recovers(t, s, 1)
}

// An assigned version that the replica does not have is confirmed neither by AssignVersion nor by a
// Reserve that finds it.
func TestAssignVersionWaitsForReplicas(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Options{})
	replica := redistest.Start(t, redistest.Options{ReplicaOf: primary})
	opts := on(primary)
	opts.WaitReplicas = 1
	s := open(t, opts)
	must.Succeed(t, s.assign(t.Context(), 1))
	reserved, err := s.reserve(t.Context(), 2)
	must.Succeed(t, err)
	if reserved.Attempt != attempt(2) {
		t.Fatalf("the record is of attempt %x", reserved.Attempt)
	}

	must.Succeed(t, replica.Pause())
	refused(t, func() error {
		_, err := s.AssignVersion(t.Context(), idempotentRequest(2), coord.Fingerprint{}, attempt(2), head(2), nil)
		if !errors.Is(err, errReplicas) {
			t.Errorf("assign: %v, want too few replicas", err)
		}
		return err
	})
	// WAIT may cover only the writes of its own connection, and another coordinator has made none.
	other := open(t, s.opts)
	refused(t, func() error {
		_, err := other.Reserve(t.Context(), idempotentRequest(2), fingerprint(2), attempt(3), time.Minute)
		return err
	})
	must.Succeed(t, replica.Resume())
	record, err := s.AssignVersion(t.Context(), idempotentRequest(2), coord.Fingerprint{}, attempt(2), head(2), nil)
	must.Succeed(t, err)
	if record.State != coord.RecordAssigned {
		t.Errorf("the record is in state %d, want assigned", record.State)
	}
	must.Succeed(t, primary.Kill())
	_, err = replica.Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must.Succeed(t, err)
	opts = s.opts
	opts.Addresses = []string{replica.Addr()}
	opts.WaitReplicas = 0
	after := open(t, opts)
	record, err = after.Reserve(t.Context(), idempotentRequest(2), fingerprint(2), attempt(4), time.Minute)
	must.Succeed(t, err)
	if record.State != coord.RecordAssigned || record.Attempt != attempt(2) {
		t.Errorf("after the failover the record is in state %d of attempt %x", record.State, record.Attempt)
	}
}

func TestSentinelFailover(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Options{})
	redistest.Start(t, redistest.Options{ReplicaOf: primary})
	sentinel := redistest.StartSentinel(t, "records", primary)
	opts := on(sentinel)
	opts.MasterName = "records"
	opts.WaitReplicas = 1
	s := open(t, opts)
	must.Succeed(t, s.assign(t.Context(), 1))
	// The Sentinel learns the replica from the primary when it polls it next.
	known := ""
	for deadline := time.Now().Add(30 * time.Second); !strings.Contains(known, "slaves=1"); {
		if time.Now().After(deadline) {
			t.Fatalf("the Sentinel does not learn of the replica: %s", known)
		}
		response, err := sentinel.Do(t.Context(), "INFO", "sentinel")
		must.Succeed(t, err)
		known = fmt.Sprint(response)
		time.Sleep(50 * time.Millisecond)
	}
	must.Succeed(t, primary.Kill())
	refused(t, func() error { return s.assign(t.Context(), 2) })
	deadline := time.Now().Add(15 * time.Second)
	for {
		// The new primary has no replica to wait for: too few replicas is its response.
		if err := s.assign(t.Context(), 3); errors.Is(err, errReplicas) {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("the new primary is not found: %v", err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// If a node of a cluster is down, the records of the others are available.
func TestClusterNodeDown(t *testing.T) {
	t.Parallel()
	servers := redistest.StartCluster(t, 2)
	// By default the whole cluster rejects commands while some slots are unavailable.
	for _, server := range servers {
		_, err := server.Do(t.Context(), "CONFIG", "SET", "cluster-require-full-coverage", "no")
		must.Succeed(t, err)
	}
	s := open(t, Options{Addresses: []string{servers[0].Addr()}, Cluster: true})
	var first, second []int // records by node
	for n := range 40 {
		must.Succeed(t, s.assign(t.Context(), n))
		key := idempotentRequest(n)
		if slot(redisKey(s.opts.KeyPrefix, &key)) < slots/2 {
			first = append(first, n)
		} else {
			second = append(second, n)
		}
	}
	must.Succeed(t, servers[1].Pause())
	var group sync.WaitGroup
	for _, n := range second[:4] {
		group.Go(func() {
			refused(t, func() error { _, err := s.reserve(t.Context(), n); return err })
		})
	}
	for _, n := range first {
		if _, err := s.reserve(t.Context(), n); err != nil {
			t.Errorf("a record of the other node: %v", err)
		}
	}
	group.Wait()
	must.Succeed(t, servers[1].Resume())
	deadline := time.Now().Add(recoveryTimeout)
	for _, n := range second {
		for {
			_, err := s.reserve(t.Context(), n)
			if err == nil {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("not recovered: %v", err)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
}

// A record that moves to another node of the cluster is found there.
func TestClusterSlotsMove(t *testing.T) {
	t.Parallel()
	servers := redistest.StartCluster(t, 2)
	s := open(t, Options{Addresses: []string{servers[0].Addr(), servers[1].Addr()}})
	must.Succeed(t, s.assign(t.Context(), 1))
	key := idempotentRequest(1)
	name := redisKey(s.opts.KeyPrefix, &key)
	from, to := servers[0], servers[1]
	if slot(name) >= slots/2 {
		from, to = to, from
	}
	id := func(server *redistest.Server) any {
		response, err := server.Do(t.Context(), "CLUSTER", "MYID")
		must.Succeed(t, err)
		return response
	}
	fromID := id(from)
	toID := id(to)
	do := func(server *redistest.Server, args ...any) {
		t.Helper()
		_, err := server.Do(t.Context(), args...)
		must.Succeed(t, err)
	}
	find := func(when string) {
		t.Helper()
		record, err := s.Reserve(t.Context(), idempotentRequest(1), fingerprint(9), attempt(9), time.Minute)
		must.Succeed(t, err)
		if record.State != coord.RecordAssigned {
			t.Errorf("%s the record is in state %d, want assigned", when, record.State)
		}
	}
	do(to, "CLUSTER", "SETSLOT", slot(name), "IMPORTING", fromID)
	do(from, "CLUSTER", "SETSLOT", slot(name), "MIGRATING", toID)
	host, port, _ := strings.Cut(to.Addr(), ":")
	do(from, "MIGRATE", host, port, name, 0, 1000)
	find("while the slot moves")
	do(to, "CLUSTER", "SETSLOT", slot(name), "NODE", toID)
	do(from, "CLUSTER", "SETSLOT", slot(name), "NODE", toID)
	find("after the slot moved")
}

func TestPasswordIsInNoError(t *testing.T) {
	t.Parallel()
	const password, wrong = "correct horse battery", "wrong staple battery"
	server := redistest.Start(t, redistest.Options{Password: password})
	var texts []string
	for _, given := range []string{password, wrong, ""} {
		secret := secret.New(given)
		opts := on(server)
		opts.Password = secret
		opts.SentinelPassword = secret
		s := open(t, opts)
		err := s.assign(t.Context(), 1)
		if (err == nil) != (given == password) {
			t.Errorf("with the password %q: %v", given, err)
		}
		texts = append(texts, fmt.Sprintf("%v %+v %#v %s", err, opts, opts, opts.Password), fmt.Sprintf("%+v", s))
		if err != nil && !strings.Contains(err.Error(), server.Addr()) {
			t.Errorf("the error does not name the server: %v", err)
		}
	}
	must.Succeed(t, server.Kill())
	s := open(t, Options{Addresses: []string{server.Addr()}, Password: secret.New(password)})
	texts = append(texts, fmt.Sprint(s.assign(t.Context(), 1), s.Ping(t.Context())))
	for _, text := range texts {
		for _, secret := range []string{password, wrong} {
			if strings.Contains(text, secret) {
				t.Errorf("the password shows in %s", text)
			}
		}
	}
}
