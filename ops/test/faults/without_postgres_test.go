//go:build ci || soak

package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// Three processes serve all tenants while Postgres is down, read-only or empty, whichever of them restart.
func TestThreeProcessesWithoutPostgres(t *testing.T) {
	postgres := postgrestest.Start(t)
	database := postgres.Database(t)
	m := newMachines(t, database)
	began := time.Now()
	step := func(name string) { t.Logf("%5.1f s: %s", time.Since(began).Seconds(), name) }

	m.start(0, 1, 2)
	m.expect(0, 0, "created", "tenant", "create", "default")
	m.expect(0, 0, "created", "tenant", "create", "unused")
	// The fourth process is only a coordinator, and its configuration names no storage node.
	m.start(3)
	harness.Eventually(t, harness.StartTimeout, func() error { _, err := os.Stat(filepath.Join(m.dirs[3], "topology.json")); return err })
	m.processes[3].Kill()
	l := startLedger(t, strings.Join(m.addresses[:3], ","))
	defer l.stop()
	l.advance()

	step("Postgres stops")
	postgres.Administer(t, database, "ALTER ROLE "+postgrestest.User+" SET default_transaction_read_only = on") // The setting applies to new connections.
	postgres.Stop(t)
	l.advance()
	for i := range 3 {
		step(fmt.Sprint("process ", i, " is killed"))
		m.processes[i].Kill()
		m.serves("default", (i+1)%3, (i+2)%3)
		l.advance()
		m.start(i)
		m.serves("default", i)
		l.advance()
	}

	step("all processes are killed")
	l.blackouts.Add(1)
	for i := range 3 {
		m.processes[i].Kill()
	}
	m.start(0, 1, 2, 3)
	l.blackouts.Add(1)
	m.serves("unused", 0, 1, 2, 3)
	m.sharesLeasesAndWatches(0, 1)
	m.expect(3, 0, "storage-0", "node", "add", "storage-0", m.nodes[0]) // A node with -join sends this after a restart.
	l.advance()

	step("backup")
	backup := filepath.Join(t.TempDir(), "backup")
	m.expect(0, 0, "2 tenants", "backup", "-out", backup)
	m.expect(0, 0, "2 tenants", "restore", "-check", backup)
	m.rejectsChanges(1)

	step("Postgres is read-only")
	postgres.Start(t)
	m.processes[3].Kill()
	m.start(3)
	m.serves("default", 3)
	m.rejectsChanges(3)

	step("Postgres is empty")
	postgres.Empty(t, database)
	postgres.Administer(t, database, "ALTER ROLE "+postgrestest.User+" RESET ALL")
	m.await(0, "created", "tenant", "create", "new")
	m.serves("new", 0, 1, 2, 3)
	for i := range 4 {
		m.await(i, `"node_id": "coordinator-`, "status", "-json")
	}
	m.await(0, "All is well.", "status")
	l.advance()
	l.check()
	step("done")
}

// machines are three processes that each run a coordinator and a storage node, and a fourth with only a coordinator.
type machines struct {
	t               *testing.T
	addresses, dirs [4]string
	nodes           [3]string
	args            [4][]string
	processes       [4]*harness.Process
}

func newMachines(t *testing.T, database string) *machines {
	m, blocks := &machines{t: t}, ""
	for i := range 3 {
		m.nodes[i] = harness.FreeAddress(t)
		blocks += fmt.Sprintf("storage_node \"storage-%d\" { address = %q }\n", i, m.nodes[i])
	}
	for i := range 4 {
		m.addresses[i], m.dirs[i] = harness.FreeAddress(t), t.TempDir()
		file := filepath.Join(t.TempDir(), "coordinator.hcl")
		m.args[i] = []string{"-config", file, "-listen", m.addresses[i], "-ops-listen", "127.0.0.1:0"}
		if i < 3 {
			m.args[i] = append(m.args[i], "-storage-node", fmt.Sprint("storage-", i))
		} else {
			blocks = `node_id = "auto"`
		}
		text := fmt.Sprintf("data_dir = %q\nmetadata \"postgres\" { url = %q }\nidempotency \"cluster\" {}\n%s\n", m.dirs[i], database, blocks)
		must(t, os.WriteFile(file, []byte(text), 0o600))
	}
	return m
}

// start starts processes at once, and waits until they are ready.
func (m *machines) start(which ...int) {
	m.t.Helper()
	var all sync.WaitGroup
	for _, i := range which {
		all.Go(func() { m.processes[i] = harness.Start(m.t, harness.ServingLine, m.args[i]...) })
	}
	if all.Wait(); m.t.Failed() {
		m.t.FailNow()
	}
	for _, i := range which {
		harness.Eventually(m.t, harness.StartTimeout, func() error {
			if code, body := harness.HTTPGet(m.t, "http://"+m.processes[i].Ops+"/health/ready"); code != 200 {
				return fmt.Errorf("process %d is not ready: %s", i, body)
			}
			return nil
		})
	}
}

// dial returns a client of one process that never retries.
func (m *machines) dial(i int, tenant string) *client.Client {
	c, err := client.Dial(m.addresses[i], client.Options{Tenant: tenant, MaxAttempts: 1, IdempotentWrites: true})
	must(m.t, err)
	m.t.Cleanup(func() { c.Close() })
	return c
}

// sharesLeasesAndWatches checks that one process sees the leases and the writes of another.
func (m *machines) sharesLeasesAndWatches(i, j int) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), harness.StartTimeout)
	defer cancel()
	a, b := m.dial(i, "default"), m.dial(j, "default")
	held, err := a.Lease(ctx, client.LeaseRequest{Name: "leader"})
	must(m.t, err)
	if _, err := b.Lease(ctx, client.LeaseRequest{Name: "leader"}); !errors.Is(err, client.ErrLeaseHeld) {
		m.t.Errorf("a second holder gets %v", err)
	}
	must(m.t, held.Release())
	for update, err := range b.Watch(ctx, client.WatchRequest{Prefix: "watched", FromNow: true}) {
		if must(m.t, err); len(update.Changes) > 0 {
			return
		}
		must(m.t, a.Put(ctx, "watched", nil))
	}
}

// serves checks that each process completes a keyed write, a keyed transaction and a read at the first attempt.
func (m *machines) serves(tenant string, which ...int) {
	m.t.Helper()
	for _, i := range which {
		c := m.dial(i, tenant)
		key := fmt.Sprint("probe-", time.Now().UnixNano())
		must(m.t, c.Put(m.t.Context(), key, []byte("1")))
		_, err := c.Commit(m.t.Context(), client.TransactRequest{IdempotencyKey: key, Then: []client.Step{{Kind: client.StepIncrement, Key: key, Delta: 1}}})
		must(m.t, err)
		if got, err := c.Get(m.t.Context(), key); err != nil || string(got) != "2" {
			m.t.Fatalf("process %d reads %q, %v", i, got, err)
		}
	}
}

func (m *machines) rejectsChanges(i int) {
	m.t.Helper()
	m.expect(i, 1, "METADATA_UNAVAILABLE", "tenant", "create", "new")
	m.expect(i, 1, "METADATA_UNAVAILABLE", "node", "remove", "storage-2")
	m.expect(i, 0, "Tenants and nodes cannot be changed", "status")
	m.expect(i, 3, "TENANT_NOT_FOUND", "get", "k", "-tenant", "new")
}

// try runs a command against a process, and compares the exit code and the output.
func (m *machines) try(i, code int, contains string, args ...string) error {
	if stdout, stderr, got := m.processes[i].Command(args...); got != code || !strings.Contains(stdout+stderr, contains) {
		return fmt.Errorf("%v at process %d: exit code %d, want %d with %q:\n%s%s", args, i, got, code, contains, stdout, stderr)
	}
	return nil
}

func (m *machines) expect(i, code int, contains string, args ...string) {
	m.t.Helper()
	if err := m.try(i, code, contains, args...); err != nil {
		m.t.Error(err)
	}
}

func (m *machines) await(i int, contains string, args ...string) {
	m.t.Helper()
	harness.Eventually(m.t, harness.StartTimeout, func() error { return m.try(i, 0, contains, args...) })
}

// ledger is a load of keyed increments and transfers. Each worker has a counter of its own, whose next value the
// worker therefore knows. A transfer raises the counter too, and moves 1 between two accounts that all workers share.
type ledger struct {
	t       *testing.T
	client  *client.Client
	stop    func()
	done    [4]atomic.Int64 // done counts each worker's acknowledged requests.
	payers  [accounts]atomic.Int64
	slowest [4]time.Duration
	// blackouts is odd while no majority is up. Only a request that overlaps such a time may fail, and is then repeated.
	blackouts atomic.Int64
}

func startLedger(t *testing.T, addresses string) *ledger {
	c, err := client.Dial(addresses, client.Options{})
	must(t, err)
	l := &ledger{t: t, client: c}
	ctx, cancel := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	l.stop = func() { cancel(); workers.Wait() }
	t.Cleanup(func() { c.Close() })
	for w := range l.done {
		workers.Go(func() {
			for ; ctx.Err() == nil; harness.Pause(ctx, 5*time.Millisecond) {
				n, before, began := l.done[w].Load()+1, l.blackouts.Load(), time.Now()
				got, err := l.request(w, n)
				if before%2 == 0 && l.blackouts.Load() == before {
					l.slowest[w] = max(l.slowest[w], time.Since(began))
				} else if err != nil {
					continue
				}
				if err != nil || got != n {
					t.Errorf("request %d of worker %d: the counter is %d, %v", n, w, got, err)
					return
				}
				l.done[w].Add(1)
			}
		})
	}
	return l
}

// request sends a worker's request number n, and returns the worker's counter.
func (l *ledger) request(w int, n int64) (int64, error) {
	counter, id := fmt.Sprint("counter-", w), fmt.Sprint(w, "/", n)
	if w%2 == 0 {
		return l.client.Increment(context.Background(), client.IncrementRequest{Key: counter, Delta: 1, IdempotencyKey: id})
	}
	from := int(n) * w % accounts
	result, err := l.client.Commit(context.Background(), client.TransactRequest{IdempotencyKey: id, Then: []client.Step{
		{Kind: client.StepIncrement, Key: counter, Delta: 1},
		{Kind: client.StepIncrement, Key: account(from), Delta: -1},
		{Kind: client.StepIncrement, Key: account((from + 1) % accounts), Delta: 1},
	}})
	if err != nil {
		return 0, err
	}
	l.payers[from].Add(1)
	return strconv.ParseInt(string(result.Results[0].Value), 10, 64)
}

// advance waits until every worker has completed several more requests.
func (l *ledger) advance() {
	l.t.Helper()
	var want [len(l.done)]int64
	for w := range want {
		want[w] = l.done[w].Load() + 10
	}
	harness.Eventually(l.t, harness.StartTimeout, func() error {
		for w := range want {
			if got := l.done[w].Load(); got < want[w] {
				return fmt.Errorf("worker %d has completed %d requests, want %d", w, got, want[w])
			}
		}
		return nil
	})
}

// check stops the load, and compares the counters and the accounts with the acknowledged requests.
func (l *ledger) check() {
	l.stop()
	want, total := map[string]int64{}, int64(0)
	for w := range l.done {
		want[fmt.Sprint("counter-", w)] = l.done[w].Load()
		total += l.done[w].Load()
	}
	for i := range accounts {
		want[account((i+1)%accounts)] = l.payers[i].Load() - l.payers[(i+1)%accounts].Load()
	}
	for key, n := range want {
		if got, err := l.client.Get(l.t.Context(), key); err != nil || string(got) != fmt.Sprint(n) {
			l.t.Errorf("%s is %s (%v), want %d", key, got, err, n)
		}
	}
	l.t.Logf("%d requests; the slowest of each worker while a majority was up: %v", total, l.slowest)
}
