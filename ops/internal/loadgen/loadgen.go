// Package loadgen sends reads and writes to a coordinator, and measures throughput and latency.
package loadgen

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Options describe a workload. The caller validates the options.
type Options struct {
	Tenant       string
	Tenants      int           // Tenants, if not 0, spreads the keys over that many tenants; see TenantOf.
	Consistency  string        // Consistency is the level of the requests; empty selects the coordinator's default.
	Workers      int           // Workers is the number of requests in flight.
	Duration     time.Duration // Duration is how long to measure, unless Count is set.
	Count        int64         // Count is the number of requests to send; 0 means to send until Duration ends.
	Keys         int
	Prefix       string // Prefix precedes the number of each key; empty means "bench-".
	Distribution string // Distribution is how keys are chosen: "uniform" or "zipfian".
	Sizes        Sizes  // Sizes is the range of value sizes.
	ReadPercent  int
	IfPresent    bool   // IfPresent makes the measured writes conditional on the key's existence.
	Keyed        bool   // Keyed gives every write a new idempotency key. Keyed excludes Pipeline.
	Permanent    bool   // Permanent writes values that never expire.
	Seed         uint64 // Equal seeds choose equal keys.
	// Rate is in requests per second; 0 means a closed loop. Latency counts from the time
	// at which a request was due, which avoids coordinated omission.
	Rate     float64
	Pipeline bool // Pipeline batches requests on streams instead of sending unary RPCs.

	Interval   time.Duration  // Interval is the length of each entry of Report.Series; 0 disables the series.
	OnInterval func(Interval) // OnInterval, if not nil, is called after each interval, never concurrently.
}

// TenantOf returns the tenant of the key with this index: Tenant, or one of Tenant-0, Tenant-1, ...
func (o *Options) TenantOf(key int) string {
	if o.Tenants == 0 {
		return o.Tenant
	}
	return o.Tenant + "-" + strconv.Itoa(key%o.Tenants)
}

// Run measures a workload on one or more connections. If the workload has reads, Run first writes all keys with Fill.
func Run(ctx context.Context, conns []*remote.Conn, opts Options, reporter progress.Reporter) (*Report, error) {
	if opts.ReadPercent > 0 {
		if _, err := Fill(ctx, conns, opts, reporter); err != nil {
			return nil, fmt.Errorf("write the keys to read: %w", err)
		}
	}
	return Measure(ctx, conns, opts, reporter)
}

// Measure sends requests for the keys that Options.Prefix and Options.Keys describe.
// Failed requests are counted in the report.
func Measure(ctx context.Context, conns []*remote.Conn, opts Options, reporter progress.Reporter) (*Report, error) {
	report := newGenerator(conns, opts, reporter).measure(ctx)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return report, nil
}

// generator sends requests and measures them.
type generator struct {
	Options
	reporter progress.Reporter
	conns    []*remote.Conn
	value    []byte        // Every written value is a prefix of value.
	keep     time.Duration // keep is the TTL of the keys; 0 means no expiry.
}

func newGenerator(conns []*remote.Conn, o Options, reporter progress.Reporter) *generator {
	g := &generator{
		Options: o, reporter: reporter, conns: conns,
		value: make([]byte, o.Sizes.Max), keep: time.Hour + 2*o.Duration.Round(time.Second),
	}
	if g.Count > 0 { // A run with a fixed number of requests has an unknown duration, so its keys get a long TTL.
		g.keep = 24 * time.Hour
	}
	if g.Permanent {
		g.keep = 0
	}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range g.value {
		g.value[i] = byte(random.Uint32())
	}
	return g
}

// write waits for the response or the timeout even if ctx ends, because an abandoned write could take effect after the
// caller has deleted the keys.
func (g *generator) write(ctx context.Context, conn *remote.Conn, key int, value []byte, ifPresent bool) error {
	ctx = context.WithoutCancel(ctx)
	if g.Pipeline {
		_, err := conn.Pipelined.Write(ctx, client.WriteRequest{
			Tenant: g.TenantOf(key), Key: g.key(key), Value: value, Level: client.Level(g.Consistency),
			TTL: cmp.Or(g.keep, client.Forever), IfPresent: ifPresent,
		})
		return err
	}
	request := &pb.WriteKeyValueRequest{
		TenantId: g.TenantOf(key), Key: g.key(key), Value: value, Consistency: g.Consistency,
		TtlSeconds: int64(g.keep / time.Second),
	}
	if g.Keyed {
		request.IdempotencyKey = strconv.FormatUint(rand.Uint64(), 36)
	}
	if ifPresent {
		request.Condition = &pb.Condition{Test: &pb.Condition_Present{Present: true}}
	}
	ctx, cancel := context.WithTimeout(ctx, conn.Timeout)
	defer cancel()
	// The write is sent like a plain gRPC client's, without an extra round trip.
	_, err := conn.WriteKeyValue(ctx, request, client.SendAtOnce())
	return err
}

func (g *generator) read(ctx context.Context, conn *remote.Conn, key int) error {
	if g.Pipeline {
		_, err := conn.Pipelined.Read(ctx, client.ReadRequest{
			Tenant: g.TenantOf(key), Key: g.key(key), Level: client.Level(g.Consistency),
		})
		return err
	}
	return conn.Once(ctx, func(ctx context.Context) error {
		_, err := conn.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{
			TenantId: g.TenantOf(key), Key: g.key(key), Consistency: g.Consistency,
		})
		return err
	})
}

func (g *generator) key(i int) string { return cmp.Or(g.Prefix, "bench-") + strconv.Itoa(i) }

// Fill writes every key once, with the largest value. Fill retries writes after temporary errors,
// and returns how many attempts have failed.
func Fill(
	ctx context.Context, conns []*remote.Conn, opts Options, reporter progress.Reporter,
) (failed int64, err error) {
	g := newGenerator(conns, opts, reporter)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next, failures atomic.Int64
	defer reporter.Show(progress.Func(func() string {
		return fmt.Sprintf("writing key %d of %d", next.Load(), g.Keys)
	}))()
	var workers sync.WaitGroup
	for w := range g.Workers {
		conn := conns[w%len(conns)]
		workers.Go(func() {
			for key := int(next.Add(1)) - 1; key < g.Keys && ctx.Err() == nil; key = int(next.Add(1)) - 1 {
				if err := conn.Retry(ctx, func(ctx context.Context) error {
					err := g.write(ctx, conn, key, g.value, false)
					if err != nil {
						failures.Add(1)
					}
					return err
				}); err != nil {
					cancel(err)
				}
			}
		})
	}
	workers.Wait()
	return failures.Load(), context.Cause(ctx)
}

func (g *generator) measure(ctx context.Context) *Report {
	var chooser keys = uniformKeys(g.Keys)
	if g.Distribution == "zipfian" {
		chooser = newZipfKeys(g.Keys)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := time.Now()
	end := start.Add(g.Duration)
	if g.Count > 0 {
		end = start.Add(longest)
	}
	allWrites := newMeasured()
	allReads := newMeasured()
	series := newSeries(g.Interval, g.Workers)
	stopSeries := series.start(start, g.OnInterval)
	var next atomic.Int64 // next counts the requests begun, if Count or Rate is set.
	if g.Interval == 0 {
		defer g.reporter.Show(progress.Func(func() string {
			if g.Count > 0 {
				return fmt.Sprintf("sending request %d of %d", next.Load(), g.Count)
			}
			return fmt.Sprintf("measuring for %v of %v", time.Since(start).Round(time.Second), g.Duration)
		}))()
	}
	var merging sync.Mutex
	var workers sync.WaitGroup
	for w := range g.Workers {
		workers.Go(func() {
			conn := g.conns[w%len(g.conns)]
			random := rand.New(rand.NewPCG(uint64(w), 7+g.Seed))
			writes := newMeasured()
			reads := newMeasured()
			for ctx.Err() == nil {
				begin := time.Now()
				if g.Rate > 0 || g.Count > 0 {
					n := next.Add(1) - 1
					if g.Count > 0 && n >= g.Count {
						break
					}
					if g.Rate > 0 {
						begin = start.Add(time.Duration(float64(n) / g.Rate * float64(time.Second)))
					}
				}
				if !begin.Before(end) || !waitUntil(ctx, begin) {
					break
				}
				key := chooser.next(random)
				to := &writes
				err := error(nil)
				if random.IntN(100) < g.ReadPercent {
					to = &reads
					err = g.read(ctx, conn, key)
				} else {
					err = g.write(ctx, conn, key, g.value[:g.Sizes.pick(random)], g.IfPresent)
				}
				if ctx.Err() != nil {
					break // An interrupted request does not count as failed.
				}
				took := time.Since(begin)
				to.add(err, took)
				series.add(w, err, took)
			}
			merging.Lock()
			defer merging.Unlock()
			allWrites.merge(writes)
			allReads.merge(reads)
		})
	}
	workers.Wait()
	took := time.Since(start)
	report := &Report{
		Seconds: took.Seconds(), Workers: g.Workers, Connections: len(g.conns),
		Keys: g.Keys, Distribution: g.Distribution,
		ValueSize: g.Sizes.Max, ValueSizeMin: g.Sizes.Min, Rate: g.Rate, Pipeline: g.Pipeline, Series: stopSeries(),
	}
	if g.ReadPercent < 100 {
		report.Operations = append(report.Operations, allWrites.summary("write", took))
	}
	if g.ReadPercent > 0 {
		report.Operations = append(report.Operations, allReads.summary("read", took))
	}
	return report
}

// longest limits the duration of a measurement that sends a fixed number of requests (Options.Count).
const longest = 1000 * time.Hour

// waitUntil sleeps until t, and returns false if ctx ends first.
func waitUntil(ctx context.Context, t time.Time) bool {
	pause := time.Until(t)
	return pause <= 0 || backoff.Sleep(ctx, pause)
}
