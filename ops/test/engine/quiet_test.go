package engine_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

var (
	quietDays = flag.Int("quiet.days", 4, "days of TestEngine_QuietMonth, a multiple of 4")
	quietDay  = flag.Duration("quiet.day", 40*time.Minute,
		"virtual length of a day of TestEngine_QuietMonth, in whole minutes")
)

// usage has amounts by name.
type usage map[string]int64

// countedNode counts the calls that reach a storage node, and the keys in the responses.
type countedNode struct {
	coord.Replica
	calls, keys *atomic.Int64
}

func (n countedNode) count(keys int) {
	n.calls.Add(1)
	n.keys.Add(int64(keys))
}

func (n countedNode) Do(call *coord.Call) {
	n.count(1)
	n.Replica.Do(call)
}

func (n countedNode) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	resp, err := n.Replica.Ask(ctx, h, req)
	switch resp := resp.(type) {
	case coord.ScanPage:
		n.count(len(resp.Items))
	case coord.ChangesPage:
		n.count(len(resp.Changes))
	case []coord.JournalEntry, []coord.SpanChecksums:
		n.count(0)
	}
	if _, ok := req.(coord.IncarnationRequest); ok {
		n.count(0)
	}
	return resp, err
}

// quietCluster has a watch, a held lease, one write and one expiry a minute, and a backup at the end of each day.
// It also runs the recipe for service discovery.
type quietCluster struct {
	*cluster.Cluster
	calls, keys, watched atomic.Int64

	minutes int
	token   int64
	backup  *cluster.Backup
}

func (q *quietCluster) watch(ctx context.Context, e *engine.Coordinator) {
	err := e.Watches.Watch(ctx, coord.Free{},
		coord.WatchRequest{Tenant: cluster.Tenant}, func(u coord.WatchUpdate) error {
			q.watched.Add(int64(len(u.Keys)))
			return nil
		})
	if ctx.Err() == nil {
		q.Errorf("the watch has ended: %v", err)
	}
}

const leaseTTL = 3 * time.Minute

func (q *quietCluster) updateLease(f coord.UpdateFunc) coord.UpdateResult {
	result, err := q.Engine().Writes.Update(q.Context(), coord.Free{}, coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: "leader", Lease: true, NeedsValue: true, Update: f,
	})
	q.Must(err)
	return result
}

func (q *quietCluster) liveDay() {
	for range *quietDay / time.Minute {
		next := time.Now().Add(time.Minute)
		q.minutes++
		key := fmt.Sprintf("%08d", q.minutes)
		_, err := q.Engine().KV.Write(q.Context(), coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: key, Value: make([]byte, 100), TTL: 5 * time.Minute, IdempotencyKey: key,
		})
		q.Must(err)
		got := q.updateLease(coord.RenewLease("a", "", q.token, leaseTTL)).Response
		if got != (coord.LeaseResponse{Token: q.token}) {
			q.Fatalf("the renewal of the lease responded %+v", got)
		}
		time.Sleep(time.Until(next))
	}
	q.checkStampedKeys()
	var err error
	q.backup, err = cluster.TakeBackup(q.Context(), q.Engine(), q.backup)
	q.Must(err)
	// The test's own heap must not grow.
	clear(q.backup.Versions)
	clear(q.backup.Undecided)
}

// measure returns what the cluster holds now, and the work since the start.
func (q *quietCluster) measure() (held, work usage) {
	synctest.Wait()
	runtime.GC()
	runtime.GC() // The second collection empties the pools.
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	transactions, _ := q.Metadata.Traffic()
	held = usage{
		"heap bytes":          int64(m.HeapAlloc),
		"heap objects":        int64(m.HeapObjects),
		"goroutines":          int64(runtime.NumGoroutine()),
		"bytes of the stores": q.StoreBytes(),
	}
	work = usage{
		"allocated bytes": int64(m.TotalAlloc), "allocations": int64(m.Mallocs), "SQL transactions": transactions,
		"calls": q.calls.Load(), "keys in responses": q.keys.Load(), "watched keys": q.watched.Load(),
	}
	for _, rows := range q.DumpMetadata() {
		held["SQL rows"] += int64(len(rows))
	}
	for _, n := range q.Nodes() {
		s := n.Store().Stats()
		held["records"] += s.Keys
		held["bytes of tables"] += s.TableBytes
		held["bytes of nodes"] += n.DiskBytes()
		work["blocks read"] += int64(s.BlockCacheHits + s.BlockCacheMisses)
		work["bytes logged"] += int64(s.LogBytesWritten)
		work["bytes written"] += int64(s.TableBytesWritten)
	}
	return held, work
}

// liveWeek returns the highest amounts that the cluster held at the end of a day, and the work of the week.
func (q *quietCluster) liveWeek(t *testing.T) usage {
	week := usage{}
	_, before := q.measure()
	for range *quietDays / 4 {
		q.liveDay()
		held, work := q.measure()
		for name, amount := range held {
			week[name] = max(week[name], amount)
		}
		for name, amount := range work {
			week[name] = amount - before[name]
		}
		t.Logf("after %v: %v", q.Now().Round(time.Minute), week)
	}
	return week
}

// The last of four weeks may cost no more than the second.
// Tombstones live for a day, so the first week fills the nodes.
// The test measures the heap and the goroutines of the whole process, so it must not be parallel.
func TestEngine_QuietMonth(t *testing.T) {
	tier.Long(t)
	// These amounts rise and fall with flushes and compactions, which are hours or days apart.
	// The heap includes the files of the nodes.
	slack := usage{
		"goroutines": 5, "heap bytes": 8 << 20, "bytes of the stores": 20 << 20, "bytes of tables": 1 << 20,
		"bytes of nodes": 4 << 20,
		"bytes written":  1 << 20,
	}
	if time.Duration(*quietDays)**quietDay < 8*24*time.Hour {
		slack["heap objects"] = 30_000 // The bounded caches of a watch need a day and a half to fill.
		slack["blocks read"] = 150_000 // A node reads no blocks before its first flush, which takes hours.
	}
	config := cluster.Config{Coordinators: 1, Latency: time.Millisecond, ScrubPeriod: 7 * *quietDay, BadgerOnDisk: true}
	config.Options = func(o *engine.Options) {
		// The default grace period follows the lifetime of hints.
		o.HintLifetime = *quietDay
		o.TombstoneGrace = 0
		// Idle rounds take most of the test's time, and fewer rounds show the same growth.
		o.ReplayInterval = time.Minute
		o.RepairInterval = 5 * time.Minute
	}
	cluster.Run(t, config, func(c *cluster.Cluster) {
		q := &quietCluster{Cluster: c}
		q.token = q.updateLease(coord.AcquireLease("a", "", leaseTTL)).Change.Timestamp
		for _, n := range c.Nodes() {
			n.Intercept(countedNode{n.Store(), &q.calls, &q.keys})
		}
		db, disconnect := q.connect()
		defer disconnect()
		ctx, stop := context.WithCancel(c.Context())
		var watching sync.WaitGroup
		defer watching.Wait()
		defer stop()
		watching.Go(func() { q.watch(ctx, c.Engine()) })
		watching.Go(func() { q.discover(ctx, db) })

		q.liveWeek(t)
		early := q.liveWeek(t)
		q.liveWeek(t)
		last := q.liveWeek(t)
		if virtualtime.RaceDetector {
			// With the detector, pools drop their items at random. The last week also has more allocations, in step
			// with the blocks that the nodes read, of which the second week has hardly any.
			delete(last, "allocated bytes")
			slack["allocations"] = 500_000
		}
		for _, name := range slices.Sorted(maps.Keys(last)) {
			if last[name] > early[name]+early[name]/10+slack[name] {
				c.Errorf("%s: %d in the last week, %d in the second", name, last[name], early[name])
			}
		}
		if seen := q.watched.Load(); seen < int64(2*q.minutes) {
			c.Errorf("the watch saw %d of %d writes", seen, 2*q.minutes)
		}
		if !q.backup.Incremental {
			c.Errorf("the last backup is not incremental")
		}
	})
}
