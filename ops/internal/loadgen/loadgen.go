// Package loadgen sends reads and writes to a coordinator, and measures their
// throughput and latency.
package loadgen

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Options describe a workload. The caller validates them.
type Options struct {
	Tenant       string
	Consistency  string        // empty: the coordinator's default
	Workers      int           // requests in flight
	Duration     time.Duration // of the measurement, unless Count is set
	Count        int64         // requests to send; 0: as many as fit into Duration
	Keys         int
	Distribution string // of requests over keys: "uniform" or "zipfian"
	Sizes        Sizes  // of values
	ReadPercent  int
	// Rate is in requests per second; 0 means a closed loop. Latency counts from the time
	// at which a request was due, which avoids coordinated omission.
	Rate     float64
	Pipeline bool // batch requests on streams

	Interval   time.Duration  // of Report.Series; 0: no series
	OnInterval func(Interval) // called at the end of each interval, one call at a time; may be nil
}

// Run measures a workload on one or more connections. It overwrites the keys bench-0,
// bench-1, ... with values that expire. Failed requests are counted in the report.
func Run(ctx context.Context, conns []*remote.Conn, opts Options, reporter progress.Reporter) (*Report, error) {
	g := newGenerator(conns, opts, reporter)
	if opts.ReadPercent > 0 {
		if err := g.prepare(ctx); err != nil {
			return nil, fmt.Errorf("write the keys to read: %w", err)
		}
	}
	report := g.measure(ctx)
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
	value    []byte // the longest value; the others are prefixes of it
	chooser  keys
	keep     time.Duration // until the keys expire
}

func newGenerator(conns []*remote.Conn, o Options, reporter progress.Reporter) *generator {
	g := &generator{
		Options: o, reporter: reporter, conns: conns,
		value: make([]byte, o.Sizes.Max), chooser: uniformKeys(o.Keys), keep: time.Hour + 2*o.Duration.Round(time.Second),
	}
	if g.Count > 0 { // nobody knows how long it takes
		g.keep = 24 * time.Hour
	}
	if g.Distribution == "zipfian" {
		g.chooser = newZipfKeys(g.Keys)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range g.value {
		g.value[i] = byte(random.Uint32())
	}
	return g
}

func (g *generator) write(ctx context.Context, conn *remote.Conn, key string, value []byte) error {
	if g.Pipeline {
		_, err := conn.Pipelined.Write(ctx, client.WriteRequest{Tenant: g.Tenant, Level: client.Level(g.Consistency), Key: key, Value: value, TTL: g.keep})
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, conn.Timeout)
	defer cancel()
	_, err := conn.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{
		TenantId: g.Tenant, Key: key, Value: value, Consistency: g.Consistency, TtlSeconds: int64(g.keep / time.Second),
	})
	return err
}

func (g *generator) read(ctx context.Context, conn *remote.Conn, key string) error {
	if g.Pipeline {
		_, err := conn.Pipelined.Read(ctx, client.ReadRequest{Tenant: g.Tenant, Level: client.Level(g.Consistency), Key: key})
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, conn.Timeout)
	defer cancel()
	_, err := conn.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: g.Tenant, Key: key, Consistency: g.Consistency})
	return err
}

func benchKey(i int) string { return "bench-" + strconv.Itoa(i) }

// prepare writes every key once.
func (g *generator) prepare(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	defer g.reporter.Show(progress.Func(func() string { return fmt.Sprintf("writing key %d of %d", next.Load(), g.Keys) }))()
	var workers sync.WaitGroup
	for w := range g.Workers {
		conn := g.conns[w%len(g.conns)]
		workers.Go(func() {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= g.Keys {
					return
				}
				err := conn.Retry(ctx, func(ctx context.Context) error { return g.write(ctx, conn, benchKey(i), g.value) })
				if err != nil {
					cancel(err)
				}
			}
		})
	}
	workers.Wait()
	return context.Cause(ctx)
}

func (g *generator) measure(ctx context.Context) *Report {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := time.Now()
	end := start.Add(g.Duration)
	if g.Count > 0 {
		end = start.Add(longest)
	}
	allWrites, allReads := newMeasured(), newMeasured()
	series := newSeries(g.Interval, g.Workers)
	stopSeries := series.start(start, g.OnInterval)
	var next atomic.Int64 // requests begun, if Count limits them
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
			random := rand.New(rand.NewPCG(uint64(w), 7))
			writes, reads := newMeasured(), newMeasured()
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
				key := benchKey(g.chooser.next(random))
				to, err := &writes, error(nil)
				if random.IntN(100) < g.ReadPercent {
					to = &reads
					err = g.read(ctx, conn, key)
				} else {
					err = g.write(ctx, conn, key, g.value[:g.Sizes.pick(random)])
				}
				if ctx.Err() != nil {
					break // an interrupted request has not failed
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
		Seconds: took.Seconds(), Workers: g.Workers, Connections: len(g.conns), Keys: g.Keys, Distribution: g.Distribution,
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

// longest limits the duration of a measurement with Count.
const longest = 1000 * time.Hour

// waitUntil sleeps until t. It returns false if ctx ends first.
func waitUntil(ctx context.Context, t time.Time) bool {
	pause := time.Until(t)
	if pause <= 0 {
		return true
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
