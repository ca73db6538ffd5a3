package console

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/verdict"
)

// sample is the state of the process at one moment. The counts are totals, so two samples give rates.
type sample struct {
	at       time.Time
	facts    verdict.Facts
	findings []verdict.Finding
	counted  metrics.Snapshot
	tenants  []metrics.TenantTotals
	counters coord.Counters
	ended    *coord.MigrationState // ended is the migration that ended since the previous sample, or nil.
}

// span is the time between two snapshots of the process's counters.
type span struct{ from, to *sample }

// rate returns the growth of a total per second. A total that shrank was reset in between, and yields 0.
func (s span) rate(from, to uint64) float64 {
	seconds := s.to.at.Sub(s.from.at).Seconds()
	if to <= from || seconds <= 0 {
		return 0
	}
	return short(float64(to-from) / seconds)
}

// latencies summarizes the requests or replica calls between two samples.
type latencies struct {
	PerSecond float64 `json:"per_s"`
	P50       float64 `json:"p50"` // The quantiles are in seconds, and 0 without requests.
	P95       float64 `json:"p95"`
	P99       float64 `json:"p99"`
}

func (s span) latencies(of func(*metrics.Snapshot) []uint64) latencies {
	from := of(&s.from.counted)
	grown := slices.Clone(of(&s.to.counted))
	total := uint64(0)
	for i := range grown {
		if i < len(from) {
			grown[i] -= min(from[i], grown[i])
		}
		total += grown[i]
	}
	bounds := s.to.counted.BoundsSeconds
	return latencies{
		s.rate(0, total), quantile(0.5, grown, bounds), quantile(0.95, grown, bounds), quantile(0.99, grown, bounds),
	}
}

func reads(s *metrics.Snapshot) []uint64  { return s.Reads.Buckets }
func writes(s *metrics.Snapshot) []uint64 { return s.Writes.Buckets }

// quantile estimates a quantile from the counts of a histogram, by interpolating within a bucket.
// The last bound also stands for all larger values. An empty histogram yields 0.
func quantile(q float64, counts []uint64, bounds []float64) float64 {
	total := uint64(0)
	for _, n := range counts {
		total += n
	}
	rank := q * float64(total)
	seen := 0.0
	low := 0.0
	for i, n := range counts {
		if i == len(bounds) {
			break
		}
		if n > 0 && seen+float64(n) >= rank {
			return short(low + (bounds[i]-low)*(rank-seen)/float64(n))
		}
		seen = seen + float64(n)
		low = bounds[i]
	}
	if total == 0 {
		return 0
	}
	return low
}
