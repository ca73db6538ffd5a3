//go:build ci || soak

package proxies

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// load writes each key once, without idempotency keys, so that the client cannot hide a doubt.
type load struct {
	t       *testing.T
	ctx     context.Context // ends when the writers should stop
	stop    context.CancelFunc
	writers sync.WaitGroup

	mu           sync.Mutex
	acknowledged map[string]int // the size of each key's value
	failed       []error
	slowest      time.Duration
}

func newLoad(t *testing.T) *load {
	l := &load{t: t, acknowledged: map[string]int{}}
	l.ctx, l.stop = context.WithCancel(t.Context())
	t.Cleanup(l.writers.Wait)
	return l
}

type writeFunc func(ctx context.Context, key string, value []byte) error

func valueOf(key string, size int) []byte { return bytes.Repeat([]byte(key), size/len(key)+1)[:size] }

func (l *load) write(write writeFunc, key string, size int) {
	began := time.Now()
	err := write(l.t.Context(), key, valueOf(key, size))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slowest = max(l.slowest, time.Since(began))
	if err != nil {
		l.failed = append(l.failed, fmt.Errorf("%s: %w", key, err))
	} else {
		l.acknowledged[key] = size
	}
}

// repeat writes new keys in the background, with a pause after each.
func (l *load) repeat(write writeFunc, prefix string, size int, pause time.Duration) {
	l.writers.Go(func() {
		for i := 0; l.ctx.Err() == nil; i++ {
			l.write(write, fmt.Sprint(prefix, "/", i), size)
			harness.Pause(l.ctx, pause)
		}
	})
}

// check stops the writers. No write may have failed, and c must find all of them.
func (l *load) check(c *client.Client) {
	l.stop()
	l.writers.Wait()
	total := 0
	for keys := range slices.Chunk(slices.Collect(maps.Keys(l.acknowledged)), 500) {
		values, err := c.GetMany(l.t.Context(), keys)
		must(l.t, err)
		for _, key := range keys {
			size := l.acknowledged[key]
			if total += size; !bytes.Equal(values[key], valueOf(key, size)) {
				l.t.Fatalf("%s was acknowledged with %d bytes, and has %d other ones", key, size, len(values[key]))
			}
		}
	}
	l.t.Logf("%d writes with %d MB were acknowledged and read, %d failed; the slowest took %v",
		len(l.acknowledged), total/1e6, len(l.failed), l.slowest.Round(time.Millisecond))
	for _, err := range l.failed[:min(len(l.failed), 10)] {
		l.t.Error(err)
	}
}
