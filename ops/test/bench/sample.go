package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/pairdb/coordinator/ops/internal/loadgen"
)

// fillWorkers is the number of requests in flight while the keys are written.
const fillWorkers = 512

// workload returns the options of writes to uniformly random keys.
func workload(workers, valueBytes int) loadgen.Options {
	return loadgen.Options{
		Tenant: tenant, Workers: workers, Sizes: loadgen.Sizes{Min: valueBytes, Max: valueBytes}, Permanent: true,
	}
}

// operation is a kind of request that is measured.
type operation struct {
	name        string
	readPercent int
	ifPresent   bool
	keyed       bool
}

// operations are measured in this order.
var operations = []operation{
	{name: "write"}, {name: "read", readPercent: 100}, {name: "conditional write", ifPresent: true},
	{name: "keyed write", keyed: true},
}

// keyedOperations replace operations if idempotency stores are compared.
var keyedOperations = []operation{
	{name: "keyed write", keyed: true}, {name: "keyed conditional write", ifPresent: true, keyed: true},
}

// sample is the result of one measurement. CPU times are per operation.
type sample struct {
	perSecond       float64
	p50, p99        time.Duration
	cpu, storageCPU time.Duration
	failed          int64
}

// fill writes every key once, and returns how many attempts the cluster has rejected.
func (c *cluster) fill(ctx context.Context, load loadgen.Options, keys int) (rejected int64, err error) {
	load.Keys = keys
	load.Workers = fillWorkers
	if rejected, err = loadgen.Fill(ctx, c.clients, load, quiet{}); err != nil {
		return rejected, fmt.Errorf("write a key: %w", err)
	}
	return rejected, nil
}

// sample measures what an operation costs the cluster.
func (c *cluster) sample(
	ctx context.Context, load loadgen.Options, op operation, keys int, length time.Duration,
) (sample, error) {
	load.Keys = keys
	load.Duration = length
	load.ReadPercent = op.readPercent
	load.IfPresent = op.ifPresent
	load.Keyed = op.keyed
	load.Seed = rand.Uint64() // the keys of an earlier round would be cached
	cpu, storageCPU, err := c.cpuTime()
	if err != nil {
		return sample{}, err
	}
	report, err := loadgen.Measure(ctx, c.clients, load, quiet{})
	cpuAfter, storageAfter, cpuErr := c.cpuTime()
	if err = errors.Join(err, cpuErr); err != nil {
		return sample{}, err
	}
	got := report.Operations[0]
	if got.Count == 0 {
		return sample{}, fmt.Errorf("no request to %s succeeded", c.name)
	}
	requests := time.Duration(got.Count + report.Failed())
	return sample{
		perSecond: got.OpsPerSecond, failed: report.Failed(),
		p50: time.Duration(got.P50Micros) * time.Microsecond, p99: time.Duration(got.P99Micros) * time.Microsecond,
		cpu: (cpuAfter - cpu) / requests, storageCPU: (storageAfter - storageCPU) / requests,
	}, nil
}

// quiet shows no progress.
type quiet struct{}

func (quiet) Show(fmt.Stringer) (stop func()) { return func() {} }
func (quiet) Printf(string, ...any)           {}
