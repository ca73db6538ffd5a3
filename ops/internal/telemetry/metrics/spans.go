package metrics

import "github.com/pairdb/coordinator/ops/internal/telemetry/tracing"

// Spans adds the trace span counts of the process "coordinator" or "storage". Each scrape runs the quick callback.
func (p *Page) Spans(process string, read func() tracing.Stats) {
	p.Collect(func(w *Writer) {
		s := read()
		w.Counter(process+"_spans_exported_total", "Spans that the trace collector accepted.", s.Exported)
		dropped := w.family(process+"_spans_dropped_total", "counter",
			"Spans that were lost because too many were waiting or the collector did not accept them.")
		dropped.sample("", s.Dropped, `reason="queue_full"`)
		dropped.sample("", s.Failed, `reason="not_accepted"`)
	})
}
