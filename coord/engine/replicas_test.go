package engine_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// held returns what a node holds for a key.
func held(t testing.TB, n *cluster.Node, key string) coord.Head {
	t.Helper()
	call := ask(t, n, coord.Call{Kind: coord.CallHead, Key: key})
	if call.Err != nil {
		t.Fatal(call.Err)
	}
	return call.Held.Head
}

// ask makes a call on a node and waits for its end.
func ask(t testing.TB, n *cluster.Node, call coord.Call) coord.Call {
	t.Helper()
	done := make(finishedCall, 1)
	call.Keyspace = cluster.Tenant
	call.Token = plainToken(cluster.Tenant, call.Key)
	call.Deadline = time.Now().Add(10 * time.Second)
	call.Caller = done
	n.Store().Do(&call)
	return *<-done
}

type finishedCall chan *coord.Call

func (f finishedCall) Done(c *coord.Call) { f <- c }

// faulty is a replica that can reject or delay versions.
type faulty struct {
	coord.Replica
	reject atomic.Bool
	delay  atomic.Int64 // of each apply, in nanoseconds
	out    atomic.Int64 // applies that are delayed now
	peak   atomic.Int64 // the maximum number of them at the same time
	total  atomic.Int64
}

func (f *faulty) Do(c *coord.Call) {
	switch delay := time.Duration(f.delay.Load()); {
	case c.Kind == coord.CallApply && f.reject.Load():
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

func makeFaulty(n *cluster.Node) *faulty {
	f := &faulty{Replica: n.Store()}
	n.Intercept(f)
	return f
}

// holder is a replica that delays some calls until resume is closed.
type holder struct {
	coord.Replica
	holds  func(*coord.Call) bool
	resume <-chan struct{}
}

func (h holder) Do(call *coord.Call) {
	if h.holds(call) {
		<-h.resume
	}
	h.Replica.Do(call)
}

// holdIf delays some calls of Do on the nodes until release, or the end of the test.
func holdIf(t *testing.T, holds func(*coord.Call) bool, nodes ...*cluster.Node) (release func()) {
	resume := make(chan struct{})
	for _, n := range nodes {
		n.Intercept(holder{n.Store(), holds, resume})
	}
	release = sync.OnceFunc(func() { close(resume) })
	t.Cleanup(release)
	return release
}

func hold(t *testing.T, nodes ...*cluster.Node) (release func()) {
	return holdIf(t, func(*coord.Call) bool { return true }, nodes...)
}

func versionAt(timestamp int64, value string) coord.Version {
	return coord.Version{Head: coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "other", Incarnation: 1},
		Clock: coord.Clock{{ID: "other", Counter: 1, Updated: timestamp}}}, Value: []byte(value)}
}

func mustAsk(t *testing.T, n *cluster.Node, call coord.Call) {
	t.Helper()
	if err := ask(t, n, call).Err; err != nil {
		t.Fatal(err)
	}
}
