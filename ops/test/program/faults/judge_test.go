//go:build ci || soak

package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	faultClients = 8
	faultKeys    = 8
	// faultTags is the number of hash tags among those keys.
	faultTags = 4
	// operationsPerKey is about how many operations a key gets before all clients change to other keys.
	// It bounds the work of porcupine.
	operationsPerKey = 600
)

// round is one sequence of faults and what clients saw during it.
type round struct {
	t          *testing.T
	cluster    *harness.Cluster
	servers    []*server
	conns      []*grpc.ClientConn // to the coordinators
	client     *client.Client
	admin      *client.Client // admin has a token for all tenants.
	tenants    []string       // with a key "k", and missed by a standby
	rebuilding sync.Mutex     // held while a storage node has no vote
	shifted    sync.Mutex     // held while the clock of a storage node is wrong
	slowDisks  sync.Mutex     // held while all disks are slow

	golang, python, typescript caller
	steps                      atomic.Int64 // steps counts the calls of mixed.

	seed   uint64
	faults []fault
	load   *harness.Load

	placement  harness.Placement
	neighbours []*neighbour
	backups    *backupJob
	ended      time.Time // ended is when the last fault could begin.

	watches   []*faultWatch
	feed      feed
	queue     *queue
	libraries libraries
	agents    []*agent
	names     nameCounts

	mu        sync.Mutex
	outages   []*outage
	failures  []failure
	timed     []failure               // all operations, with or without an error
	once      map[string]acknowledged // the keys that are written only once
	counted   int64                   // acknowledged increments of sumKey
	uncertain int64                   // those in doubt
	leader    *client.Lease           // the last one that was acquired
	bank      bank
	relay     relay
}

const (
	sumKey      = "counter"
	leaderLease = "leader"
)

// acknowledged is a value, and a time at which its write had succeeded.
type acknowledged struct {
	value string
	at    time.Time
}

// registers is the prefix of the keys that all clients write.
const registers = "register-"

// registersWith returns the prefix of the registers that have a hash tag.
func registersWith(tag int) string { return fmt.Sprintf("%s{%d}", registers, tag%faultTags) }

// outage is the time in which a fault disturbs a server.
type outage struct {
	fault     fault
	server    *server
	from, to  time.Time // to is zero while it lasts
	continued bool      // an earlier outage belongs to the same strike
}

func (o *outage) String() string { return o.fault.name + ":" + o.server.name }

// stops reports whether the server cannot do a job during the outage.
func (o *outage) stops(job role) bool {
	if o.fault.serving || (o.fault.network && o.server.role == roleCombined && job == roleStorage) {
		return false
	}
	return o.server.role.has(job) && o.fault.roles.has(job)
}

func (o *outage) includes(at time.Time) bool {
	return !at.Before(o.from) && (o.to.IsZero() || at.Before(o.to))
}

// failure is an operation that failed although the client tried again.
type failure struct {
	language, what string
	from, to       time.Time
	write, keyed   bool
	key, prefix    string // An operation has a key, or lists a prefix. A transaction has neither.
	changed        string // the key of a conditional write
	err            error
}

func newRound(t *testing.T, faults []fault, seed uint64) *round {
	// The rebuild of a disk forces a full backup. So every second round has none, and tests incremental backups.
	others := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return f.unseats })
	if partitioned() && seed%2 == 0 && len(others) > 0 {
		faults = others
	}
	if shapeOf(seed).ReplicationFactor == 1 {
		if len(others) == 0 {
			t.Fatal("each of the chosen faults would destroy the only replica of this seed: add another fault")
		}
		faults = others
	}
	return &round{t: t, seed: seed, faults: faults, once: map[string]acknowledged{},
		load: harness.NewLoad(t), libraries: libraries{holders: map[string]*holder{}, passed: []int{0}}}
}

// run disturbs servers under load until ctx ends, and then restores them.
func (r *round) run(ctx context.Context) {
	var running sync.WaitGroup
	for lane := range lanes {
		running.Go(func() { r.disturb(ctx, lane) })
	}
	pause := faultClients * time.Second / time.Duration(*faultsRate)
	for id := range faultClients {
		r.load.Run(1, pause, r.mixed(ctx, r.caller(id), rand.New(rand.NewPCG(r.seed, uint64(lanes+id)))))
	}
	bursts := min(len(r.conns), maxBursts)
	for i := range bursts {
		rng := rand.New(rand.NewPCG(r.seed, uint64(lanes+faultClients+i)))
		burst := judgedLater(func(_, n int) {
			r.bankThrough(ctx, r.caller(i+n), r.coordinators()[(i+n*bursts)%len(r.conns)], rng)
		})
		r.load.Run(1, pause*burstLength*time.Duration(bursts)/8, burst)
	}
	r.relay.renames = map[int]bool{}
	for i := range r.coordinators() {
		api := r.api(i)
		rng := rand.New(rand.NewPCG(uint64(i), r.seed))
		r.load.Run(1, 10*pause, judgedLater(func(_, _ int) { r.passBaton(api, rng) }))
	}
	for i := range libraryClients {
		rng := rand.New(rand.NewPCG(^r.seed, uint64(i)))
		s := r.coordinators()[i%len(r.conns)]
		r.load.Run(1, 4*pause, judgedLater(func(_, _ int) { r.useLibraries(ctx, s, rng) }))
	}
	r.load.Run(1, 500*time.Millisecond, judgedLater(func(_, n int) {
		r.list([]string{registers, registersWith(n / 2)}[n%2])
	}))
	for _, a := range r.agents {
		r.load.Run(1, 30*pause, judgedLater(func(_, _ int) { a.work(context.Background()) }))
	}
	for i := range rivals {
		rng := rand.New(rand.NewPCG(^uint64(i), ^r.seed))
		r.load.Run(1, 30*pause, judgedLater(func(_, _ int) { r.contendForName(context.Background(), rng) }))
	}
	r.queue = newQueue(r)
	dueTimes := rand.New(rand.NewPCG(^r.seed, r.seed))
	r.load.Run(1, 4*pause, judgedLater(func(_, n int) { r.queue.produce(n, dueTimes) }))
	r.load.Run(1, 8*pause, judgedLater(func(_, _ int) { _, _ = r.queue.consume(context.Background()) }))
	for i, other := range r.neighbours {
		rng := rand.New(rand.NewPCG(uint64(i), ^r.seed))
		between := 20 * pause
		if other.limited {
			between = pause
		}
		r.load.Run(1, between, judgedLater(func(_, _ int) { other.transfer(rng) }))
	}
	<-ctx.Done()
	r.ended = time.Now()
	r.load.Stop()
	running.Wait()
}

// judgedLater returns a step that leaves its failures to the round, which excuses them once all outages are known.
func judgedLater(operation func(worker, n int)) harness.Step {
	return func(worker, n int) error {
		operation(worker, n)
		return nil
	}
}

// list lists the keys with a prefix.
func (r *round) list(prefix string) {
	listing := failure{what: "listing", prefix: prefix, from: time.Now()}
	for _, err := range r.client.Keys(context.Background(), prefix) {
		listing.err = err
	}
	r.count(r.golang, listing)
}

// disturb applies one fault after the other. The choice does not depend on time. The lanes share
// a series of shuffled lists of all faults, so that even a short round has each of them.
func (r *round) disturb(ctx context.Context, lane int) {
	rng := rand.New(rand.NewPCG(r.seed, uint64(lane)))
	for n := lane; ctx.Err() == nil; n += lanes {
		order := rand.New(rand.NewPCG(uint64(n/len(r.faults)), r.seed)).Perm(len(r.faults))
		f := r.faults[order[n%len(order)]]
		candidates := r.having(f.roles)
		s := candidates[rng.IntN(len(candidates))]
		lasts := time.Duration(rng.IntN(1500)) * time.Millisecond
		rest := time.Duration(rng.IntN(1000)) * time.Millisecond
		r.strike(ctx, f, s, lasts)
		harness.Pause(ctx, rest)
	}
}

func (r *round) strike(ctx context.Context, f fault, s *server, lasts time.Duration) {
	if f.unseats {
		r.rebuilding.Lock()
		defer r.rebuilding.Unlock()
	}
	s.busy.Lock()
	defer s.busy.Unlock()
	if ctx.Err() != nil {
		return
	}
	s.mustRun()
	meanwhile := func() {}
	if f.name == "kill" && s.role.has(roleCoordinator) {
		meanwhile = r.beforeDeath(s)
	}
	o := r.beginOutage(outage{fault: f, server: s})
	s.unharmed = func(step func()) {
		r.endOutage(o)
		step()
		o = r.beginOutage(outage{fault: f, server: s, continued: true})
	}
	f.strike(s, func() {
		meanwhile()
		harness.Pause(ctx, lasts)
	})
	r.endOutage(o)
}

func (r *round) beginOutage(o outage) *outage {
	r.mu.Lock()
	defer r.mu.Unlock()
	o.from = time.Now()
	r.outages = append(r.outages, &o)
	return &o
}

func (r *round) endOutage(o *outage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o.to = time.Now()
}

// short reports whether the round is no evidence yet: it has too few operations, or lacks a fault.
func (r *round) short() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.load.History.Short() || r.libraries.short() || len(r.untried()) > 0 {
		return true
	}
	return slices.ContainsFunc(r.faults, func(f fault) bool {
		return !slices.ContainsFunc(r.outages, func(o *outage) bool { return o.fault.name == f.name })
	})
}

// untried returns the kinds of operations in which a client has not succeeded yet.
func (r *round) untried() (kinds []string) {
	for _, c := range []caller{r.golang, r.python, r.typescript} {
		for _, what := range []string{"read", "write", "conditional write", "increment", "transfer"} {
			succeeded := func(f failure) bool { return f.language == c.language && f.what == what && f.err == nil }
			if !slices.ContainsFunc(r.timed, succeeded) {
				kinds = append(kinds, c.language+" "+what)
			}
		}
	}
	return kinds
}

// mixed returns the step of one client, which makes a random operation.
func (r *round) mixed(ctx context.Context, c caller, rng *rand.Rand) harness.Step {
	var keyed client.WriteRequest // the last one that was acknowledged, with its answer
	var answer client.WriteResult
	return judgedLater(func(id, n int) {
		value := fmt.Sprintf("%d-%d-%d", r.seed, id, n)
		k := rng.IntN(faultKeys)
		key := fmt.Sprintf("%s-%d-%d", registersWith(k), r.steps.Add(1)/(faultKeys*operationsPerKey), k)
		req := client.WriteRequest{Key: key, Value: []byte(value)}
		switch kind := rng.IntN(27); {
		case kind < 9:
			r.read(c, id, req.Key)
		case kind < 12:
			r.write(c, id, req)
		case kind < 13:
			req.Value = nil
			req.Delete = true
			r.write(c, id, req)
		case kind < 16:
			req.IdempotencyKey = value
			if result, err := r.write(c, id, req); err == nil {
				keyed = req
				answer = result
			}
		case kind < 18:
			if keyed.Key == "" {
				return
			}
			// A second effect would also show in the history, which lacks this request.
			began := time.Now()
			again, err := c.Write(context.Background(), keyed)
			r.count(c, failure{what: "repeated write", key: keyed.Key, from: began, write: true, keyed: true, err: err})
			same := again.Version == answer.Version && reflect.DeepEqual(again.Clock, answer.Clock)
			if err == nil && (!again.Duplicate || !same) {
				r.t.Errorf("a write with the idempotency key %s was acknowledged with %+v, and its repetition with %+v",
					keyed.IdempotencyKey, answer, again)
			}
		case kind < 20:
			r.change(c, id, req.Key, value)
		case kind < 22:
			r.increment(c, "")
		case kind < 23:
			r.increment(c, value)
		case kind < 24:
			r.lead(ctx, rng)
		default:
			req.Key = fmt.Sprintf("once-{%d}-%s", n%100, value)
			if _, err := r.write(c, id, req); err == nil {
				r.mu.Lock()
				r.once[req.Key] = acknowledged{value, time.Now()}
				r.mu.Unlock()
			}
		}
	})
}

// change replaces the value that it has read, unless another client was faster.
func (r *round) change(c caller, id int, key, value string) {
	found, err := c.Read(context.Background(), client.ReadRequest{Key: key})
	if err != nil && !errors.Is(err, client.ErrKeyNotFound) {
		return
	}
	began := time.Now()
	_, err = c.Write(context.Background(), client.WriteRequest{
		Key: key, Value: []byte(value), IfAbsent: found.Version == "", IfVersion: found.Version,
	})
	in := harness.Register{Write: true, Value: value, Conditional: true, Expected: string(found.Value)}
	now := time.Since(r.load.History.Began).Nanoseconds()
	failed := (*client.Error)(nil)
	switch {
	case err == nil:
		r.load.History.Add(id, key, in, began, now, harness.Register{Applied: true})
	case errors.Is(err, client.ErrConditionNotMet) && errors.As(err, &failed):
		if failed.Current != nil { // Only the Go client returns the value.
			current := harness.Register{Value: string(failed.Current.Value)}
			r.load.History.Add(id, key, harness.Register{}, began, now, current)
		}
		err = nil
	default:
		if _, outcome := harness.InfoOf(err); outcome != string(client.NotApplied) {
			r.load.History.Add(id, key, in, began, harness.InDoubt, harness.Register{})
		}
	}
	r.count(c, failure{what: "conditional write", key: key, changed: key, from: began, write: true, err: err})
}

func (r *round) increment(c caller, idempotencyKey string) {
	began := time.Now()
	_, err := c.Increment(context.Background(), client.IncrementRequest{
		Key: sumKey, Delta: 1, IdempotencyKey: idempotencyKey,
	})
	r.count(c, failure{what: "increment", key: sumKey, from: began, write: true, keyed: idempotencyKey != "", err: err})
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.counted++
	} else if _, outcome := harness.InfoOf(err); outcome != string(client.NotApplied) {
		r.uncertain++
	}
}

// lead holds a lease for a moment, unless another client has it.
func (r *round) lead(ctx context.Context, rng *rand.Rand) {
	lease, err := r.client.Lease(ctx, client.LeaseRequest{Name: leaderLease, TTL: time.Second})
	if err != nil {
		return
	}
	last := r.succeed(lease)
	if last != nil {
		if last.Token() >= lease.Token() {
			r.t.Errorf("the lease has the fencing token %d after %d", lease.Token(), last.Token())
		}
		select {
		case <-last.Context().Done():
		case <-time.After(time.Second / 2): // this process may be slow to end it
			r.t.Errorf("two clients hold the lease, with the fencing tokens %d and %d", last.Token(), lease.Token())
		}
	}
	harness.Pause(ctx, time.Duration(rng.IntN(2000))*time.Millisecond)
	lease.Release()
}

// succeed records a lease as the leader's, and returns the lease before it. It returns nil for the first lease, and for
// one that has ended since it was acquired, because its successor may have been recorded already.
func (r *round) succeed(lease *client.Lease) *client.Lease {
	r.mu.Lock()
	defer r.mu.Unlock()
	if lease.Err() != nil {
		return nil
	}
	last := r.leader
	r.leader = lease
	return last
}

func (r *round) read(c caller, id int, key string) error {
	began := time.Now()
	err := r.load.History.Read(c, id, key)
	r.count(c, failure{what: "read", key: key, from: began, err: err})
	return err
}

func (r *round) write(c caller, id int, req client.WriteRequest) (client.WriteResult, error) {
	began := time.Now()
	result, err := r.load.History.Write(c, id, req)
	keyed := req.IdempotencyKey != ""
	r.count(c, failure{what: "write", key: req.Key, from: began, write: true, keyed: keyed, err: err})
	return result, err
}

// count counts an operation, which has ended now and may have failed.
func (r *round) count(c caller, f failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f.to = time.Now()
	f.language = c.language
	f.keyed = f.keyed || (f.write && c.addsKeys)
	r.timed = append(r.timed, f)
	if f.err != nil {
		r.failures = append(r.failures, f)
	}
}

// excused reports whether something that the operation needed was missing at some time
// while it was in progress: a quorum of its replicas, or a coordinator. No operation needs Postgres or Redis.
func (r *round) excused(f failure) bool {
	for _, o := range r.outages {
		if o.from.After(f.to) || (!o.to.IsZero() && o.to.Before(f.from)) {
			continue
		}
		if o.fault.congests && slices.Contains([]string{"increment", "transfer", "audit"}, f.what) {
			return true
		}
		if o.fault.serving {
			continue
		}
		// Without an idempotency key, a write that a coordinator had received when it
		// died cannot be repeated.
		_, outcome := harness.InfoOf(f.err)
		if o.stops(roleCoordinator) && f.write && !f.keyed && !o.fault.orderly && outcome != string(client.NotApplied) {
			return true
		}
		at := o.from
		if at.Before(f.from) {
			at = f.from
		}
		if r.lacksQuorum(f, r.down(roleStorage, at)) || len(r.down(roleCoordinator, at)) == len(r.coordinators()) {
			return true
		}
	}
	return false
}

// overtaken reports whether a conditional write is in doubt because a plain write of its key ran
// at the same time. That one erases the history which would show its outcome.
func (r *round) overtaken(f failure) bool {
	want := "QUORUM_NOT_REACHED"
	if f.keyed {
		want = "OUTCOME_UNKNOWN"
	}
	if reason, outcome := harness.InfoOf(f.err); reason != want || outcome != string(client.InDoubt) {
		return false
	}
	from := f.from.Sub(r.load.History.Began).Nanoseconds()
	to := f.to.Sub(r.load.History.Began).Nanoseconds()
	return slices.ContainsFunc(r.load.History.Operations[f.changed], func(op porcupine.Operation) bool {
		in := op.Input.(harness.Register)
		return in.Write && !in.Conditional && op.Call < to && op.Return > from && op.Return != harness.InDoubt
	})
}

// down returns the servers of a role that could not serve at a time.
func (r *round) down(which role, at time.Time) []*server {
	servers := map[*server]bool{}
	for _, o := range r.outages {
		if o.stops(which) && o.includes(at) {
			servers[o.server] = true
		}
	}
	return slices.Collect(maps.Keys(servers))
}

// judge checks that acknowledged writes are there, that the history of each key is
// linearizable, and that the replicas converge.
func (r *round) judge() {
	for _, s := range r.servers {
		s.mustRun()
	}
	if kinds := r.untried(); len(kinds) > 0 {
		r.t.Errorf("these operations have never succeeded: %q", kinds)
	}
	keys := slices.Sorted(maps.Keys(r.load.History.Operations))
	values := map[string]string{}
	for _, key := range keys {
		harness.Eventually(r.t, harness.StartTimeout, func() error { return r.read(r.golang, faultClients, key) })
		operations := r.load.History.Operations[key]
		last := operations[len(operations)-1].Output.(harness.Register).Value
		values[key] = last
		if want, ok := r.once[key]; ok && last != want.value {
			r.t.Errorf("%s holds %q: the acknowledged write of %q is lost", key, last, want.value)
		}
	}
	r.load.History.Check(r.t)
	r.judgeBank()
	r.judgeRelay()
	r.judgeQueries()
	r.judgeNames()
	r.queue.judge()
	r.judgeNeighbours()
	r.judgeLibraries()
	if r.counted > 0 {
		var value []byte
		harness.Eventually(r.t, harness.StartTimeout, func() (err error) {
			value, err = r.client.Get(context.Background(), sumKey)
			return err
		})
		if n, err := strconv.ParseInt(string(value), 10, 64); err != nil || n < r.counted || n > r.counted+r.uncertain {
			r.t.Errorf("the counter is %q after %d increments, and %d more in doubt", value, r.counted, r.uncertain)
		}
	}
	for _, id := range r.tenants {
		harness.Eventually(r.t, harness.StartTimeout, func() error {
			stored, err := r.api(0).ListTenants(r.t.Context(), &pb.ListTenantsRequest{PageSize: 1000})
			if err == nil && !slices.ContainsFunc(stored.GetTenants(), func(t *pb.GetTenantResponse) bool {
				return t.GetTenantId() == id
			}) {
				return fmt.Errorf("the promoted standby still lacks %s", id)
			}
			_, unread := r.api(0).ReadKeyValue(r.t.Context(), &pb.ReadKeyValueRequest{TenantId: id, Key: "k"})
			return errors.Join(err, unread)
		})
	}
	for _, w := range r.watches {
		harness.Eventually(r.t, time.Minute, func() error { return w.knows(values, r.client) })
	}
	r.judgeFeed()
	harness.Eventually(r.t, time.Minute, func() error { return r.cluster.Converged(keys...) })
}
