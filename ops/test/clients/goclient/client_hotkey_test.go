package goclient

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/client"
)

// withEngines runs a test with a pair whose coordinators both count their conditional operations.
func withEngines(t *testing.T, test func(*testing.T, *pair, []*engine)) {
	withPair(t, func(t *testing.T, p *pair) {
		var engines []*engine
		for i, co := range p.Coordinators {
			engines = append(engines, &engine{Coordinator: co.Engine(), tenant: cluster.Tenant})
			p.serve(fmt.Sprint("c", i+1), engines[i])
		}
		test(t, p, engines)
	})
}

// takeUpdates returns the conditional operations of each engine since the last call.
func takeUpdates(engines []*engine) (counts []int) {
	for _, e := range engines {
		e.mu.Lock()
		counts = append(counts, e.updates)
		e.updates = 0
		e.mu.Unlock()
	}
	return counts
}

func addTo(ctx context.Context, c *client.Client, key string) error {
	_, err := c.Increment(ctx, client.IncrementRequest{Key: key, Delta: 1})
	return err
}

func TestContendedCallsMeetAtOneCoordinator(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	ctx := context.Background()
	expecting := func(err, kind error) error {
		if errors.Is(err, kind) {
			return nil
		}
		return fmt.Errorf("got %v, want %w", err, kind)
	}
	for name, call := range map[string]func(*client.Client) error{
		"increments":       func(c *client.Client) error { return addTo(client.WithoutIdempotency(ctx), c, "n") },
		"keyed increments": func(c *client.Client) error { return addTo(ctx, c, "n") },
		"rejected increments": func(c *client.Client) error {
			return expecting(addTo(ctx, c, "k"), client.ErrNotANumber)
		},
		"rejected writes": func(c *client.Client) error {
			_, err := c.Create(ctx, "k", nil)
			return expecting(err, client.ErrConditionNotMet)
		},
		"transactions": func(c *client.Client) error {
			_, err := c.Commit(client.WithoutIdempotency(ctx), client.TransactRequest{Then: []client.Step{
				{Kind: client.StepWrite, Key: fmt.Sprint(rand.N(10))},
				{Kind: client.StepWrite, Key: fmt.Sprint(rand.N(10))},
			}})
			return err
		},
		"uncontended": func(c *client.Client) error {
			time.Sleep(time.Second)
			return addTo(ctx, c, fmt.Sprint(rand.Int()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEngines(t, func(t *testing.T, p *pair, engines []*engine) {
				// Distant nodes mean fewer calls to compute, which overlap all the same.
				for _, co := range p.Coordinators {
					for _, n := range p.Nodes() {
						co.Route(n).SetRoundTrip(20 * time.Millisecond)
					}
				}
				clients := 2
				if name == "transactions" {
					clients = 4
				}
				for range clients {
					c := p.client(client.Options{IdempotentWrites: true})
					defer repeat(func(int) {
						// Before the calls have met, an increment without a key may lose its outcome.
						if err := call(c); err != nil && name != "increments" {
							t.Error(err)
						}
					})()
				}
				time.Sleep(9 * time.Second)
				takeUpdates(engines)
				time.Sleep(6 * time.Second) // The first reports expire meanwhile.
				counts := takeUpdates(engines)
				if met := 10*slices.Min(counts) < slices.Max(counts); met == (name == "uncontended") {
					t.Errorf("the coordinators got %v calls", counts)
				}
			})
		})
	}
}

func TestWorkersOfAQueueMeetAtOneCoordinator(t *testing.T) {
	t.Parallel()
	withEngines(t, func(t *testing.T, p *pair, engines []*engine) {
		const workers, each = 8, 10
		for i := range workers * each {
			p.Put(fmt.Sprintf("job/%02d", i), `{"state":"new"}`)
		}
		c := p.client(client.Options{})
		takeJobs := func() {
			var all sync.WaitGroup
			for range workers {
				all.Go(func() {
					next := client.Selection{Prefix: "job/", Where: client.Where{"state": "new"}, Scan: true, Limit: 1}
					for range each / 2 {
						if taken, err := c.DeleteWhere(t.Context(), next); taken.Count != 1 {
							t.Errorf("no job was taken: %v", err)
						}
					}
				})
			}
			all.Wait()
		}

		takeJobs()
		takeUpdates(engines)
		takeJobs()
		if counts := takeUpdates(engines); slices.Min(counts) > 0 || slices.Max(counts) == 0 {
			t.Errorf("the coordinators got %v transactions", counts)
		}
	})
}

func TestAContendedKeyLeavesAFaultyCoordinator(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	withEngines(t, func(t *testing.T, p *pair, engines []*engine) {
		c := p.client(client.Options{IdempotentWrites: true})
		var sums sync.Map
		defer repeat(func(int) {
			sum, err := c.Increment(t.Context(), client.IncrementRequest{Key: "n", Delta: 1})
			if _, twice := sums.Swap(sum, true); twice || err != nil {
				t.Errorf("the sum is %d, want a new one: %v", sum, err)
			}
		})()
		settled := func() []int {
			time.Sleep(4 * time.Second)
			takeUpdates(engines)
			time.Sleep(time.Second)
			return takeUpdates(engines)
		}
		other := slices.Index(settled(), 0)
		if other < 0 {
			t.Fatal("the calls have not met")
		}
		for _, n := range p.Nodes() {
			p.Coordinators[1-other].Route(n).Set(cluster.Silent)
		}
		if counts := settled(); counts[1-other] > 0 || counts[other] == 0 {
			t.Errorf("the coordinators got %v calls, want all at index %d", counts, other)
		}
		p.heal()
	})
}

func TestAnAutomaticKeyKeepsTheResultsOfIncrement(t *testing.T) {
	t.Parallel()
	withPair(t, func(t *testing.T, p *pair) {
		c := p.client(client.Options{IdempotentWrites: true})
		ctx := t.Context()
		sum, err := c.Increment(ctx, client.IncrementRequest{Key: "n", Delta: -2, Initial: 7, TTL: time.Hour})
		found, _ := c.Read(ctx, client.ReadRequest{Key: "n"})
		commits := uint64(0)
		for _, co := range p.Coordinators {
			commits += co.Engine().Counters().Transactions.Committed
		}
		if sum != 5 || err != nil || found.ExpiresAt.IsZero() || commits != 1 {
			t.Errorf("got %d, %v, the expiry %v and %d transactions", sum, err, found.ExpiresAt, commits)
		}
		for _, req := range []client.IncrementRequest{
			{Key: "k"}, {Key: "n", Delta: 1, Max: &sum}, {Key: "n", Delta: -1, Min: &sum}, {},
			{Key: "n", Min: &sum, Max: new(int64)}, {Key: "n", TTL: -1}, {Key: strings.Repeat("n", 9999)},
			{Key: "n", Tenant: "absent"},
		} {
			_, got := c.Increment(ctx, req)
			_, want := c.Increment(client.WithoutIdempotency(ctx), req)
			a, _ := errors.AsType[*client.Error](got)
			b, _ := errors.AsType[*client.Error](want)
			if a == nil || b == nil || a.Error() != b.Error() || a.Step != nil ||
				!reflect.DeepEqual(a.Current, b.Current) {
				t.Errorf("got %#v, want %#v", got, want)
			}
		}
	})
}
