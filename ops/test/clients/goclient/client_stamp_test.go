package goclient

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
)

// attemptKey is the idempotency key of one attempt.
type attemptKey struct {
	key   string
	stamp coord.Stamp
}

// stamping is an engine that records the keys of all attempts, and can offer a wrong time, or none.
type stamping struct {
	*engine
	attempts chan attemptKey
	behindMs atomic.Int64
}

func (e *stamping) parts() (*entry.Engine, *realengine.Coordinator) {
	p, inner := e.engine.parts()
	p.Transactions = e
	p.StartWrite = func(ctx context.Context, meter coord.Meter, r coord.WriteRequest, w coord.Waiter) {
		e.attempts <- attemptKey{r.IdempotencyKey, r.Stamp}
		e.StartWrite(ctx, meter, r, w)
	}
	p.StampTime = func() coord.Stamp { return max(e.StampTime()-coord.Stamp(e.behindMs.Load()), 0) }
	return p, inner
}

func (e *stamping) Transact(
	ctx context.Context, meter coord.Meter, r coord.TransactionRequest,
) (coord.TransactionResult, error) {
	e.attempts <- attemptKey{r.IdempotencyKey, r.Stamp}
	return e.engine.Transact(ctx, meter, r)
}

// kinds returns the kind of key of each attempt since the last call. It skips retries with the same key and stamp.
func (e *stamping) kinds() (kinds []string) {
	for last := (attemptKey{}); len(e.attempts) > 0; {
		k := <-e.attempts
		switch {
		case k == attemptKey{}:
			kinds = append(kinds, "none")
		case k == last:
		case k.stamp == 0:
			kinds = append(kinds, "ordinary")
		default:
			kinds = append(kinds, "stamped")
		}
		last = k
	}
	return kinds
}

func withStamping(t *testing.T, test func(*testing.T, *pair, *stamping)) {
	withEngines(t, func(t *testing.T, p *pair, engines []*engine) {
		e := &stamping{engine: engines[0], attempts: make(chan attemptKey, 100)}
		p.serve("c1", e)
		p.serve("c2", e)
		time.Sleep(15 * time.Second) // Coordinators offer the time only once they have asked the nodes.
		test(t, p, e)
	})
}

func TestAutomaticKeysAreStamped(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]func(context.Context, *client.Client) error{
		"put": func(ctx context.Context, c *client.Client) error { return c.Put(ctx, "k", nil) },
		"large put": func(ctx context.Context, c *client.Client) error {
			return c.Put(ctx, "k", make([]byte, 300<<10))
		},
		"increment": func(ctx context.Context, c *client.Client) error { return addTo(ctx, c, "n") },
	} {
		t.Run(name, func(t *testing.T) {
			withStamping(t, func(t *testing.T, p *pair, e *stamping) {
				c := p.client(client.Options{IdempotentWrites: true})
				expect := func(when, kind string, want error) {
					t.Helper()
					err := write(t.Context(), c)
					if kinds := e.kinds(); !errors.Is(err, want) || !slices.Equal(kinds, []string{kind}) {
						t.Fatalf("%s: got the keys %v and %v, want %s and %v", when, kinds, err, kind, want)
					}
					time.Sleep(11 * time.Second)
				}
				expect("at first", "stamped", nil)
				e.mu.Lock()
				e.after = func(string) error {
					e.after = nil
					return &coord.WriteError{Outcome: coord.InDoubt, Err: coord.ErrNoQuorum}
				}
				e.mu.Unlock()
				expect("with a retry", "stamped", nil)
				e.behindMs.Store(int64(coord.MaxStamp))
				expect("before a response without the time", "stamped", nil)
				expect("after a response without the time", "ordinary", nil)
				e.behindMs.Store(100_000)
				expect("after a wrong time", "stamped", client.ErrOutcomeUnknown)
				e.behindMs.Store(0)
				expect("after a late stamp", "ordinary", nil)
				expect("despite a new reading", "ordinary", nil)
			})
		})
	}
}

func TestConcurrentFirstWritesAreStamped(t *testing.T) {
	t.Parallel()
	withStamping(t, func(t *testing.T, p *pair, e *stamping) {
		values := map[string][]byte{"a": nil, "b": nil, "c": nil}
		err := p.client(client.Options{IdempotentWrites: true}).PutMany(t.Context(), values)
		if kinds := e.kinds(); err != nil || !slices.Equal(kinds, []string{"stamped", "stamped", "stamped"}) {
			t.Errorf("got the keys %v and %v", kinds, err)
		}
	})
}

func TestCallsWithoutAStamp(t *testing.T) {
	t.Parallel()
	withStamping(t, func(t *testing.T, p *pair, e *stamping) {
		c := p.client(client.Options{IdempotentWrites: true, Timeout: 21 * time.Second})
		holds(t, c, "k", "v")
		short, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for name, call := range map[string]struct {
			ctx  context.Context
			req  client.WriteRequest
			want string
		}{
			"a short timeout": {short, client.WriteRequest{Key: "k"}, "stamped"},
			"a long timeout":  {t.Context(), client.WriteRequest{Key: "k"}, "ordinary"},
			"level one":       {short, client.WriteRequest{Key: "k", Level: client.One}, "ordinary"},
			"an explicit key": {short, client.WriteRequest{Key: "k", IdempotencyKey: "mine"}, "ordinary"},
			"switched off":    {client.WithoutIdempotency(short), client.WriteRequest{Key: "k"}, "none"},
		} {
			_, err := c.Write(call.ctx, call.req)
			if kinds := e.kinds(); err != nil || !slices.Equal(kinds, []string{call.want}) {
				t.Errorf("%s: got the keys %v and %v, want %s", name, kinds, err, call.want)
			}
		}
	})
}

func TestLevelOneHasNoKeyByDefault(t *testing.T) {
	t.Parallel()
	withStamping(t, func(t *testing.T, p *pair, e *stamping) {
		_, err := p.client(client.Options{}).Write(t.Context(), client.WriteRequest{Key: "k", Level: client.One})
		if kinds := e.kinds(); err != nil || !slices.Equal(kinds, []string{"none"}) {
			t.Errorf("got the keys %v and %v", kinds, err)
		}
	})
}
