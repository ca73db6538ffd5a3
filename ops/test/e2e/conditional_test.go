//go:build ci || soak

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// conditionalPair has the subtests of TestConditionalOperations.
type conditionalPair struct{ *harness.Pair }

// connect returns a client of one of the coordinators.
func (p conditionalPair) connect(i int) *client.Client {
	p.T.Helper()
	c, err := client.Dial(p.Coordinators[i%2].GRPC, client.Options{Connections: 1, Timeout: time.Minute})
	if err != nil {
		p.T.Fatal(err)
	}
	p.T.Cleanup(func() { c.Close() })
	return c
}

// all runs a function concurrently for each of n clients, half of them on each coordinator.
func (p conditionalPair) all(n int, run func(i int, c *client.Client)) {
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
	dir := t.TempDir()
	p := conditionalPair{harness.StartPair(t, func(i int, listen string) *harness.Process {
		return harness.StartConfiguredAt(t, fmt.Sprintf("coordinator-%d", i+1), dir, listen, "")
	})}
	t.Run("cart", p.fillCart)
	t.Run("counter", p.count)
	t.Run("lease", p.passLease)
	t.Run("repeated", p.repeatConditions)
	t.Run("command line", p.conditionalCommands)
}

// A conditional write with an idempotency key takes effect once, and each repetition gets the
// first answer, even if the key has changed since.
func (p conditionalPair) repeatConditions(t *testing.T) {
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
	if _, err := c.Write(t.Context(), refused); !errors.Is(err, client.ErrConditionNotMet) || !errors.As(err, &failed) || string(failed.Current.Value) != "first" {
		t.Errorf("the repetition of a refused request returned %v, %+v", err, failed)
	}
	if value, err := c.Get(t.Context(), "once"); !errors.Is(err, client.ErrKeyNotFound) {
		t.Errorf("a repetition has taken effect: %q, error %v", value, err)
	}
}

// Clients add an item each to one cart at the same time, and all items are there.
func (p conditionalPair) fillCart(t *testing.T) {
	const clients = 20
	p.all(clients, func(i int, c *client.Client) {
		if err := c.Update(t.Context(), "cart", func(old []byte) ([]byte, error) {
			var items []int
			if old != nil {
				if err := json.Unmarshal(old, &items); err != nil {
					return nil, err
				}
			}
			return json.Marshal(append(items, i))
		}); err != nil {
			t.Errorf("item %d: %v", i, err)
		}
	})
	value, err := p.connect(0).Get(t.Context(), "cart")
	if err != nil {
		t.Fatal(err)
	}
	var items []int
	if err := json.Unmarshal(value, &items); err != nil {
		t.Fatal(err)
	}
	seen := map[int]bool{}
	for _, item := range items {
		seen[item] = true
	}
	if len(items) != clients || len(seen) != clients {
		t.Errorf("the cart has %d items, %d different ones, want %d: %v", len(items), len(seen), clients, items)
	}
}

// Clients increment a number through both coordinators. Each result occurs once, and the sum
// is exact. Under contention, a few outcomes may be in doubt.
func (p conditionalPair) count(t *testing.T) {
	const clients, each = 64, 5
	var mu sync.Mutex
	seen, doubts := map[int64]bool{}, 0
	p.all(clients, func(_ int, c *client.Client) {
		for range each {
			n, err := c.Increment(t.Context(), client.IncrementRequest{Key: "counter", Delta: 1})
			mu.Lock()
			var failed *client.Error
			switch {
			case errors.As(err, &failed) && failed.Outcome == client.InDoubt:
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
	if err != nil || sum < clients*each-doubts || sum > clients*each || doubts > clients*each/20 {
		t.Errorf("the sum is %s, %v, want %d; %d increments are in doubt", value, err, clients*each, doubts)
	}
}

// A lease has one holder at a time, also if holders die, and their tokens increase.
func (p conditionalPair) passLease(t *testing.T) {
	var mu sync.Mutex
	holders, last := 0, int64(0)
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
			if holders++; holders != 1 || lease.Token() <= last {
				t.Errorf("client %d is one of %d holders, with token %d after %d", i, holders, lease.Token(), last)
			}
			last = lease.Token()
			mu.Unlock()
			harness.Pause(lease.Context(), 5*time.Millisecond)
			mu.Lock()
			holders--
			mu.Unlock()
			if die(); (i+round)%8 != 0 { // the others do not release it
				if err := lease.Release(); err != nil {
					t.Errorf("client %d: %v", i, err)
				}
			}
		}
	})
}

func (p conditionalPair) conditionalCommands(t *testing.T) {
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
