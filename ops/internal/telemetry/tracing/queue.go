package tracing

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

const (
	// batchSize is the maximum number of spans in a message.
	batchSize = 512
	// batchDelay is the maximum time that a span waits for a batch to fill.
	batchDelay = 2 * time.Second
	// warnEvery is the minimum time between two warnings about lost spans.
	warnEvery = time.Hour
)

// Stats counts the spans of a process.
type Stats struct {
	Exported uint64 // Exported counts the spans that the collector accepted.
	Dropped  uint64 // Dropped counts the spans lost to a full queue.
	Failed   uint64 // Failed counts the spans that the collector did not accept.
	Waiting  int64
}

// queue wraps OpenTelemetry's batch processor to count exported and lost spans. The wrapper limits the
// waiting spans, so that the batch processor never drops a span uncounted.
type queue struct {
	sdktrace.SpanProcessor
	most int64
	warn func(string, error)

	waiting, warned           atomic.Int64
	exported, dropped, failed atomic.Uint64
}

func newQueue(exporter sdktrace.SpanExporter, o Options) *queue {
	q := &queue{most: int64(o.QueueSize), warn: o.Warn}
	q.SpanProcessor = sdktrace.NewBatchSpanProcessor(&counted{exporter, q},
		sdktrace.WithMaxQueueSize(o.QueueSize), sdktrace.WithMaxExportBatchSize(min(batchSize, o.QueueSize)),
		sdktrace.WithBatchTimeout(batchDelay), sdktrace.WithExportTimeout(o.Timeout))
	return q
}

var errQueueFull = errors.New("too many spans are waiting")

// OnEnd queues a finished span without blocking.
func (q *queue) OnEnd(s sdktrace.ReadOnlySpan) {
	if !s.SpanContext().IsSampled() {
		return
	}
	if q.waiting.Add(1) > q.most {
		q.waiting.Add(-1)
		q.dropped.Add(1)
		q.lost(errQueueFull)
		return
	}
	q.SpanProcessor.OnEnd(s)
}

// lost warns about lost spans, at most once per warnEvery.
func (q *queue) lost(err error) {
	now := time.Now().UnixNano()
	last := q.warned.Load()
	if q.warn == nil || (last != 0 && now-last < int64(warnEvery)) || !q.warned.CompareAndSwap(last, now) {
		return
	}
	q.warn("trace spans were lost; the metrics count them", err)
}

func (q *queue) stats() Stats {
	return Stats{
		Exported: q.exported.Load(), Dropped: q.dropped.Load(), Failed: q.failed.Load(), Waiting: q.waiting.Load(),
	}
}

// counted is a span exporter that updates the counters of a queue.
type counted struct {
	sdktrace.SpanExporter
	queue *queue
}

// ExportSpans sends spans. Errors are counted and not returned, because OpenTelemetry's error handler is global.
func (c *counted) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	err := c.SpanExporter.ExportSpans(ctx, spans)
	n := len(spans)
	c.queue.waiting.Add(-int64(n))
	if err != nil {
		c.queue.failed.Add(uint64(n))
		c.queue.lost(err)
		return nil
	}
	c.queue.exported.Add(uint64(n))
	return nil
}
