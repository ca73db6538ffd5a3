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
	p.Counter(process+"_spans_exported_total", "Spans that the trace collector accepted.", func() uint64 {
		return read().Exported
	})
	dropped := process + "_spans_dropped_total"
	p.add(family{dropped, "counter",
		"Spans that were lost because too many were waiting or the collector did not accept them.", func(w *writer) {
			s := read()
			w.count(dropped, label("reason", "queue_full"), s.Dropped)
			w.count(dropped, label("reason", "not_accepted"), s.Failed)
		}})
	p.Gauge(process+"_spans_waiting", "Spans waiting to be sent.", func() float64 { return float64(read().Waiting) })
}
