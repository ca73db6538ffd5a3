//go:build soak

package upgrade

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

const (
	workers   = 12
	registers = 500
)

// load is clients that write, read, delete, increment and transfer through all coordinators. They
// retry as the Go client does by itself, with idempotency keys. Any error fails the test.
type load struct {
	t       *testing.T
	client  *client.Client
	history *harness.History
	done    atomic.Int64
	stopped atomic.Bool
	running sync.WaitGroup
	listed  []string // listed has the live keys that addListed has written.
}

func startLoad(t *testing.T, coordinators []*harness.Process) *load {
	var addresses []string
	for _, c := range coordinators {
		addresses = append(addresses, c.GRPC)
	}
	c, err := client.Dial(strings.Join(addresses, ","), client.Options{IdempotentWrites: true})
	must(t, err)
	l := &load{t: t, client: c, history: harness.NewHistory()}
	t.Cleanup(func() {
		l.stop()
		c.Close()
	})
	for w := range workers {
		l.running.Go(func() { l.work(w) })
	}
	return l
}

func (l *load) work(worker int) {
	for n, count := 0, int64(0); !l.stopped.Load(); n++ {
		var err error
		switch key := fmt.Sprint("k", rand.IntN(registers)); n % 10 {
		case 0:
			count++
			err = l.increment(fmt.Sprint("counter", worker), count)
		case 1:
			err = l.register(worker, key, harness.Register{Write: true})
		case 2:
			err = l.transfer()
		case 4, 6, 8:
			err = l.register(worker, key, harness.Register{Write: true, Value: fmt.Sprint(worker, "-", n)})
		default:
			err = l.register(worker, key, harness.Register{})
		}
		if err != nil {
			l.t.Errorf("after %d operations: %v", l.done.Load(), err)
			return
		}
		l.done.Add(1)
	}
}

// increment shows that every retry takes effect once, whichever build has recorded the first attempt.
func (l *load) increment(key string, want int64) error {
	got, err := l.client.Increment(l.t.Context(), client.IncrementRequest{Key: key, Delta: 1})
	if err == nil && got != want {
		return fmt.Errorf("%s is %d after %d increments", key, got, want)
	}
	return err
}

func (l *load) register(worker int, key string, in harness.Register) (err error) {
	ctx, began := l.t.Context(), time.Now()
	var value []byte
	switch {
	case !in.Write:
		if value, err = l.client.Get(ctx, key); errors.Is(err, client.ErrKeyNotFound) {
			err = nil
		}
	case in.Value == "":
		err = l.client.Delete(ctx, key)
	default:
		err = l.client.Put(ctx, key, []byte(in.Value))
	}
	if err == nil {
		l.history.Add(worker, key, in, began, time.Since(l.history.Began).Nanoseconds(), harness.Register{Value: string(value)})
	}
	return err
}

// addListed writes keys that the workers do not change, and deletes the oldest such key.
func (l *load) addListed() {
	for range 10 {
		key := fmt.Sprint("listed/", rand.Uint64())
		must(l.t, l.client.Put(l.t.Context(), key, []byte(key)))
		l.listed = append(l.listed, key)
	}
	must(l.t, l.client.Delete(l.t.Context(), l.listed[0]))
	l.listed = l.listed[1:]
}

// checkListings lists the keys of addListed in both directions. A listing may fail while the nodes build their
// indexes, but must never be wrong.
func (l *load) checkListings() {
	want := slices.Sorted(slices.Values(l.listed))
	for _, reverse := range []bool{false, true} {
		var got []string
		harness.Eventually(l.t, 5*time.Minute, func() error {
			got = nil
			for e, err := range l.client.List(l.t.Context(), client.ListRequest{Start: "listed/", End: "listed0", Reverse: reverse, Values: true}) {
				if err != nil {
					return err
				}
				got = append(got, string(e.Value))
			}
			return nil
		})
		if !slices.Equal(got, want) {
			l.t.Fatalf("with reverse %t, the listing has %q, want %q", reverse, got, want)
		}
		slices.Reverse(want)
	}
}

// await waits until more operations have succeeded. It ends the test if one has failed.
func (l *load) await(more int64) {
	l.t.Helper()
	want := l.done.Load() + more
	harness.Eventually(l.t, 10*time.Minute, func() error {
		if l.t.Failed() {
			l.t.FailNow()
		}
		if n := l.done.Load(); n < want {
			return fmt.Errorf("%d of %d operations are done", n, want)
		}
		return nil
	})
}

func (l *load) stop() {
	l.stopped.Store(true)
	l.running.Wait()
}
