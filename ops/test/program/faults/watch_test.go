//go:build ci || soak

package faults

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// ratePerWatch sets how many clients watch, which is most of the load: one for so many
// operations per second.
const ratePerWatch = 32

// faultWatch is a client that knows the keys only from what it was sent.
type faultWatch struct {
	prefix string

	mu     sync.Mutex
	known  map[string]string
	failed error
}

// watch starts the clients that watch. They stop when the returned function is called.
func (r *round) watch() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for i := range max(*faultsRate/ratePerWatch, 1) {
		w := &faultWatch{known: map[string]string{}}
		if partitioned() && i%2 == 1 {
			w.prefix = registersWith(int(i) / 2)
		}
		r.watches = append(r.watches, w)
		running.Go(func() { w.run(ctx, r.client) })
	}
	r.feed.versions = map[string]map[string]string{}
	running.Go(func() { r.feed.run(ctx, r.admin) })
	return func() {
		cancel()
		running.Wait()
	}
}

func (w *faultWatch) run(ctx context.Context, c *client.Client) {
	token := ""
	for ctx.Err() == nil {
		request := client.WatchRequest{Prefix: w.prefix, Values: true, Token: token, Relist: true}
		for u, err := range c.Watch(ctx, request) {
			if err != nil {
				w.mu.Lock()
				w.failed = err // no coordinator is there yet, or the test ends
				w.mu.Unlock()
				harness.Pause(ctx, 100*time.Millisecond)
				break
			}
			token = u.Token
			w.take(&u)
		}
	}
}

func (w *faultWatch) take(u *client.WatchUpdate) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if u.Reset {
		clear(w.known)
	}
	for i := range u.Changes {
		if k := &u.Changes[i]; k.Deleted {
			delete(w.known, k.Key)
		} else {
			w.known[k.Key] = string(k.Value)
		}
	}
}

// knows returns an error unless the client was told these values. If it was told another one, the key
// is read again: a write in doubt may have taken effect since.
func (w *faultWatch) knows(values map[string]string, c *client.Client) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, want := range values {
		got := w.known[key]
		if got == want || !strings.HasPrefix(key, w.prefix) {
			continue
		}
		value, err := c.Get(context.Background(), key)
		if err != nil && !errors.Is(err, client.ErrKeyNotFound) {
			return err
		}
		values[key] = string(value)
		if got != values[key] {
			return fmt.Errorf("a client that watches was sent %q for %s last, and it holds %q; last error: %v",
				got, key, value, w.failed)
		}
	}
	return nil
}
