package engine_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// gate is a storage node whose connection can be cut.
type gate struct {
	coord.Replica
	down    atomic.Pointer[error]
	behind  atomic.Int64 // by which the node's wall clock is behind the others
	mu      sync.Mutex
	holding bool
	held    []*coord.Call
	scan    func(context.Context, coord.ScanRequest) (coord.ScanPage, error)            // replaces the node's, if set
	sums    func(context.Context, coord.ChecksumRequest) ([]coord.SpanChecksums, error) // replaces the node's, if set

	hangs     atomic.Bool   // calls of Advance end with their context
	silent    atomic.Bool   // it does not respond calls of Changes
	forgotten atomic.Uint64 // positions in its change log below this are
}

func (g *gate) Changes(ctx context.Context, r coord.ChangesRequest) (coord.ChangesPage, error) {
	page, err := g.Replica.Changes(ctx, r)
	if down := g.down.Load(); down != nil {
		return coord.ChangesPage{}, *down
	}
	if g.silent.Load() {
		return coord.ChangesPage{}, coord.ErrReplicaUnavailable
	}
	if r.After != 0 && r.After < g.forgotten.Load() {
		return coord.ChangesPage{}, coord.ErrChangesForgotten
	}
	return page, err
}

func (g *gate) Advance(ctx context.Context, known, above uint64) (uint64, error) {
	if g.hangs.Load() {
		<-ctx.Done()
		return 0, fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, ctx.Err())
	}
	return g.Replica.Advance(ctx, known, above)
}

func (g *gate) Scan(ctx context.Context, r coord.ScanRequest) (coord.ScanPage, error) {
	if g.scan != nil {
		return g.scan(ctx, r)
	}
	return g.Replica.Scan(ctx, r)
}

func (g *gate) Checksums(ctx context.Context, r coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	if g.sums != nil {
		return g.sums(ctx, r)
	}
	return g.Replica.Checksums(ctx, r)
}

func (g *gate) Unavailable() error {
	if err := g.down.Load(); err != nil {
		return *err
	}
	return g.Replica.Unavailable()
}

func (g *gate) Do(c *coord.Call) {
	g.mu.Lock()
	holding := g.holding
	if holding {
		g.held = append(g.held, c)
	}
	g.mu.Unlock()
	if !holding {
		g.Replica.Do(c)
	}
}

func (g *gate) Close() error { return nil } // the cluster closes the node itself

// let passes the oldest delayed call for key to the node. It returns false if
// there is none.
func (g *gate) let(key string) bool {
	g.mu.Lock()
	i := slices.IndexFunc(g.held, func(c *coord.Call) bool { return c.Key == key })
	if i < 0 {
		g.mu.Unlock()
		return false
	}
	c := g.held[i]
	g.held = slices.Delete(g.held, i, i+1)
	g.mu.Unlock()
	g.Replica.Do(c)
	return true
}

// hold delays calls to the node until release.
func (g *gate) hold() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.holding = true
}

func (g *gate) release() {
	g.mu.Lock()
	calls := g.held
	g.holding, g.held = false, nil
	g.mu.Unlock()
	for _, c := range calls {
		g.Replica.Do(c)
	}
}

// held returns what a node holds for a key.
func held(t testing.TB, g *gate, key string) coord.Head {
	t.Helper()
	page, err := g.Scan(t.Context(), coord.ScanRequest{Span: ring.Everything(), Keyspace: "shop", Prefix: key, Limit: coord.MaxScanPage})
	if err != nil {
		t.Fatal(err)
	}
	for _, item := range page.Items {
		if item.Position.Key == key {
			return item.Head
		}
	}
	return coord.Head{}
}

// ask makes a call on a node and waits for its end.
func ask(t testing.TB, g *gate, call coord.Call) coord.Call {
	t.Helper()
	done := make(finishedCall, 1)
	call.Keyspace, call.Token = "shop", ring.KeyToken("shop", call.Key)
	call.Deadline, call.Caller = time.Now().Add(10*time.Second), done
	g.Replica.Do(&call)
	return *<-done
}

type finishedCall chan *coord.Call

func (f finishedCall) Done(c *coord.Call) { f <- c }

var errDown = errors.New("connection refused")

func (g *gate) cut()  { g.down.Store(&errDown) }
func (g *gate) mend() { g.down.Store(nil) }

// faulty is a replica that can reject or delay versions.
type faulty struct {
	coord.Replica
	refuse atomic.Bool
	delay  atomic.Int64 // of each apply, in nanoseconds
	out    atomic.Int64 // applies that are delayed now
	peak   atomic.Int64 // the maximum number of them at the same time
	total  atomic.Int64
}

func (f *faulty) Do(c *coord.Call) {
	switch delay := time.Duration(f.delay.Load()); {
	case c.Kind == coord.CallApply && f.refuse.Load():
		c.Finish(fmt.Errorf("%w: planted", coord.ErrReplicaRejected))
	case c.Kind == coord.CallApply && delay > 0:
		f.total.Add(1)
		out := f.out.Add(1)
		for peak := f.peak.Load(); out > peak && !f.peak.CompareAndSwap(peak, out); peak = f.peak.Load() {
		}
		time.AfterFunc(delay, func() {
			f.out.Add(-1)
			f.Replica.Do(c)
		})
	default:
		f.Replica.Do(c)
	}
}

// makeFaulty puts faults between each gate and its node.
func (c *cluster) makeFaulty() map[string]*faulty {
	faults := map[string]*faulty{}
	for id, g := range c.nodes {
		faults[id] = &faulty{Replica: g.Replica}
		g.Replica = faults[id]
	}
	return faults
}

type calls chan *coord.Call

func (c calls) Done(call *coord.Call) { c <- call }

func versionAt(timestamp int64, value string) coord.Version {
	return coord.Version{Head: coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "other", Incarnation: 1},
		Clock: coord.Clock{{ID: "other", Counter: 1, Updated: timestamp}}}, Value: []byte(value)}
}

func mustAsk(t *testing.T, g *gate, call coord.Call) {
	t.Helper()
	if err := ask(t, g, call).Err; err != nil {
		t.Fatal(err)
	}
}

// delayedWrites is a replica that reports new plain writes, and passes them on later.
type delayedWrites struct {
	coord.Replica
	arrive func()
	resume <-chan struct{}
}

func (d delayedWrites) Do(call *coord.Call) {
	if call.Kind != coord.CallApply || call.Intent != coord.IntentWrite {
		d.Replica.Do(call)
		return
	}
	d.arrive()
	go func() {
		<-d.resume
		d.Replica.Do(call)
	}()
}
