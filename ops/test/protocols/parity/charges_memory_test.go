package parity

import (
	"fmt"
	"math"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/entry"
)

// arrivals notes the most bytes of values that have come from the nodes at once, beyond the memory that was reserved.
type arrivals struct {
	reserved     func() int64
	atOnce, most atomic.Int64
	heap         *heapWatch // heap may be nil.
}

type arrivalsFrom struct {
	coord.Replica
	*arrivals
}

type arrivingCall struct {
	coord.Caller
	*arrivals
}

func (a arrivalsFrom) Do(call *coord.Call) {
	call.Caller = arrivingCall{call.Caller, a.arrivals}
	a.Replica.Do(call)
}

func (a arrivingCall) Done(call *coord.Call) {
	size := int64(len(call.Held.Value))
	if excess := a.atOnce.Add(size) - a.reserved(); excess > a.most.Load() {
		a.most.Store(excess)
	}
	if a.heap != nil {
		a.heap.look(a.reserved())
	}
	time.AfterFunc(time.Microsecond, func() { a.atOnce.Add(-size) })
	a.Caller.Done(call)
}

// watchArrivals intercepts all nodes.
func (s *scale) watchArrivals(heap *heapWatch) *arrivals {
	a := &arrivals{reserved: s.gate.Limiter().Bytes, heap: heap}
	for _, n := range s.Nodes() {
		n.Intercept(arrivalsFrom{n.Store(), a})
	}
	return a
}

// heapWatch notes by how much the coordinator's live heap has outgrown the memory that was reserved. It looks whenever
// a node responds, because any number of calls can wait for a node at once, while only a few can compute.
type heapWatch struct {
	mu        sync.Mutex
	tolerated int64
	before    int64 // before is the size of the heap when the call began.
	// The last measurement has found so much growth, after so many bytes were allocated.
	growth, allocated int64
	most              int64
}

// begin starts to watch a call. An excess that is tolerated may go unnoticed.
func (w *heapWatch) begin(tolerated int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tolerated = tolerated
	w.before = liveHeapOfCoordinator()
	w.allocated = allocatedBytes()
	w.growth = 0
	w.most = 0
}

func (w *heapWatch) look(reserved int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// A measurement takes long, and the heap cannot have grown by more than was allocated.
	if w.most > w.tolerated || w.growth+allocatedBytes()-w.allocated-reserved <= w.tolerated {
		return
	}
	w.growth = liveHeapOfCoordinator() - w.before
	w.allocated = allocatedBytes()
	w.most = max(w.most, w.growth-reserved)
}

// end returns the largest excess, and pauses the watch.
func (w *heapWatch) end() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tolerated = math.MaxInt64
	return w.most
}

func allocatedBytes() int64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}

// liveHeapOfCoordinator estimates the bytes that the coordinator has allocated, and can still reach. The nodes and
// their disks share the process, so only the heap profile can tell.
func liveHeapOfCoordinator() (bytes int64) {
	runtime.GC()
	var records []runtime.MemProfileRecord
	count, complete := runtime.MemProfile(nil, false)
	for !complete {
		records = make([]runtime.MemProfileRecord, count+100)
		count, complete = runtime.MemProfile(records, false)
	}

	for _, r := range records[:count] {
		if r.InUseObjects() > 0 && isOfCoordinator(r.Stack()) {
			size := float64(r.InUseBytes() / r.InUseObjects())
			sampled := 1 - math.Exp(-size/float64(runtime.MemProfileRate))
			bytes += int64(float64(r.InUseBytes()) / sampled)
		}
	}
	return bytes
}

// isOfCoordinator reports whether a stack has a function of the coordinator, and none of another party.
func isOfCoordinator(stack []uintptr) (found bool) {
	others := []string{
		"/pebble", "storage.(*Wire).Serve", // These are the nodes.
		"storage.(*Wire).Encode", // This makes the messages on the network.
		"/grpc/mem.",             // These pools keep buffers that no call holds.
	}
	for _, pc := range stack {
		name := runtime.FuncForPC(pc - 1).Name()
		if slices.ContainsFunc(others, func(other string) bool { return strings.Contains(name, other) }) {
			return false
		}
		found = found || strings.Contains(name, "/coordinator/coord") || strings.Contains(name, "/coordinator/rpc")
	}
	return found
}

// This test must not be parallel, because it profiles the heap of the whole process.
func TestNoCallHoldsMuchMoreThanItHasReserved(t *testing.T) {
	tier.Long(t)
	defer func(rate int) { runtime.MemProfileRate = rate }(runtime.MemProfileRate)
	runtime.MemProfileRate = 16 << 10

	// What is built from these documents, such as their groups, is many times as large as they are.
	manyParts := `{"tags":[1],"parts":[` + strings.Join(numbered("", 1000), ",") + `]}`
	for _, times := range []int{1, 10} {
		for _, data := range []unfriendlyData{
			{name: "crowded values", keys: 24, value: crowdedDocument(times * 12 << 10), stale: true},
			{name: "many parts", keys: times * 30, value: manyParts, longFirst: true, onlyReads: true},
		} {
			t.Run(fmt.Sprint(data.name, " times ", times), func(t *testing.T) {
				cluster.InVirtualTime(t, func(t *testing.T) { checkMemoryOfEachCall(t, data) })
			})
		}
	}
}

func checkMemoryOfEachCall(t *testing.T, data unfriendlyData) {
	c := newCustomer(t, data, settings{Options: entry.Options{MaxHeldBytes: 24 << 20}})
	heap := &heapWatch{tolerated: math.MaxInt64}
	arrived := c.scale.watchArrivals(heap)

	c.forEachCall(data, func(row chargedCall) {
		most := int64(2 << 20)
		hasManyKeys := strings.HasSuffix(row.form, "many keys") || row.method == "ChangeWhere"
		if hasManyKeys || strings.HasSuffix(row.form, "a range") {
			most *= 2 // A transaction reserves values on arrival, and asks for this much at once.
		}
		mostHeap := int64(4 << 20)
		if data.stale || strings.HasPrefix(row.method, "Watch") {
			mostHeap *= 2 // A repair outlasts its read, and a watch starts hundreds of reads at once.
		}
		arrived.most.Store(0)
		heap.begin(mostHeap)
		c.expectAtMost(row, row.send(c), "overloaded")
		time.Sleep(100 * time.Millisecond) // A transaction unlocks its keys after its response.

		if excess := arrived.most.Load(); excess > most {
			t.Errorf("%s has fetched %d bytes at once that it had not reserved", row, excess)
		}
		if excess := heap.end(); excess > mostHeap {
			t.Errorf("%s has held %d bytes that it had not reserved", row, excess)
		}
	})
	if held := c.scale.gate.Limiter().Bytes(); held > coord.ShortValueBytes {
		t.Errorf("%d bytes are still reserved", held)
	}
}
