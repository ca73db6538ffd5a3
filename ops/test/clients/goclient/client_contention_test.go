package goclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/client"
)

// adder adds 1 to the key "hot" by a read and a commit.
type adder func(context.Context, *client.Client) error

func withEachAdder(t *testing.T, test func(*testing.T, *engine, *client.Client, adder)) {
	t.Parallel()
	for name, add := range map[string]adder{
		"Transact": func(ctx context.Context, c *client.Client) error { return c.Transact(ctx, addOne("hot")) },
		"Update": func(ctx context.Context, c *client.Client) error {
			return c.Update(ctx, "hot", func(old []byte) ([]byte, error) {
				n, _ := strconv.Atoi(string(old))
				return []byte(strconv.Itoa(n + 1)), nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) { test(t, e, c, add) })
		})
	}
}

func TestCallsOnAHotKeyTakeTurns(t *testing.T) {
	withEachAdder(t, func(t *testing.T, e *engine, c *client.Client, add adder) {
		const goroutines = 200
		var all sync.WaitGroup
		var total atomic.Int64
		counts := make([]int, goroutines)
		for i := range counts {
			all.Go(func() {
				for total.Load() < 2*goroutines {
					if err := add(t.Context(), c); err != nil {
						t.Error(err)
						return
					}
					counts[i]++
					total.Add(1)
				}
			})
		}
		all.Wait()
		holds(t, c, "hot", fmt.Sprint(total.Load()))
		// Only the first call of each goroutine meets no queue, and may commit in vain.
		if most := int(total.Load()) + goroutines + 20; e.updates > most || slices.Min(counts) < 2 {
			t.Errorf("%d commits were sent, want at most %d; the goroutines have succeeded %v times",
				e.updates, most, counts)
		}
	})
}

// Each rival has its own client, as a worker process does, so only the pauses keep the rivals apart.
func TestNoUpdateAmongRivalsMissesItsDeadline(t *testing.T) {
	withEachAdder(t, func(t *testing.T, e *engine, _ *client.Client, add adder) {
		const rivals, each = 24, 3
		var all sync.WaitGroup
		for range rivals {
			c := inMemory(t, e, grpc.WithStatsHandler(latency(10*time.Millisecond)))
			all.Go(func() {
				for range each {
					if err := add(t.Context(), c); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()

		holds(t, inMemory(t, e), "hot", fmt.Sprint(rivals*each))
		// An update takes about 3.4 commits, but 6 with pauses that ignore the duration of a run.
		if most := 5 * rivals * each; e.updates > most {
			t.Errorf("%d commits were sent, want at most %d", e.updates, most)
		}
	})
}

// latency delays each message that a client receives.
type latency time.Duration

func (latency) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (latency) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (latency) HandleConn(context.Context, stats.ConnStats)                       {}

func (l latency) HandleRPC(_ context.Context, event stats.RPCStats) {
	if _, received := event.(*stats.InPayload); received {
		time.Sleep(time.Duration(l))
	}
}

func TestContentionLeavesNoDoubt(t *testing.T) {
	t.Parallel()
	for name, options := range map[string]client.Options{
		"by default":             {},
		"without automatic keys": {IdempotentWrites: false},
	} {
		t.Run(name, func(t *testing.T) { contentionLeavesNoDoubt(t, options) })
	}
}

func contentionLeavesNoDoubt(t *testing.T, options client.Options) {
	withEachAdder(t, func(t *testing.T, e *engine, c *client.Client, add adder) {
		var all sync.WaitGroup
		var succeeded, failed atomic.Int64
		clients := []*client.Client{inMemoryWith(t, e, options), inMemoryWith(t, e, options)}
		for i := range 200 {
			all.Go(func() {
				for range 2 {
					ctx, cancel := context.WithTimeout(t.Context(),
						80*time.Millisecond+time.Duration(i)*50*time.Microsecond)
					err := add(ctx, clients[i%2])
					cancel()
					if failure, _ := errors.AsType[*client.Error](err); err == nil {
						succeeded.Add(1)
					} else {
						failed.Add(1)
						unnamed := errors.Is(err, client.ErrConditionNotMet) && failure.Key != "hot"
						if failure.Outcome == client.InDoubt || unnamed {
							t.Error(err)
						}
					}
				}
			})
		}
		all.Wait()
		holds(t, c, "hot", fmt.Sprint(succeeded.Load()))
		if succeeded.Load() < 10 || failed.Load() == 0 {
			t.Errorf("%d calls have succeeded and %d have failed, want progress and overload",
				succeeded.Load(), failed.Load())
		}
	})
}

func TestStuckFunctionLosesItsTurn(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		runs := 0
		err := c.Transact(t.Context(), func(tx *client.Tx) error {
			err := addOne("hot")(tx)
			runs++
			if runs <= 2 { // The second run has the turn that the inner call waits for.
				err = c.Transact(t.Context(), addOne("hot"))
			}
			return err
		})
		holds(t, c, "hot", "3")
		if err != nil {
			t.Error(err)
		}
	})
}

func TestCommitIsNotRepeatedJustBeforeTheDeadline(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
		e.before = func(_, _ bool, _ string) error {
			return &coord.WriteError{Outcome: coord.NotApplied, Err: coord.ErrContention}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
		defer cancel()
		_, err := c.Commit(ctx, client.TransactRequest{Then: []client.Step{writeStep("hot", "1")}})
		if !errors.Is(err, client.ErrContention) || e.updates != 1 {
			t.Errorf("%v after %d attempts, want contention after one", err, e.updates)
		}
	})
}

func TestContentionNamesWhatIsBusy(t *testing.T) {
	t.Parallel()
	for _, busy := range []struct {
		read         func(*client.Tx) error
		key, message string
	}{
		{addOne("d/hot"), "d/hot", `the key "d/hot"`},
		{func(tx *client.Tx) error { return errorOf(tx.List(client.Range{Prefix: "d/"})) }, "", `the prefix "d/"`},
	} {
		inVirtualTime(t, func(t *testing.T, e *engine, c *client.Client) {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			err := c.Transact(ctx, func(tx *client.Tx) error {
				defer e.put(t, "d/hot", "1")
				return errors.Join(addOne("calm")(tx), busy.read(tx), addOne("quiet")(tx))
			})
			failed, _ := errors.AsType[*client.Error](err)
			named := failed != nil && failed.Key == busy.key && strings.Contains(failed.Message, busy.message)
			if !errors.Is(err, client.ErrContention) || !named {
				t.Errorf("got %#v, want contention on %s", err, busy.message)
			}
		})
	}
}
