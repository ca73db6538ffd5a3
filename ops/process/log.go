package process

import (
	"io"
	"time"

	"github.com/pairdb/coordinator/ops/internal/ctxio"
	"github.com/pairdb/coordinator/ops/internal/telemetry/logging"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/telemetry/tracing"
)

// newLoggingProcess returns a process whose log is flushed after everything else is closed.
func newLoggingProcess(o logging.Options) (*process, error) {
	log, err := logging.New(o)
	if err != nil {
		return nil, err
	}
	p := newProcess(log)
	p.output = log
	p.onClose("log", func() error {
		log.Flush()
		return nil
	})
	return p, nil
}

// captureLibraries keeps libraries from writing to standard error, which may block. It changes global state, and so is
// only for a process that has the program to itself.
func (p *process) captureLibraries() {
	p.output.CaptureLibraries()
	tracing.UseStandardLogger()
}

// measureLog adds the dropped lines to the metrics. The prefix is coordinator or storage.
func (p *process) measureLog(page *metrics.Page, prefix string) {
	page.Counter(prefix+"_log_dropped_lines_total",
		"Lines that the process's log lacks, because its reader was too slow or its output failed.", p.output.Dropped)
}

// printTimeout limits how long a stalled reader of standard output can keep the process from noticing a signal.
const printTimeout = 5 * time.Second

// print writes a text to standard output. It follows the queued lines of the log, which may go to the same terminal.
func (p *process) print(stdout io.Writer, text []byte) error {
	p.output.Flush()
	return ctxio.WriteWithin(printTimeout, stdout, text)
}
