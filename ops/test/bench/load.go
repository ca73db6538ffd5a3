package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// load is the load generator. Each worker sends one request after another. The keys belong
// to one tenant, or are divided among several.
type load struct {
	workers, connections int
	value                []byte
	tenants              int // 0: one
}

const (
	// fillWorkers is the number of requests in flight while the keys are written.
	fillWorkers = 512
	// refusedPause is the time until a refused write is repeated.
	refusedPause = 20 * time.Millisecond
)

func keyName(i int) string { return "bench-" + strconv.Itoa(i) }

func tenantName(i int) string { return tenant + "-" + strconv.Itoa(i) }

func (l *load) tenant(key int) string {
	if l.tenants == 0 {
		return tenant
	}
	return tenantName(key % l.tenants)
}

// fill writes every key once. It repeats writes that the cluster refuses for being
// overloaded, and returns how many there were.
func (l *load) fill(ctx context.Context, c *cluster, keys int) (refused int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next, refusals atomic.Int64
	var workers sync.WaitGroup
	for w := range fillWorkers {
		workers.Go(func() {
			client := c.clients[w%len(c.clients)]
			for i := int(next.Add(1)) - 1; i < keys && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				for ctx.Err() == nil {
					err := l.write(ctx, client, i)
					if err == nil {
						break
					}
					if code := status.Code(err); code != codes.ResourceExhausted && code != codes.Unavailable {
						cancel(fmt.Errorf("write a key: %w", err))
					}
					refusals.Add(1)
					time.Sleep(refusedPause)
				}
			}
		})
	}
	workers.Wait()
	return refusals.Load(), context.Cause(ctx)
}

func (l *load) write(ctx context.Context, client pb.CoordinatorServiceClient, key int) error {
	_, err := client.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: l.tenant(key), Key: keyName(key), Value: l.value})
	return err
}

// change writes a value if the key exists. Builds without conditional writes ignore the
// condition.
func (l *load) change(ctx context.Context, client pb.CoordinatorServiceClient, key int) error {
	condition := &pb.Condition{Test: &pb.Condition_Present{Present: true}}
	_, err := client.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: l.tenant(key), Key: keyName(key), Value: l.value, Condition: condition})
	return err
}

func (l *load) read(ctx context.Context, client pb.CoordinatorServiceClient, key int) error {
	_, err := client.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: l.tenant(key), Key: keyName(key)})
	return err
}

// sample is the result of one measurement. CPU times are per operation.
type sample struct {
	perSecond       float64
	p50, p99        time.Duration
	cpu, storageCPU time.Duration
	failed          int64
}

// maxLatency limits the histogram.
const maxLatency = time.Minute

// request is one of the operations that are measured.
type request func(l *load, ctx context.Context, client pb.CoordinatorServiceClient, key int) error

// run sends requests for uniformly random keys and measures what they cost.
func (l *load) run(ctx context.Context, c *cluster, do request, keys int, length time.Duration) (sample, error) {
	latency := hdrhistogram.New(1, maxLatency.Microseconds(), 3)
	var failed int64
	var mu sync.Mutex // guards latency and failed
	cpu, storageCPU, err := c.cpuTime()
	if err != nil {
		return sample{}, err
	}
	began := time.Now()
	var workers sync.WaitGroup
	for w := range l.workers {
		workers.Go(func() {
			own, failures := hdrhistogram.New(1, maxLatency.Microseconds(), 3), int64(0)
			for now := time.Now(); now.Sub(began) < length && ctx.Err() == nil; {
				err := do(l, ctx, c.clients[w%len(c.clients)], rand.IntN(keys))
				end := time.Now()
				if err != nil {
					failures++
				} else {
					// It fails only beyond the limits.
					_ = own.RecordValue(min(max(end.Sub(now).Microseconds(), 1), maxLatency.Microseconds()))
				}
				now = end
			}
			mu.Lock()
			defer mu.Unlock()
			latency.Merge(own)
			failed += failures
		})
	}
	workers.Wait()
	took := time.Since(began)
	cpuAfter, storageAfter, err := c.cpuTime()
	if err = errors.Join(err, context.Cause(ctx)); err != nil {
		return sample{}, err
	}
	done := latency.TotalCount()
	if done == 0 {
		return sample{}, fmt.Errorf("no request to %s succeeded", c.name)
	}
	return sample{
		perSecond: float64(done) / took.Seconds(),
		p50:       time.Duration(latency.ValueAtQuantile(50)) * time.Microsecond,
		p99:       time.Duration(latency.ValueAtQuantile(99)) * time.Microsecond,
		cpu:       (cpuAfter - cpu) / time.Duration(done+failed), storageCPU: (storageAfter - storageCPU) / time.Duration(done+failed),
		failed: failed,
	}, nil
}
