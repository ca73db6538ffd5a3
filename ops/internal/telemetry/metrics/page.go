// Package metrics counts events of a process, and writes the counts in
// the Prometheus text format.
//
// Counting takes no lock, and allocates only for new label values. The
// number of label values that come from outside is limited. The rest is counted
// as "other".
package metrics

import (
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/pairdb/coordinator/coord"
)

// Page is the set of metric families that a scrape returns. The zero Page is empty and safe for concurrent use.
type Page struct {
	mu       sync.Mutex
	families []family // families is sorted by name.
}

// family is a Prometheus metric family: all samples of one name, with the help text and the type.
type family struct {
	name, kind, help string
	write            func(*writer)
}

// add registers a family, and replaces a family of the same name.
func (p *Page) add(f family) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i, found := slices.BinarySearchFunc(p.families, f.name, func(f family, name string) int {
		return strings.Compare(f.name, name)
	})
	if found {
		p.families[i] = f
		return
	}
	p.families = slices.Insert(p.families, i, f)
}

// Gauge adds a value that can go up and down. Each scrape calls read, from any goroutine.
// The function read must be quick and must not use the Page.
func (p *Page) Gauge(name, help string, read func() float64) {
	p.add(family{name, "gauge", help, func(w *writer) { w.sample(name, "", read()) }})
}

// Counter adds a value that only goes up. The name ends in _total. Each scrape runs the callback, as with Gauge.
func (p *Page) Counter(name, help string, read func() uint64) {
	p.add(family{name, "counter", help, func(w *writer) { w.count(name, "", read()) }})
}

// Outcomes adds a counter with the label "outcome". Each scrape runs the callback, as with Gauge.
func (p *Page) Outcomes(name, help string, read func() map[string]uint64) {
	p.add(family{name, "counter", help, func(w *writer) {
		counts := read()
		for _, outcome := range slices.Sorted(maps.Keys(counts)) {
			w.count(name, `outcome="`+outcome+`"`, counts[outcome])
		}
	}})
}

// Write appends the page in the Prometheus text format, ordered by name.
func (p *Page) Write(dst []byte) []byte {
	p.mu.Lock()
	families := slices.Clone(p.families)
	p.mu.Unlock()
	w := writer{buf: dst, dependencies: map[string][]Dependency{}}
	for _, f := range families {
		start := len(w.buf)
		w.text("# HELP ", f.name, " ", f.help, "\n# TYPE ", f.name, " ", f.kind, "\n")
		head := len(w.buf)
		f.write(&w)
		if len(w.buf) == head { // A family without samples is omitted.
			w.buf = w.buf[:start]
		}
	}
	return w.buf
}

// ServeHTTP serves the page.
func (p *Page) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	_, _ = w.Write(p.Write(nil)) // Write fails only if the client is gone.
}

// writer renders one scrape of a Page.
type writer struct {
	buf     []byte
	process map[string][]string // process caches the result of readProcess.

	// The remaining fields cache values that several families share during one scrape.
	stored       *coord.NodeStats
	dependencies map[string][]Dependency
}

func (w *writer) text(parts ...string) {
	for _, part := range parts {
		w.buf = append(w.buf, part...)
	}
}

// open writes the name and the labels of a sample. The labels must already have the form NAME="VALUE".
func (w *writer) open(name, labels string) {
	w.text(name)
	if labels != "" {
		w.text("{", labels, "}")
	}
	w.text(" ")
}

func (w *writer) sample(name, labels string, value float64) {
	w.open(name, labels)
	w.buf = strconv.AppendFloat(w.buf, value, 'g', -1, 64)
	w.text("\n")
}

func (w *writer) count(name, labels string, value uint64) {
	w.open(name, labels)
	w.buf = strconv.AppendUint(w.buf, value, 10)
	w.text("\n")
}

var labelEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// label formats NAME="VALUE".
func label(name, value string) string {
	return name + `="` + labelEscapes.Replace(strings.ToValidUTF8(value, "\uFFFD")) + `"`
}
