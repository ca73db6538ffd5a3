package redis

import (
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Concurrent calls share pipelines, so the server reads far less often than it runs
// scripts.
func TestConcurrentStepsShareRoundTrips(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	s := open(t, on(server))
	must.Succeed(t, s.assign(t.Context(), 0))
	reads := func() int {
		response, err := server.Do(t.Context(), "INFO", "stats")
		must.Succeed(t, err)
		n, err := strconv.Atoi(parseInfo(response.(string))["total_reads_processed"])
		must.Succeed(t, err)
		return n
	}
	before := s.Stats()
	readsBefore := reads()
	var group sync.WaitGroup
	const callers, each = 64, 50
	for caller := range callers {
		group.Go(func() {
			for i := range each {
				if err := s.assign(t.Context(), 1+caller*each+i); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	after := s.Stats()
	steps := after.Steps - before.Steps
	trips := after.RoundTrips - before.RoundTrips
	read := reads() - readsBefore
	t.Logf("%d steps in %d round trips; the server read %d times", steps, trips, read)
	if steps != 2*callers*each {
		t.Errorf("%d steps were counted, want %d", steps, 2*callers*each)
	}
	if trips*4 > steps || read*4 > int(steps) {
		t.Errorf("%d steps took %d round trips and %d reads, want at most a quarter", steps, trips, read)
	}
	if open := driverOf(s).PoolStats().TotalConns; open > 2*singleSenders {
		t.Errorf("%d connections are open", open)
	}
}

// A single call is one round trip.
func TestLoneStepIsOneRoundTrip(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	s := open(t, on(server))
	must.Succeed(t, s.assign(t.Context(), 0))
	before := s.Stats().RoundTrips
	for n := range 10 {
		must.Succeed(t, s.assign(t.Context(), 1+n))
	}
	if trips := s.Stats().RoundTrips - before; trips != 20 {
		t.Errorf("10 reserves and assignments took %d round trips, want 20", trips)
	}
}

// The memory that Redis needs for a record is bounded.
func TestMemoryOfARecord(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	opts := on(server)
	opts.KeyPrefix = "pairdb:idempotency:"
	s := open(t, opts)
	used := func() int {
		response, err := server.Do(t.Context(), "INFO", "memory")
		must.Succeed(t, err)
		n, err := strconv.Atoi(parseInfo(response.(string))["used_memory"])
		must.Succeed(t, err)
		return n
	}
	must.Succeed(t, s.assign(t.Context(), 0))
	before := used()
	const records, callers = 10_000, 50
	var group sync.WaitGroup
	for caller := range callers {
		group.Go(func() {
			for n := 1 + caller; n <= records; n += callers {
				if err := s.assign(t.Context(), n); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	total := 0
	response, err := server.Do(t.Context(), "EVAL", `
local sum, cursor = 0, '0'
repeat
local page = redis.call('SCAN', cursor, 'COUNT', 1000)
cursor = page[1]
for _, key in ipairs(page[2]) do sum = sum + redis.call('MEMORY', 'USAGE', key) end
until cursor == '0'
return {sum, redis.call('DBSIZE')}`, 0)
	must.Succeed(t, err)
	pair := response.([]any)
	total = int(pair[0].(int64))
	keys := int(pair[1].(int64))
	if keys != records+1 {
		t.Fatalf("the server has %d keys, want %d", keys, records+1)
	}
	grown := used() - before
	t.Logf("MEMORY USAGE: %d bytes a record; used_memory grew by %d bytes a record", total/keys, grown/records)
	if total/keys > 300 {
		t.Errorf("a record takes %d bytes, want at most 300", total/keys)
	}
}

func BenchmarkReserveAssign(b *testing.B) {
	server := redistest.Start(b, redistest.Options{})
	s := open(b, on(server))
	if err := s.assign(b.Context(), 0); err != nil {
		b.Fatal(err)
	}
	for _, callers := range []int{1, 64} {
		b.Run(strconv.Itoa(callers)+"callers", func(b *testing.B) {
			b.ReportAllocs()
			before := s.Stats()
			var group sync.WaitGroup
			for caller := range callers {
				group.Go(func() {
					for n := caller; n < b.N; n += callers {
						if err := s.assign(b.Context(), n); err != nil && !strings.Contains(err.Error(), "in state") {
							b.Error(err)
							return
						}
					}
				})
			}
			group.Wait()
			after := s.Stats()
			b.ReportMetric(float64(after.Steps-before.Steps)/float64(after.RoundTrips-before.RoundTrips), "steps/trip")
			b.ReportMetric(float64(after.Steps-before.Steps)/b.Elapsed().Seconds(), "steps/s")
		})
	}
}
