//go:build ci || soak

package commands

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// conditionalTests has the subtests of TestConditionalOperations.
type conditionalTests struct{ *harness.Cluster }

// connect returns a client of one of the coordinators.
func (p conditionalTests) connect(i int) *client.Client {
	p.T.Helper()
	return p.Coordinators[i%len(p.Coordinators)].Client(client.Options{Connections: 1, Timeout: time.Minute})
}

// all runs a function concurrently for each of n clients, spread over the coordinators.
func (p conditionalTests) all(n int, run func(i int, c *client.Client)) {
	p.T.Helper()
	var running sync.WaitGroup
	for i := range n {
		c := p.connect(i)
		running.Go(func() { run(i, c) })
	}
	running.Wait()
}

func TestConditionalOperations(t *testing.T) {
	t.Parallel()
	p := conditionalTests{harness.StartCluster(t, harness.Shape{})}
	t.Run("cart", p.fillCart)
	t.Run("counter", p.count)
	t.Run("lease", p.passLease)
	t.Run("repeated", p.repeatConditions)
	t.Run("command line", p.conditionalCommands)
	t.Run("transfers", p.transfer)
	t.Run("transact", p.transactCommand)
}

var transactFor = flag.Duration("e2e.transact-for", time.Second,
	"how long clients compete in the tests of transactions")

// Sixteen clients transfer among ten accounts. None fails, and the total stays.
func (p conditionalTests) transfer(t *testing.T) {
	const clients, accounts = 16, 10
	var done [clients]int
	var slowest [clients]time.Duration
	ends := time.Now().Add(*transactFor)
	p.all(clients, func(i int, c *client.Client) {
		for began := time.Now(); done[i] == 0 || began.Before(ends); began = time.Now() {
			order := rand.Perm(accounts)
			if _, err := c.Commit(t.Context(), client.TransactRequest{Then: []client.Step{
				{Kind: client.StepIncrement, Key: fmt.Sprint(harness.Account, order[0]), Delta: -1},
				{Kind: client.StepIncrement, Key: fmt.Sprint(harness.Account, order[1]), Delta: 1},
			}}); err != nil {
				t.Error(err)
				return
			}
			done[i] = done[i] + 1
			slowest[i] = max(slowest[i], time.Since(began))
		}
	})
	if total := p.Total(); total != 0 {
		t.Errorf("the total is %d", total)
	}
	t.Logf("each client made %d to %d transfers; the slowest took %v",
		slices.Min(done[:]), slices.Max(done[:]), slices.Max(slowest[:]))
}

// A transaction of 1,000 keys succeeds while plain writes and increments change them.
// The test is not parallel, because the writers abort a transaction that other clusters slow down by over a second.
// For that reason, a transaction of the most keys has its test in virtual time, in ops/test/engine.
func TestLargeTransactionAmongWriters(t *testing.T) {
	p := conditionalTests{harness.StartCluster(t, harness.Shape{})}
	var req client.TransactRequest
	for i := range 1000 {
		req.Then = append(req.Then, client.Step{Kind: client.StepIncrement, Key: fmt.Sprint("many/", i), Delta: 1})
	}
	var took []time.Duration
	var writes atomic.Int64
	var ended atomic.Bool
	ends := time.Now().Add(*transactFor)
	p.all(9, func(i int, c *client.Client) {
		for !ended.Load() {
			var err error
			switch began, key := time.Now(), req.Then[rand.N(len(req.Then))].Key; {
			case i == 0:
				_, err = c.Commit(t.Context(), req)
				took = append(took, time.Since(began).Round(time.Millisecond))
				ended.Store(time.Now().After(ends))
			case i <= 4:
				err = c.Put(t.Context(), key, []byte("0"))
			default:
				_, err = c.Increment(t.Context(), client.IncrementRequest{Key: key, Delta: 1})
			}
			writes.Add(1)
			if err != nil {
				t.Errorf("client %d: %v", i, err)
				ended.Store(true)
			}
		}
	})
	t.Logf("beside %d writes, the transactions took %v", writes.Load(), took)
}

func (p conditionalTests) transactCommand(t *testing.T) {
	const create = `{"compare": [{"key": "unique", "absent": true}], "then": [{"kind": "KIND_INCREMENT", "key": ` +
		`"unique", "delta": 7}]}`
	for _, c := range []struct {
		request string
		code    int
		says    string
	}{
		{create, 0, "incremented unique = 7\n"},
		{create, 4, "a comparison does not hold"},
		{
			`{"compare": [{"key": "unique", "text": "7"}], "then": [{"kind": "write", "key": "fruit", "text": ` +
				`"pear"}, {"kind": "read", "key": "fruit"}]}`, 0, "stored fruit\nread fruit = pear\n",
		},
		{`{"then": [{"kind": "KIND_INCREMENT", "key": "unique", "delta": -8, "min": 0}]}`, 4, "OUT_OF_BOUNDS"},
		{`{"than": []}`, 1, `unknown field "than"`},
	} {
		file := filepath.Join(t.TempDir(), "request.json")
		if err := os.WriteFile(file, []byte(c.request), 0o600); err != nil {
			t.Fatal(err)
		}
		stdout, stderr, code := p.Coordinators[0].Command("transact", file)
		if code != c.code || !strings.Contains(stdout+stderr, c.says) {
			t.Errorf("%s: exit %d, want %d with %q\n%s%s", c.request, code, c.code, c.says, stdout, stderr)
		}
	}
}

// A conditional write with an idempotency key takes effect once, and each repetition gets the
// first answer, even if the key has changed since.
func (p conditionalTests) repeatConditions(t *testing.T) {
	c := p.connect(0)
	create := client.WriteRequest{Key: "once", Value: []byte("first"), IfAbsent: true, IdempotencyKey: "create"}
	refused := client.WriteRequest{Key: "once", Value: []byte("other"), IfAbsent: true, IdempotencyKey: "refused"}
	created, err := c.Write(t.Context(), create)
	if err != nil || created.Duplicate {
		t.Fatalf("%+v, error %v", created, err)
	}
	if _, err := c.Write(t.Context(), refused); !errors.Is(err, client.ErrConditionNotMet) {
		t.Fatalf("error %v", err)
	}
	if err := c.Delete(t.Context(), "once"); err != nil {
		t.Fatal(err)
	}
	again, err := c.Write(t.Context(), create)
	if err != nil || !again.Duplicate || again.Version != created.Version {
		t.Errorf("the repetition returned %+v, error %v, the first request %+v", again, err, created)
	}
	failed := (*client.Error)(nil)
	_, err = c.Write(t.Context(), refused)
	if !errors.Is(err, client.ErrConditionNotMet) || !errors.As(err, &failed) ||
		string(failed.Current.Value) != "first" {
		t.Errorf("the repetition of a refused request returned %v, %+v", err, failed)
	}
	if value, err := c.Get(t.Context(), "once"); !errors.Is(err, client.ErrKeyNotFound) {
		t.Errorf("a repetition has taken effect: %q, error %v", value, err)
	}
}

// Clients add an item each to one cart at the same time, and each acknowledged item is there once.
// A Paxos round that stalls while the key keeps changing ends in doubt. Its item is there at most once.
func (p conditionalTests) fillCart(t *testing.T) {
	const clients = 20
	var outcomes [clients]error
	p.all(clients, func(i int, c *client.Client) {
		outcomes[i] = c.Update(t.Context(), "cart", func(old []byte) ([]byte, error) {
			var items []int
			if old != nil {
				if err := json.Unmarshal(old, &items); err != nil {
					return nil, err
				}
			}
			return json.Marshal(append(items, i))
		})
	})

	value, err := p.connect(0).Get(t.Context(), "cart")
	if err != nil {
		t.Fatal(err)
	}
	var items []int
	if err := json.Unmarshal(value, &items); err != nil {
		t.Fatal(err)
	}
	copies := map[int]int{}
	for _, item := range items {
		if item < 0 || item >= clients {
			t.Errorf("the cart has the item %d, which no client has added", item)
		}
		copies[item]++
	}

	doubts := 0
	for item, err := range outcomes {
		switch {
		case inDoubt(err) && copies[item] <= 1:
			doubts++
		case err != nil || copies[item] != 1:
			t.Errorf("item %d is in the cart %d times, after the error %v: %v", item, copies[item], err, items)
		}
	}
	if doubts > clients/2 {
		t.Errorf("%d of %d updates are in doubt: %v", doubts, clients, errors.Join(outcomes[:]...))
	}
}

func inDoubt(err error) bool {
	failed, ok := errors.AsType[*client.Error](err)
	return ok && failed.Outcome == client.InDoubt
}

// Clients increment a number through all coordinators. Each result occurs once, and the sum
// is exact. Under contention, a few outcomes may be in doubt.
func (p conditionalTests) count(t *testing.T) {
	const clients, each = 64, 5
	// A coordinator proposes the increments of all its clients together, so one stalled Paxos round leaves them all
	// in doubt. That may happen once to each coordinator.
	const maxDoubts = clients
	var mu sync.Mutex
	seen := map[int64]bool{}
	doubts := 0
	p.all(clients, func(_ int, c *client.Client) {
		for range each {
			n, err := c.Increment(t.Context(), client.IncrementRequest{Key: "counter", Delta: 1})
			mu.Lock()
			switch {
			case inDoubt(err):
				doubts++
			case err != nil || seen[n]:
				t.Errorf("result %d, seen before: %v; %v", n, seen[n], err)
			}
			seen[n] = err == nil
			mu.Unlock()
		}
	})
	value, err := p.connect(0).Get(t.Context(), "counter")
	sum, _ := strconv.Atoi(string(value))
	if err != nil || sum < clients*each-doubts || sum > clients*each || doubts > maxDoubts {
		t.Errorf("the sum is %s, %v, want %d; %d increments are in doubt", value, err, clients*each, doubts)
	}
}

// A lease has one holder at a time, also if holders die, and their tokens increase.
func (p conditionalTests) passLease(t *testing.T) {
	var mu sync.Mutex
	holders := 0
	last := int64(0)
	p.all(8, func(i int, c *client.Client) {
		for round := range 2 {
			ctx, die := context.WithCancel(t.Context())
			lease, err := c.Lease(ctx, client.LeaseRequest{Name: "leader", TTL: time.Second, Wait: true})
			if err != nil {
				t.Errorf("client %d: %v", i, err)
				die()
				return
			}
			mu.Lock()
			holders++
			if holders != 1 || lease.Token() <= last {
				t.Errorf("client %d is one of %d holders, with token %d after %d", i, holders, lease.Token(), last)
			}
			last = lease.Token()
			mu.Unlock()
			harness.Pause(lease.Context(), 5*time.Millisecond)
			mu.Lock()
			holders--
			mu.Unlock()
			die()
			if (i+round)%8 != 0 { // the others do not release it
				if err := lease.Release(); err != nil {
					t.Errorf("client %d: %v", i, err)
				}
			}
		}
	})
}

func (p conditionalTests) conditionalCommands(t *testing.T) {
	for _, c := range []struct {
		line string
		code int
		says string
	}{
		{"put k one -if-absent", 0, "stored k"},
		{"put k two -if-absent", 4, "CONDITION_NOT_MET"},
		{"put k two -if-version 1-1", 4, "CONDITION_NOT_MET"},
		{"delete k -if-version 1-1", 4, "CONDITION_NOT_MET"},
		{"incr k", 1, "NOT_A_NUMBER"},
		{"incr stock 5", 0, "5"},
		{"incr stock -6 -min 0", 4, "OUT_OF_BOUNDS"},
		{"lease run job -- printenv PAIRDB_FENCING_TOKEN", 0, "1"},
		{"lease acquire job -ttl 1m", 0, ""},
		{"lease run job -- true", 4, "LEASE_HELD"},
		{"lease list -prefix j", 0, "job"},
	} {
		stdout, stderr, code := p.Coordinators[len(c.line)%2].Command(strings.Fields(c.line)...)
		if code != c.code || !strings.Contains(stdout+stderr, c.says) {
			t.Errorf("%s: exit %d, want %d with %q\n%s%s", c.line, code, c.code, c.says, stdout, stderr)
		}
	}
	stdout, _, _ := p.Coordinators[0].Command("get", "k", "-json")
	var got struct{ Version string }
	if err := json.Unmarshal([]byte(stdout), &got); err != nil || got.Version == "" {
		t.Fatalf("%v: %s", err, stdout)
	}
	if stdout, stderr, code := p.Coordinators[1].Command("put", "k", "two", "-if-version", got.Version); code != 0 {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
}
