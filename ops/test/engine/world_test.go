package engine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

type values = cluster.Values

// scenario is a directed test, with the planted bugs that it finds.
type scenario struct {
	name   string
	finds  []mutant.Bug
	script func(*world)
}

func finds(bugs ...mutant.Bug) []mutant.Bug { return bugs }

// The scenarios are grouped by the part whose rules they test.
var (
	txnScenarios = slices.Concat(lockScenarios, checkScenarios, commitScenarios, joiningScenarios, recoveryScenarios,
		contentionScenarios, batchScenarios, queueScenarios, featureScenarios, limitScenarios, fullDiskScenarios,
		appliedScenarios, claimScenarios, panicScenarios, tenantScenarios)
	chainScenarios = slices.Concat(backupScenarios, pinScenarios)

	scenariosOnFourNodes = slices.Concat(
		txnScenarios, chainScenarios, placeholderScenarios, stampScenarios, rangeScenarios, recordScenarios)
	scenariosInOneRound = slices.Concat(
		roundScenarios, pathScenarios, laneScenarios, roundRecoveryScenarios, expiryScenarios, rivalScenarios(),
		documentScenarios, largeRoundScenarios, gatheringScenarios)
)

func TestTxn_ScenariosInOneRound(t *testing.T) {
	t.Parallel()
	for _, s := range scenariosInOneRound {
		s.run(t, s.name, inOneRound)
	}
}

func TestTxn_Scenarios(t *testing.T)             { runScenarios(t, txnScenarios) }
func TestBackup_BesideTransactions(t *testing.T) { runScenarios(t, chainScenarios) }
func TestGC_Placeholders(t *testing.T)           { runScenarios(t, placeholderScenarios) }
func TestHorizon_Scenarios(t *testing.T)         { runScenarios(t, stampScenarios) }
func TestRangescan_Scenarios(t *testing.T)       { runScenarios(t, rangeScenarios) }
func TestReceipt_Scenarios(t *testing.T)         { runScenarios(t, recordScenarios) }

// longScenarios are the names of those that take a second or more.
var longScenarios = []string{
	"too large values",
	"the largest transaction commits in one round, with its receipt",
	"a recovery leaves the large values of a majority alone",
	"keys that have left a range stop counting",
	"the largest transaction succeeds among writers",
	withStamps + "a counter stays exact through kills, a migration, and clocks a minute apart",
}

// path is the way of committing that a cluster gives its transactions.
type path string

const (
	// withLocks is a cluster whose engines have the option AlwaysLock.
	withLocks path = "with locks"
	// withLocksOnThreeNodes is the same on three nodes, which are the replicas of every key.
	withLocksOnThreeNodes path = "with locks on three nodes"
	// inOneRound is a cluster of three nodes, in which all keys share their replicas.
	inOneRound path = "in one round"
	// asInProduction is a cluster of four nodes, in which each transaction finds its own path.
	asInProduction path = "as in production"
)

// of gives the path to a cluster.
func (p path) of(config cluster.Config) cluster.Config {
	config.AlwaysLock = p == withLocks || p == withLocksOnThreeNodes
	return config
}

func onBothPaths(t *testing.T, test func(*testing.T, path)) {
	t.Parallel()
	for _, p := range []path{withLocks, inOneRound} {
		t.Run(string(p), func(t *testing.T) {
			t.Parallel()
			test(t, p)
		})
	}
}

// runScenarios runs scenarios on four nodes, and those of onEitherPath also in one round.
func runScenarios(t *testing.T, scenarios []scenario) {
	t.Parallel()
	for _, s := range scenarios {
		s.run(t, s.name, s.pathOnFourNodes())
		if slices.Contains(onEitherPath, s.name) {
			s.run(t, s.name+", "+string(inOneRound), inOneRound)
		}
	}
}

func (s *scenario) run(t *testing.T, name string, p path) {
	t.Run(name, func(t *testing.T) {
		if slices.Contains(longScenarios, s.name) {
			tier.Long(t)
		}
		t.Parallel()
		if err := s.try(t, p, 1); err != nil {
			t.Fatal(err)
		}
	})
}

// world is a cluster with the coordinators a and b. The keys x and y start at 10.
type world struct {
	*cluster.Cluster
	path    path
	a, b    *side
	running sync.WaitGroup
	meterOf func(*request) coord.Meter // A non-nil meterOf says who pays for a transaction.
}

func (w *world) meter(req *request) coord.Meter {
	if w.meterOf == nil {
		return coord.Free{}
	}
	return w.meterOf(req)
}

// side is a coordinator with the rules for its calls.
type side struct {
	tap
	w *world
	*cluster.Coordinator
}

func (s *scenario) try(t *testing.T, p path, seed uint64) error {
	w := &world{path: p}
	w.a = &side{w: w}
	w.b = &side{w: w}
	config := cluster.Config{Seed: seed, Latency: latency, Options: func(o *engine.Options) {
		if tapped := map[string]*side{"c1": w.a, "c2": w.b}[o.Identity.Writer.ID]; tapped != nil {
			tapped.install(o)
		}
	}}
	if p != inOneRound && p != withLocksOnThreeNodes {
		config.Nodes = 4 // The keys and the records have different replicas.
		config.WithoutGroups = p == withLocks
	}
	config.ClusterStore = strings.HasPrefix(s.name, withRecords)
	config.BeforeUpgrade = strings.HasSuffix(s.name, beforeUpgrade)
	config.Stamps = strings.HasPrefix(s.name, withStamps)
	return cluster.Try(t, p.of(config), func(c *cluster.Cluster) {
		w.Cluster = c
		w.a.Coordinator = c.Coordinators[0]
		w.b.Coordinator = c.Coordinators[1]
		defer w.running.Wait()
		defer w.a.heal()
		defer w.b.heal()
		w.Put("x", "10")
		w.Put("y", "10")
		s.script(w)
	})
}

// latency is the delay of every message.
const latency = 200 * time.Microsecond

// moment is long enough for every request that nothing holds up.
const moment = 50 * time.Millisecond

func expect[T comparable](w *world, what string, got, want T) {
	if got != want {
		w.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// expectFailure checks the kind and the outcome of an error.
func (w *world) expectFailure(what string, err, kind error, outcome coord.Outcome) {
	failure, ok := errors.AsType[*coord.WriteError](err)
	if !ok || failure.Outcome != outcome || !errors.Is(err, kind) {
		w.Errorf("%s: got error %v, want %v and %v", what, err, kind, outcome)
	}
}

// expectValues reads keys one by one, through b.
func (w *world) expectValues(want values) {
	for key, value := range want {
		expect(w, "value of "+key, w.b.get(key), value)
	}
}

// start runs f beside the scenario, and returns a function that waits for its result.
func start[T any](w *world, f func() T) (await func() T) {
	result := make(chan T, 1)
	w.running.Go(func() { result <- f() })
	return func() T { return <-result }
}

func (s *side) read(key string, level coord.Level, timeout time.Duration) (coord.ReadResult, error) {
	ctx, cancel := context.WithTimeout(s.w.Context(), timeout)
	defer cancel()
	return s.Engine().Locks.Read(ctx, coord.Free{},
		coord.ReadRequest{Tenant: cluster.Tenant, Key: key, Level: level})
}

// get returns the value of a key, which is empty if it is absent.
func (s *side) get(key string) string {
	found, err := s.read(key, coord.Quorum, 2*time.Second)
	if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
		s.w.Errorf("read %s: %v", key, err)
	}
	return string(found.Value)
}

func (s *side) write(key, value string, ttl time.Duration) error {
	_, err := s.Engine().KV.Write(s.w.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: key, Value: []byte(value), Delete: value == "", TTL: ttl,
	})
	return err
}

func (s *side) put(key, value string) { s.w.Must(s.write(key, value, 0)) }

// appending is a conditional operation that appends a plus sign.
func appending(key string) coord.UpdateRequest {
	return coord.UpdateRequest{
		Tenant:     cluster.Tenant,
		Key:        key,
		NeedsValue: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			return coord.Mutation{
				Kind: coord.MutationSet, Value: []byte(string(found.Value) + "+"),
			}, string(found.Value)
		},
	}
}

func (s *side) update(req coord.UpdateRequest) error {
	_, err := s.Engine().Writes.Update(s.w.Context(), coord.Free{}, req)
	return err
}

// transact returns the values that a transaction has found.
func (s *side) transact(req coord.TransactionRequest) (values, error) {
	result, err := s.Engine().Transactions.Transact(s.w.Context(), s.w.meter(&req), req)
	found, _ := result.Response.(values)
	return found, err
}

func (s *side) mustTransact(req coord.TransactionRequest) values {
	found, err := s.transact(req)
	if err != nil {
		s.w.Errorf("transaction: %v", err)
	}
	return found
}

func (s *side) stats() coord.TransactionStats { return s.Engine().Counters().Transactions }

// transfer moves 1 from x to y.
func transfer() coord.TransactionRequest { return cluster.Transfer("x", "y", 1) }

func snapshot(keys ...string) coord.TransactionRequest {
	return cluster.Transaction(keys, nil, func(values) values { return nil })
}

func writing(changes values) coord.TransactionRequest {
	var keys []string
	for key := range changes {
		keys = append(keys, key)
	}
	return cluster.Transaction(nil, keys, func(values) values { return changes })
}

// afterCheck makes a transaction call f between its first check that passes, or its promises, and its commit.
func afterCheck(req coord.TransactionRequest, f func()) coord.TransactionRequest {
	run := req.Run
	once := sync.OnceFunc(f)
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		once()
		return run(view)
	}
	return req
}

// preventCommit rejects calls of a, and waits until its prepared round has ended, so that no commit is proposed.
func (w *world) preventCommit(m match) {
	w.a.reject(m)
	time.Sleep(moment)
}

// dieBeforeCommit leaves the locks of a transaction and its open record, or its promises.
// No call of a arrives until heal.
func (w *world) dieBeforeCommit(req coord.TransactionRequest) {
	_, err := w.a.transact(afterCheck(req, func() { w.preventCommit(anyCall) }))
	outcome := coord.NotApplied
	if w.path == inOneRound {
		outcome = coord.InDoubt // The round has sent its proposal.
	}
	w.expectFailure("transaction without a commit", err, coord.ErrNoQuorum, outcome)
	time.Sleep(moment)
}

// dieAfterCommit leaves the locks or the promises of a transaction, and its commit.
func (w *world) dieAfterCommit(req coord.TransactionRequest) {
	cleansUp := func(c *coord.Call) bool { return !onRecord(c) && c.Kind != coord.CallAcceptKeys }
	w.a.mustTransact(afterCheck(req, func() { w.a.reject(cleansUp) }))
	time.Sleep(moment)
	w.a.reject(anyCall)
}

// locked reports whether a replica holds a lock of the key.
func (w *world) locked(key string) bool {
	for _, n := range w.Nodes() {
		if n.Head(key).Lock != nil {
			return true
		}
	}
	return false
}

// promises counts the multi-key promises of all nodes.
func (w *world) promises() (count int) {
	for _, n := range w.Nodes() {
		open, err := coord.Ask(w.Context(), n.Store(), coord.Header{Epoch: w.Topology().Epoch}, coord.PromisesRequest{})
		w.Must(err)
		count += open.Count
	}
	return count
}

// expectFree checks that no transaction holds x or y.
func (w *world) expectFree() {
	expect(w, "x or y is locked", w.locked("x") || w.locked("y"), false)
	if w.path == inOneRound {
		expect(w, "promises", w.promises(), 0)
	}
}
