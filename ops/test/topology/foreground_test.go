//go:build ci || soak

package topology

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	foregroundWorkers = 8
	// sampledKeys is the number of keys whose histories porcupine checks.
	sampledKeys = 32
	valueBytes  = 100
)

// foreground is a mixed load at quorum during a test's changes to a
// cluster. It reads and writes numbered keys, each of which has one writer, and
// a few keys that all workers write, whose histories are checked. It uses
// all coordinators that are running.
type foreground struct {
	t            *testing.T
	coordinators []*harness.Process
	clients      []pb.CoordinatorServiceClient
	killed       []atomic.Bool // coordinators whose requests in flight may fail
	keys         []numbered
	sampled      *harness.History
	value        func(number int32) []byte

	stop    context.CancelFunc
	workers sync.WaitGroup

	mu     sync.Mutex
	during string // the current change of the cluster
	took   map[string][]time.Duration
	failed int
	inHand int // failed requests of killed coordinators
}

// numbered holds the numbers that a read of a key may return. Writes are numbered from 1 and
// sent one after another.
type numbered struct{ acknowledged, issued atomic.Int32 }

func bulkKey(i int) string { return fmt.Sprint("bulk-", i) }

func bulkValue(n int32) string {
	v := strconv.Itoa(int(n)) + " "
	return v + strings.Repeat("v", valueBytes-len(v))
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return b
}

func startForeground(t *testing.T, coordinators []*harness.Process, keys int) *foreground {
	t.Helper()
	f := &foreground{
		t: t, coordinators: coordinators, killed: make([]atomic.Bool, len(coordinators)), keys: make([]numbered, keys),
		sampled: harness.NewHistory(),
		took:    map[string][]time.Duration{},
		value:   func(n int32) []byte { return []byte(bulkValue(n)) },
	}
	for _, c := range coordinators {
		f.clients = append(f.clients, c.Dial())
	}
	return f
}

// each calls do for every step'th key, many in parallel, with a pipelined client.
func (f *foreground) each(step int, do func(c *client.Client, i int) error) {
	f.t.Helper()
	c, err := client.Dial(f.coordinators[f.living(0)].GRPC, client.Options{MaxAttempts: 1})
	if err != nil {
		f.t.Fatal(err)
	}
	defer c.Close()
	var all sync.WaitGroup
	var failures atomic.Int64
	offset := rand.IntN(step)
	const width = 512
	for w := range width {
		all.Go(func() {
			for i := offset + w*step; i < len(f.keys); i += width * step {
				err := do(c, i)
				// A busy machine may refuse some of these requests.
				for until := time.Now().Add(time.Minute); errors.Is(err, client.ErrOverloaded) && time.Now().Before(until); err = do(c, i) {
					time.Sleep(20 * time.Millisecond)
				}
				if err != nil && failures.Add(1) < 10 {
					f.t.Errorf("%s: %v", bulkKey(i), err)
				}
			}
		})
	}
	all.Wait()
	if n := failures.Load(); n > 0 {
		f.t.Fatalf("%d keys failed", n)
	}
}

// fill writes every key once.
func (f *foreground) fill() {
	f.t.Helper()
	f.each(1, func(c *client.Client, i int) error {
		f.keys[i].issued.Store(1)
		_, err := c.Write(f.t.Context(), client.WriteRequest{Key: bulkKey(i), Value: f.value(1), Level: client.Quorum})
		if err == nil {
			f.keys[i].acknowledged.Store(1)
		}
		return err
	})
}

// readAll reads every step'th key at level all. None may be lost or older than
// its last acknowledged write.
func (f *foreground) readAll(step int) {
	f.t.Helper()
	f.readEach(step, client.All)
}

func (f *foreground) readEach(step int, level client.Level) {
	f.t.Helper()
	began := time.Now()
	f.each(step, func(c *client.Client, i int) error {
		acknowledged := f.keys[i].acknowledged.Load()
		r, err := c.Read(f.t.Context(), client.ReadRequest{Key: bulkKey(i), Level: level})
		if err != nil {
			return err
		}
		return f.plausible(i, acknowledged, string(r.Value))
	})
	f.t.Logf("read %d keys at %s in %v", len(f.keys)/step, level, time.Since(began).Round(time.Millisecond))
}

// plausible checks the result of a read that began after the write of a number was acknowledged.
func (f *foreground) plausible(i int, acknowledged int32, value string) error {
	text, _, _ := strings.Cut(value, " ")
	n, err := strconv.Atoi(text)
	if issued := f.keys[i].issued.Load(); err != nil || int32(n) < acknowledged || int32(n) > issued {
		return fmt.Errorf("read %q, want a number of %d to %d", text, acknowledged, issued)
	}
	return nil
}

// run starts the load.
func (f *foreground) run() {
	ctx, stop := context.WithCancel(f.t.Context())
	f.stop = stop
	for w := range foregroundWorkers {
		rng := rand.New(rand.NewPCG(uint64(w), 17))
		f.workers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				f.one(rng, w, n)
				harness.Pause(ctx, time.Duration(rng.IntN(4_000))*time.Microsecond)
			}
		})
	}
}

// end stops the load and waits for it.
func (f *foreground) end() {
	f.stop()
	f.workers.Wait()
}

// living returns a running coordinator: i, or the next one.
func (f *foreground) living(i int) int {
	for range f.coordinators {
		if i %= len(f.coordinators); !f.killed[i].Load() {
			return i
		}
		i++
	}
	f.t.Fatal("no coordinator lives")
	return 0
}

// kill kills a coordinator. Its requests in flight may fail.
func (f *foreground) kill(i int) {
	f.killed[i].Store(true)
	f.coordinators[i].Kill()
}

// back records that a coordinator is running again, once the load can reach it.
func (f *foreground) back(i int, p *harness.Process) {
	f.t.Helper()
	harness.Eventually(f.t, harness.StartTimeout, func() error {
		_, err := harness.Read(f.t, f.clients[i], bulkKey(0), "quorum")
		return err
	})
	f.coordinators[i] = p
	f.killed[i].Store(false)
}

func (f *foreground) one(rng *rand.Rand, w, n int) {
	at := f.living(rng.IntN(len(f.clients)))
	c := f.clients[at]
	began := time.Now()
	var err error
	switch kind := rng.IntN(20); {
	case kind < 2:
		err = f.sample(rng, c, w, n)
	case kind < 11:
		i := rng.IntN(len(f.keys))/foregroundWorkers*foregroundWorkers + w
		if i >= len(f.keys) {
			return
		}
		number := f.keys[i].issued.Add(1)
		if err = harness.Write(f.t, c, bulkKey(i), bulkValue(number), "quorum"); err == nil {
			f.keys[i].acknowledged.Store(number)
		}
	default:
		i := rng.IntN(len(f.keys))
		acknowledged := f.keys[i].acknowledged.Load()
		var value string
		if value, err = harness.Read(f.t, c, bulkKey(i), "quorum"); err == nil {
			if wrong := f.plausible(i, acknowledged, value); wrong != nil {
				f.t.Errorf("%s: %v", bulkKey(i), wrong)
			}
		}
	}
	took := time.Since(began)
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err == nil:
		f.took[f.during] = append(f.took[f.during], took)
	case f.killed[at].Load() && harness.ReasonOf(err) == "":
		f.inHand++
	default:
		f.failed++
		if f.failed < 20 {
			f.t.Errorf("%s: %v after %v", f.during, err, took)
		}
	}
}

// sample reads, writes or deletes a key whose history is checked.
func (f *foreground) sample(rng *rand.Rand, c pb.CoordinatorServiceClient, w, n int) error {
	key := fmt.Sprint("sample-", rng.IntN(sampledKeys))
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	in, out := harness.Register{}, harness.Register{}
	var err error
	call := time.Now()
	switch kind := rng.IntN(10); {
	case kind < 4:
		in = harness.Register{Write: true, Value: fmt.Sprintf("%d-%d", w, n)}
		_, err = c.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: "default", Key: key, Value: []byte(in.Value), Consistency: "quorum"})
	case kind < 5:
		in = harness.Register{Write: true}
		_, err = c.DeleteKeyValue(ctx, &pb.DeleteKeyValueRequest{TenantId: "default", Key: key, Consistency: "quorum"})
	default:
		out.Value, err = harness.Read(f.t, c, key, "quorum")
		if harness.ReasonOf(err) == "KEY_NOT_FOUND" {
			err = nil
		}
	}
	_, outcome := harness.InfoOf(err)
	switch {
	case err == nil:
		f.sampled.Add(w, key, in, call, time.Since(f.sampled.Began).Nanoseconds(), out)
	case in.Write && outcome != "not_applied":
		f.sampled.Add(w, key, in, call, harness.InDoubt, out)
	}
	return err
}

// now sets the name of the current change of the cluster.
func (f *foreground) now(during string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.during = during
}

// percentile returns a percentile of the latencies during a change, and their number.
func (f *foreground) percentile(during string, p int) (took time.Duration, of int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := slices.Sorted(slices.Values(f.took[during]))
	if len(all) == 0 {
		return 0, 0
	}
	return all[len(all)*p/100], len(all)
}
