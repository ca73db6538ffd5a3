package metrics

// Spans counts the trace spans of a process.
type Spans struct {
	Exported uint64
	Dropped  uint64 // Dropped counts the spans lost to a full queue.
	Failed   uint64 // Failed counts the spans that the collector did not accept.
	Waiting  int64
}

// Spans adds the trace span counts of the process "coordinator" or "storage". Each scrape runs the quick callback.
func (p *Page) Spans(process string, read func() Spans) {
	p.Collect(func(w *Writer) {
		s := read()
		w.Counter(process+"_spans_exported_total", "Spans that the trace collector accepted.", s.Exported)
		dropped := w.family(process+"_spans_dropped_total", "counter",
			"Spans that were lost because too many were waiting or the collector did not accept them.")
		dropped.sample("", s.Dropped, `reason="queue_full"`)
		dropped.sample("", s.Failed, `reason="not_accepted"`)
		w.Gauge(process+"_spans_waiting", "Spans waiting to be sent.", float64(s.Waiting))
	})
}
