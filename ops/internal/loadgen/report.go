package loadgen

import (
	"cmp"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/remote"
)

// Report is the result of a measurement.
type Report struct {
	Seconds      float64     `json:"seconds"`
	Workers      int         `json:"workers"`
	Connections  int         `json:"connections"`
	Keys         int         `json:"keys"`
	Distribution string      `json:"distribution"`
	ValueSize    int         `json:"value_size"` // ValueSize is the largest value size in bytes.
	ValueSizeMin int         `json:"value_size_min"`
	Rate         float64     `json:"rate"`
	Pipeline     bool        `json:"pipeline"`
	Operations   []Operation `json:"operations"`
	Series       []Interval  `json:"series,omitempty"`
}

// Failed returns the number of failed requests.
func (r *Report) Failed() (n int64) {
	for _, o := range r.Operations {
		for _, count := range o.Errors {
			n += count
		}
	}
	return n
}

// Operation summarizes all requests of one kind: reads or writes.
type Operation struct {
	Operation    string           `json:"operation"`
	Count        int64            `json:"count"`
	OpsPerSecond float64          `json:"ops_per_second"`
	MeanMicros   float64          `json:"mean_us"`
	P50Micros    int64            `json:"p50_us"`
	P90Micros    int64            `json:"p90_us"`
	P95Micros    int64            `json:"p95_us"`
	P99Micros    int64            `json:"p99_us"`
	P999Micros   int64            `json:"p99_9_us"`
	MaxMicros    int64            `json:"max_us"`
	Errors       map[string]int64 `json:"errors,omitempty"`
}

// measured collects the latencies and errors of one kind of request.
type measured struct {
	latency *hdrhistogram.Histogram // latency records successful requests in microseconds.
	errors  map[string]int64        // errors counts failed requests by reason.
}

// maxLatency is the largest latency that the histograms record. Longer latencies are clamped.
const maxLatency = time.Minute

func newMeasured() measured {
	return measured{hdrhistogram.New(1, maxLatency.Microseconds(), 3), map[string]int64{}}
}

func (m *measured) add(err error, took time.Duration) {
	if err != nil {
		m.errors[cmp.Or(remote.Reason(err), remote.CodeName(status.Code(err)))]++
		return
	}
	// RecordValue cannot fail, because the value is clamped to the histogram's range.
	_ = m.latency.RecordValue(min(max(took.Microseconds(), 1), maxLatency.Microseconds()))
}

func (m *measured) merge(other measured) {
	m.latency.Merge(other.latency)
	for reason, n := range other.errors {
		m.errors[reason] += n
	}
}

func (m *measured) summary(operation string, took time.Duration) Operation {
	h := m.latency
	return Operation{
		Operation: operation, Count: h.TotalCount(), OpsPerSecond: float64(h.TotalCount()) / took.Seconds(),
		MeanMicros: h.Mean(), P50Micros: h.ValueAtQuantile(50), P90Micros: h.ValueAtQuantile(90),
		P95Micros: h.ValueAtQuantile(95),
		P99Micros: h.ValueAtQuantile(99), P999Micros: h.ValueAtQuantile(99.9), MaxMicros: h.Max(), Errors: m.errors,
	}
}
