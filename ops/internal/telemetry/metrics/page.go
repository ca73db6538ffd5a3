// Package metrics counts events of a process, and writes the counts in
// the Prometheus text format.
//
// Counting takes no lock, and allocates only for new label values. The
// number of label values that come from outside is limited. The rest is counted
// as "other".
package metrics

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// Page is the set of metrics that a scrape returns. The zero Page is empty and safe for concurrent use.
type Page struct {
	mu         sync.Mutex
	collectors []func(*Writer)
}

// Collect adds metrics that no other collector writes. Each scrape calls write once, from any goroutine.
func (p *Page) Collect(write func(*Writer)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.collectors = append(p.collectors, write)
}

// Gauge adds a value that can go up and down. Each scrape calls read, from any goroutine.
// The function read must be quick and must not use the Page.
func (p *Page) Gauge(name, help string, read func() float64) {
	p.Collect(func(w *Writer) { w.Gauge(name, help, read()) })
}

// Counter adds a value that only goes up. The name ends in _total. Each scrape runs the callback, as with Gauge.
func (p *Page) Counter(name, help string, read func() uint64) {
	p.Collect(func(w *Writer) { w.Counter(name, help, read()) })
}

// Outcomes adds a counter with the label "outcome". Each scrape runs the callback, as with Gauge.
func (p *Page) Outcomes(name, help string, read func() map[string]uint64) {
	p.Collect(func(w *Writer) {
		counts := read()
		for _, outcome := range slices.Sorted(maps.Keys(counts)) {
			w.Counter(name, help, counts[outcome], label("outcome", outcome))
		}
	})
}

// Write appends the page in the Prometheus text format, ordered by name.
func (p *Page) Write(dst []byte) []byte { return p.write(dst, false) }

func (p *Page) write(dst []byte, hidesTenants bool) []byte {
	p.mu.Lock()
	collectors := p.collectors
	p.mu.Unlock()
	w := Writer{families: map[string]*family{}, hidesTenants: hidesTenants}
	for _, write := range collectors {
		write(&w)
	}
	for _, name := range slices.Sorted(maps.Keys(w.families)) {
		dst = append(dst, w.families[name].Bytes()...)
	}
	return dst
}

// ServeHTTP serves the whole page.
func (p *Page) ServeHTTP(w http.ResponseWriter, _ *http.Request) { p.serve(w, false) }

// Restricted returns a handler that serves the series which name a tenant only if seesTenants accepts the request.
// Any other request still gets the rest, so that an expired token does not silence the alerts on the cluster.
func (p *Page) Restricted(seesTenants func(*http.Request) bool) http.Handler {
	p.Collect(func(w *Writer) {
		hidden := 0.0
		if w.hidesTenants {
			hidden = 1
		}
		w.Gauge("coordinator_tenant_series_hidden",
			"1 if this scrape lacks the series of tenants, because it has no valid token with the role monitor.",
			hidden)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, !seesTenants(r)) })
}

func (p *Page) serve(w http.ResponseWriter, hidesTenants bool) {
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	_, _ = w.Write(p.write(nil, hidesTenants)) // Write fails only if the client is gone.
}

// tenantLabel is the name of every label whose value names tenants.
const tenantLabel = "tenant"

// Writer gathers the samples of one scrape, in any order, and groups them by family.
type Writer struct {
	families     map[string]*family
	hidesTenants bool // hidesTenants drops the samples that have the tenantLabel.
}

// Gauge writes a value that can go up and down. Labels have the form NAME="VALUE".
func (w *Writer) Gauge(name, help string, value float64, labels ...string) {
	w.family(name, "gauge", help).sample("", value, labels...)
}

// Counter writes a value that only goes up. The name ends in _total, and labels are as for Gauge.
func (w *Writer) Counter(name, help string, value uint64, labels ...string) {
	w.family(name, "counter", help).sample("", value, labels...)
}

// seconds writes a counter that is not a whole number.
func (w *Writer) seconds(name, help string, value float64, labels ...string) {
	w.family(name, "counter", help).sample("", value, labels...)
}

// family returns the family of a name, which the first call begins.
func (w *Writer) family(name, kind, help string) *family {
	f := w.families[name]
	if f == nil {
		f = &family{name: name, hidesTenants: w.hidesTenants}
		fmt.Fprintf(f, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, kind)
		w.families[name] = f
	}
	return f
}

// family is the text of a Prometheus metric family: the help, the type, and all samples of one name.
type family struct {
	name         string
	hidesTenants bool
	bytes.Buffer
}

// sample adds a line with a number. The suffix follows the family's name, as in a histogram.
func (f *family) sample(suffix string, value any, labels ...string) {
	if len(labels) > 0 {
		suffix += "{" + strings.Join(labels, ",") + "}"
	}
	if f.hidesTenants && strings.Contains(suffix, tenantLabel+`="`) {
		return
	}
	fmt.Fprintln(f, f.name+suffix, value)
}

var labelEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// label formats NAME="VALUE".
func label(name, value string) string {
	return name + `="` + labelEscapes.Replace(strings.ToValidUTF8(value, "\uFFFD")) + `"`
}
