package engine_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/internal/race"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/fakenode"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// memory is a replica without a disk, to measure the engine alone.
type memory struct {
	fakenode.Empty
	mu   sync.Mutex
	data map[string]coord.Version
}

// doRound serves a multi-key round that has no rivals.
func (m *memory) doRound(c *coord.Call) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c.Kind == coord.CallPrepareKeys {
		c.Reports = make([]coord.KeyReport, len(c.Round.Keys))
	}
	for i, k := range c.Round.Keys {
		if c.Kind == coord.CallPrepareKeys {
			c.Reports[i] = coord.KeyReport{Held: m.data[k.Key], Valued: true}
		} else if k.Version.Exists() {
			m.data[k.Key] = k.Version
		}
	}
}

func (m *memory) Do(c *coord.Call) {
	if c.Round != nil {
		m.doRound(c)
		c.Finish(nil)
		return
	}

	m.mu.Lock()
	held := m.data[c.Key]
	if c.Kind == coord.CallApply {
		store, _ := acceptor.Admit(&held.Head, 0, coord.Ballot{}, &c.Version.Head, c.Intent, time.Now(), time.Minute)
		if store {
			held = c.Version
			m.data[c.Key] = held
		}
	}
	m.mu.Unlock()
	c.Held = held
	c.Finish(nil)
}
func (*memory) Unavailable() error { return nil }

func (*memory) Heartbeat() coord.Heartbeat {
	return coord.Heartbeat{Incarnation: 1, Wall: time.Now(), At: time.Now()}
}

func (*memory) Close() error { return nil }

// startOnMemory starts an engine without the harness, which would add allocations and latency.
func startOnMemory(tb testing.TB) *engine.Coordinator {
	tb.Helper()
	return startOnMemoryFor(tb, coord.PathOneRound)
}

func startOnMemoryFor(tb testing.TB, path coord.CommitPath) *engine.Coordinator {
	tb.Helper()
	ctx := tb.Context()
	metadata, err := sqlite.Open(ctx, sqlite.Options{Path: filepath.Join(tb.TempDir(), "m.db")})
	must.Succeed(tb, err)
	tb.Cleanup(func() { must.Succeed(tb, metadata.Close()) })
	identity, err := metadata.AcquireIdentity(ctx, "c1")
	must.Succeed(tb, err)
	nodes := map[string]*memory{}
	for _, id := range []string{"n1", "n2", "n3"} {
		nodes[id] = &memory{Empty: fakenode.Empty{ID: id}, data: map[string]coord.Version{}}
	}
	e, err := engine.New(ctx, engine.Options{
		Identity: identity, Metadata: metadata,
		Connect:    func(n coord.StorageNode) (coord.Replica, error) { return nodes[n.ID], nil },
		AlwaysLock: path == coord.PathForced,
	})
	must.Succeed(tb, err)
	tb.Cleanup(func() { must.Succeed(tb, e.Close(context.Background())) })
	for id := range nodes {
		_, err = e.Members.AddNode(ctx, coord.StorageNode{ID: id, Host: id, Port: 1, VirtualNodes: 32})
		must.Succeed(tb, err)
	}
	_, err = e.Tenants.CreateTenant(ctx, coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3})
	must.Succeed(tb, err)
	return e
}

// These are the engine's allocation budgets per operation, without replicas
// and codecs. A write allocates its clock and its share of a context. A read
// allocates nothing.
const (
	writeAllocations = 2
	readAllocations  = 1
)

func TestKV_AllocationBudget(t *testing.T) {
	if race.Enabled {
		t.Log("the race detector allocates; the budget is checked without it")
		return
	}
	e := startOnMemory(t)
	ctx := context.Background()
	value := []byte("value")
	put(t, e, "k", "v", coord.Quorum)
	writes := testing.AllocsPerRun(2000, func() {
		_, err := e.KV.Write(ctx, coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: value, Level: coord.Quorum,
		})
		if err != nil {
			t.Fatal(err)
		}
	})
	reads := testing.AllocsPerRun(2000, func() {
		_, err := e.Locks.Read(ctx, coord.Free{},
			coord.ReadRequest{Tenant: cluster.Tenant, Key: "k", Level: coord.Quorum})
		if err != nil {
			t.Fatal(err)
		}
	})
	t.Logf("%.1f allocations per write, %.1f per read", writes, reads)
	if writes > writeAllocations || reads > readAllocations {
		t.Errorf("%.1f allocations per write, %.1f per read; the budget is %d and %d",
			writes, reads, writeAllocations, readAllocations)
	}
}

func BenchmarkWrite(b *testing.B) {
	e := startOnMemory(b)
	ctx := context.Background()
	value := make([]byte, 100)
	keys := make([]string, 10_000)
	for i := range keys {
		keys[i] = fmt.Sprint("key-", i)
	}
	b.ReportAllocs()
	b.ResetTimer()
	for i := range b.N {
		_, err := e.KV.Write(ctx, coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: keys[i%len(keys)], Value: value, Level: coord.Quorum,
		})
		if err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkRead(b *testing.B) {
	e := startOnMemory(b)
	ctx := context.Background()
	put(b, e, "k", "v", coord.Quorum)
	b.ReportAllocs()
	b.ResetTimer()
	for range b.N {
		_, err := e.Locks.Read(ctx, coord.Free{},
			coord.ReadRequest{Tenant: cluster.Tenant, Key: "k", Level: coord.Quorum})
		if err != nil {
			b.Fatal(err)
		}
	}
}

// Responses and deadlines that come at the same moment notify each waiter once.
func TestKV_EachWaiterIsNotifiedOnce(t *testing.T) {
	e := startOnMemory(t)
	put(t, e, "k", "v", coord.Quorum)
	var all sync.WaitGroup
	for g := range 8 {
		random := rand.New(rand.NewPCG(uint64(g), 1))
		all.Go(func() {
			for range 300 {
				w := newWaiter()
				due := time.Now().Add(time.Duration(random.IntN(60)) * time.Microsecond)
				if random.IntN(2) == 0 {
					e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{
						Tenant: cluster.Tenant, Key: "k", Value: []byte("v"), Deadline: due,
					}, w)
				} else {
					e.Locks.StartRead(context.Background(), coord.Free{}, coord.ReadRequest{
						Tenant: cluster.Tenant, Key: "k", Deadline: due,
					}, w)
				}
				if err := w.wait(t); err != nil && !errors.Is(err, coord.ErrDeadlineExceeded) {
					t.Errorf("got %v", err)
				}
				if n := w.times.Load(); n != 1 {
					t.Errorf("notified %d times", n)
				}
			}
		})
	}
	all.Wait()
}

func TestKV_AllocationBudgetOfStartedOperations(t *testing.T) {
	if race.Enabled {
		t.Log("the race detector allocates; the budget is checked without it")
		return
	}
	e := startOnMemory(t)
	put(t, e, "k", "v", coord.Quorum)
	w := newWaiter()
	value := []byte("value")
	due := time.Now().Add(time.Hour)
	writes := testing.AllocsPerRun(2000, func() {
		e.KV.StartWrite(context.Background(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: "k", Value: value, Deadline: due,
		}, w)
		<-w.notified
		if w.err != nil {
			t.Fatal(w.err)
		}
	})
	reads := testing.AllocsPerRun(2000, func() {
		e.Locks.StartRead(context.Background(), coord.Free{}, coord.ReadRequest{
			Tenant: cluster.Tenant, Key: "k", Deadline: due,
		}, w)
		<-w.notified
		if w.err != nil {
			t.Fatal(w.err)
		}
	})
	t.Logf("%.1f allocations per write, %.1f per read", writes, reads)
	if writes > writeAllocations || reads > readAllocations {
		t.Errorf("%.1f allocations per write, %.1f per read; the budget is %d and %d",
			writes, reads, writeAllocations, readAllocations)
	}
}

// stampedWrite returns a write with an automatic idempotency key, as the clients send it by default.
func stampedWrite(idempotencyKey string) coord.WriteRequest {
	return coord.WriteRequest{
		Tenant: cluster.Tenant, Key: "k", Value: []byte("value"),
		IdempotencyKey: idempotencyKey, Stamp: coord.Stamp(time.Now().UnixMilli()),
	}
}

// These replicas finish each call at once. So a write that leaves no step to another goroutine ends within StartWrite.
// The time is virtual, because a stalled process loses the lease of its tenants, which a goroutine then renews.
func TestReceipt_StampedWriteNeedsNoGoroutine(t *testing.T) {
	run(t, func(t *testing.T) {
		e := startOnMemory(t)
		put(t, e, "k", "v", coord.Quorum)

		for i := range 100 {
			request := stampedWrite(fmt.Sprint("call-", i))
			ended := new(atomic.Bool)
			request.Trace = &coord.Trace{Ended: func(*coord.Trace) { ended.Store(true) }}
			w := newWaiter()
			e.KV.StartWrite(t.Context(), coord.Free{}, request, w)
			if !ended.Load() {
				t.Fatalf("write %d has steps left after StartWrite", i)
			}
			must.Succeed(t, w.wait(t))
		}
	})
}

// stampedWriteAllocations includes the round of Paxos for the record, and the replicas' copies of it.
const stampedWriteAllocations = 44

func TestReceipt_AllocationBudgetOfStampedWrite(t *testing.T) {
	if race.Enabled {
		t.Log("the race detector allocates; the budget is checked without it")
		return
	}
	e := startOnMemory(t)
	put(t, e, "k", "v", coord.Quorum)

	calls := 0
	allocations := testing.AllocsPerRun(2000, func() {
		calls++
		_, err := e.KV.Write(context.Background(), coord.Free{}, stampedWrite(strconv.Itoa(calls)))
		must.Succeed(t, err)
	})
	if allocations > stampedWriteAllocations {
		t.Errorf("%.0f allocations per write; the budget is %d", allocations, stampedWriteAllocations)
	}
}

// swap exchanges the values of two keys in a transaction.
func swap(e *engine.Coordinator, a, b string) error {
	_, err := e.Transactions.Transact(context.Background(), coord.Free{}, coord.TransactionRequest{
		Tenant: cluster.Tenant, Writes: []string{a, b},
		Run: func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
			first, _ := view.Get(a)
			second, _ := view.Get(b)
			return map[string]coord.Mutation{
				a: {Kind: coord.MutationSet, Value: second.Value},
				b: {Kind: coord.MutationSet, Value: first.Value},
			}, nil, nil
		},
	})
	return err
}

// transactionAllocations are the budgets of a lone transaction on two keys. They include the request, and the replicas'
// copies. With locks, they also include the unlocks, and the opening of the record for the next transaction.
var transactionAllocations = map[coord.CommitPath]float64{coord.PathOneRound: 86, coord.PathForced: 225}

func TestTxn_AllocationBudget(t *testing.T) {
	if race.Enabled {
		t.Log("the race detector allocates; the budget is checked without it")
		return
	}
	for path, budget := range transactionAllocations {
		t.Run(path.String(), func(t *testing.T) {
			cluster.InVirtualTime(t, func(t *testing.T) { checkTransactionAllocations(t, path, budget) })
		})
	}
}

func checkTransactionAllocations(t *testing.T, path coord.CommitPath, budget float64) {
	const runs = 2000
	e := startOnMemoryFor(t, path)
	put(t, e, "a", "1", coord.Quorum)
	put(t, e, "b", "2", coord.Quorum)

	allocations := testing.AllocsPerRun(runs, func() {
		must.Succeed(t, swap(e, "a", "b"))
		synctest.Wait() // Otherwise the scheduler decides whether the next transaction meets this one's locks.
	})
	t.Logf("%.0f allocations per transaction", allocations)
	if allocations > budget {
		t.Errorf("%.0f allocations per transaction; the budget is %.0f", allocations, budget)
	}
	if taken := e.Counters().Transactions.Paths[path]; taken < runs {
		t.Errorf("only %d of %d transactions have taken the path", taken, runs)
	}
}

func BenchmarkTransaction(b *testing.B) {
	const callers = 64
	e := startOnMemory(b)
	keys := make([]string, 10_000)
	for i := range keys {
		keys[i] = fmt.Sprint("key-", i)
		put(b, e, keys[i], "value", coord.Quorum)
	}
	b.ReportAllocs()
	b.ResetTimer()

	var begun atomic.Int64
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for i := int(begun.Add(1)); i <= b.N; i = int(begun.Add(1)) {
				if err := swap(e, keys[2*i%len(keys)], keys[(2*i+1)%len(keys)]); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}
