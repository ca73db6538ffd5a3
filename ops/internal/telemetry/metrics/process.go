package metrics

import (
	"bytes"
	"runtime"
	"strings"

	"github.com/VictoriaMetrics/metrics"
)

// processFamilies describe the Go runtime and the operating
// system's view of the process. Common dashboards know these names.
var processFamilies = map[string]struct{ kind, help string }{
	"go_goroutines":                   {"gauge", "Number of goroutines."},
	"go_threads":                      {"gauge", "Number of operating system threads."},
	"go_gomaxprocs":                   {"gauge", "Maximum number of threads that run Go code at once."},
	"go_memstats_alloc_bytes":         {"gauge", "Bytes in heap objects, including garbage that is not collected yet."},
	"go_memstats_alloc_bytes_total":   {"counter", "Bytes allocated on the heap since the start."},
	"go_memstats_mallocs_total":       {"counter", "Heap objects allocated since the start."},
	"go_memstats_frees_total":         {"counter", "Heap objects freed since the start."},
	"go_memstats_heap_inuse_bytes":    {"gauge", "Bytes in heap spans in use."},
	"go_memstats_heap_idle_bytes":     {"gauge", "Bytes in idle heap spans."},
	"go_memstats_heap_released_bytes": {"gauge", "Bytes of the heap returned to the operating system."},
	"go_memstats_heap_objects":        {"gauge", "Number of heap objects."},
	"go_memstats_stack_inuse_bytes":   {"gauge", "Bytes in stacks."},
	"go_memstats_next_gc_bytes":       {"gauge", "Heap size at which the next garbage collection starts."},
	"go_memlimit_bytes":               {"gauge", "Memory limit of the Go runtime."},
	"go_memstats_sys_bytes":           {"gauge", "Bytes obtained from the operating system."},
	"go_gc_duration_seconds":          {"summary", "Pauses caused by garbage collection."},
	"process_cpu_seconds_total":       {"counter", "CPU time used, user and system."},
	"process_resident_memory_bytes":   {"gauge", "Resident memory."},
	"process_virtual_memory_bytes":    {"gauge", "Virtual memory."},
	"process_open_fds":                {"gauge", "Open file descriptors."},
	"process_max_fds":                 {"gauge", "Maximum number of open file descriptors."},
	"process_start_time_seconds":      {"gauge", "Start time of the process in Unix seconds."},
}

// Process adds the Go runtime, the process and the build to the page. Call Process before GOMAXPROCS is changed.
func (p *Page) Process(version, commit string) {
	labels := label("version", version) + "," + label("commit", commit) + "," + label("go_version", runtime.Version())
	processors := float64(runtime.GOMAXPROCS(0))
	p.Collect(func(w *Writer) {
		w.Gauge("coordinator_build_info", "Always 1. The labels describe the build.", 1, labels)
		w.Gauge("go_info", "Always 1. The label is the Go version.", 1, label("version", runtime.Version()))
		w.Gauge("go_available_processors",
			"Processors that the process may use; go_gomaxprocs is how many it does use at present.", processors)
		w.process()
	})
}

// process writes those of processFamilies that the platform provides.
func (w *Writer) process() {
	var page bytes.Buffer
	metrics.WriteProcessMetrics(&page)
	for line := range strings.Lines(page.String()) {
		name := line[:max(strings.IndexAny(line, "{ "), 0)]
		name = strings.TrimSuffix(strings.TrimSuffix(name, "_sum"), "_count")
		if f, ok := processFamilies[name]; ok {
			w.family(name, f.kind, f.help).WriteString(line)
		}
	}
}
