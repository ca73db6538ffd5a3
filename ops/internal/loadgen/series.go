package loadgen

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// series holds a benchmark's latencies and errors for each interval of time. Each worker records into a separate
// seriesPart, which is emptied at the end of the interval, so workers do not wait for each other.
type series struct {
	interval time.Duration // interval is the time between two summaries; 0 means that none are made.
	parts    []seriesPart
	lines    []Interval
}

type seriesPart struct {
	mu      sync.Mutex
	latency *hdrhistogram.Histogram // latency is in microseconds.
	errors  int64
}

// Interval summarizes the requests that ended during one interval of the measurement.
type Interval struct {
	Seconds      float64 `json:"seconds"` // Seconds is the end of the interval, counted from the start of the run.
	Count        int64   `json:"count"`
	Errors       int64   `json:"errors"`
	OpsPerSecond float64 `json:"ops_per_second"`
	P50Micros    int64   `json:"p50_us"`
	P99Micros    int64   `json:"p99_us"`
	MaxMicros    int64   `json:"max_us"`
}

// maxSeries limits the intervals that are kept for the report.
const maxSeries = 100_000

func newSeries(interval time.Duration, workers int) *series {
	s := &series{interval: interval}
	if interval > 0 {
		s.parts = make([]seriesPart, workers)
		for i := range s.parts {
			s.parts[i].latency = hdrhistogram.New(1, maxLatency.Microseconds(), 2)
		}
	}
	return s
}

func (s *series) add(worker int, err error, took time.Duration) {
	if s.interval == 0 {
		return
	}
	p := &s.parts[worker]
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.errors++
		return
	}
	// RecordValue cannot fail, because the value is clamped to the histogram's range.
	_ = p.latency.RecordValue(min(max(took.Microseconds(), 1), maxLatency.Microseconds()))
}

// start passes a summary of each interval to the callback. The returned function stops that, and returns the summaries.
func (s *series) start(began time.Time, report func(Interval)) (stop func() []Interval) {
	if s.interval == 0 {
		return func() []Interval { return nil }
	}
	last := began
	line := func(evenIfEmpty bool) {
		now := time.Now()
		l := s.take(now.Sub(began), now.Sub(last))
		last = now
		if l.Count == 0 && l.Errors == 0 && !evenIfEmpty {
			return
		}
		if len(s.lines) < maxSeries {
			s.lines = append(s.lines, l)
		}
		if report != nil {
			report(l)
		}
	}
	done := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(s.interval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				line(true)
			case <-done:
				return
			}
		}
	}()
	return func() []Interval {
		close(done)
		<-ended
		line(false) // Report the incomplete last interval.
		return s.lines
	}
}

// take summarizes the measurements of all workers as one Interval, and resets these measurements.
func (s *series) take(at, over time.Duration) Interval {
	all := hdrhistogram.New(1, maxLatency.Microseconds(), 2)
	l := Interval{Seconds: at.Seconds()}
	for i := range s.parts {
		p := &s.parts[i]
		p.mu.Lock()
		all.Merge(p.latency)
		p.latency.Reset()
		l.Errors += p.errors
		p.errors = 0
		p.mu.Unlock()
	}
	l.Count = all.TotalCount()
	l.OpsPerSecond = float64(all.TotalCount()) / over.Seconds()
	l.P50Micros = all.ValueAtQuantile(50)
	l.P99Micros = all.ValueAtQuantile(99)
	l.MaxMicros = all.Max()
	return l
}
