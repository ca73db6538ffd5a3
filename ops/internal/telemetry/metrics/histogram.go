package metrics

import (
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

// bounds are the upper bounds of the buckets of all latency histograms. The bounds are close together
// for typical latencies, and reach up to the default timeout of a request.
var bounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	1 * time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	1 * time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// histogram counts durations in fixed buckets, without a lock.
type histogram struct {
	buckets [len(bounds) + 1]atomic.Uint64 // The counts are not cumulative. The last bucket is above all bounds.
	sum     atomic.Int64                   // sum is in nanoseconds.
}

func (h *histogram) observe(took time.Duration) {
	took = max(took, 0)
	i, _ := slices.BinarySearch(bounds[:], took)
	h.buckets[i].Add(1)
	h.sum.Add(int64(took))
}

// write prints the histogram. The count is the sum of the printed buckets, so a scrape is consistent
// although requests continue.
func (h *histogram) write(f *family, labels string) {
	total := uint64(0)
	for i := range h.buckets {
		le := "+Inf"
		if i < len(bounds) {
			le = strconv.FormatFloat(bounds[i].Seconds(), 'g', -1, 64)
		}
		total += h.buckets[i].Load()
		f.sample("_bucket", total, labels, label("le", le))
	}
	f.sample("_sum", time.Duration(h.sum.Load()).Seconds(), labels)
	f.sample("_count", total, labels)
}
