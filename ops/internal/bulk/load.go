package bulk

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/pairdb/coordinator/ops/internal/ctxio"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
)

// MaxReportedErrors limits the failed records that a load reports one by one. It reports every duplicate.
const MaxReportedErrors = 20

// LoadOptions configure Load.
type LoadOptions struct {
	Tenant         string
	Consistency    string // Consistency is the level of the writes; empty selects the coordinator's default.
	IdempotencyKey string // IdempotencyKey, if not empty, is sent with every write.
	Concurrency    int    // Concurrency is the number of writes in flight, at least 1.
	MaxErrors      int64  // MaxErrors stops the load after this many failed records; 0 means no limit.

	Key *KeyTemplate // Key, if not nil, says that the input has documents, and not the lines of a dump.
	CSV bool         // CSV says that the documents are the rows of CSV, and not JSON.

	// Numbers, Booleans and JSONCells name the columns of CSV whose cells are not text.
	Numbers, Booleans, JSONCells []string
	DecimalComma                 bool // DecimalComma says that the cells of Numbers look like 1.234,5.

	warn func(line int, text string) // warn is told where a table could be read in another way. Load sets it.
}

// LoadResult is the result of a load.
type LoadResult struct {
	Records int64   `json:"records"`
	Bytes   int64   `json:"bytes"`
	Failed  int64   `json:"failed"`
	Seconds float64 `json:"seconds"`
}

// Load streams the records of input to the cluster. Of two documents with one key, the later one fails.
// In a dump, each line names its key on purpose, and the later one wins.
// Once writing has begun, Load returns a result even with an error.
func Load(
	ctx context.Context, conn *remote.Conn, input io.Reader, opts LoadOptions, reporter progress.Reporter,
) (*LoadResult, error) {
	opts.warn = func(line int, text string) { reporter.Printf("warning: line %d: %s", line, text) }
	l := &loader{opts: opts, reporter: reporter, keys: newFirstLines()}
	l.start(ctx, conn, opts.Concurrency, opts.Concurrency, l.write)
	defer l.stop(nil)
	hide := reporter.Show(&l.Tally)
	err := readRecords(ctxio.Reader(l.ctx, input), opts, l.add)
	l.finish()
	err = cmp.Or(context.Cause(l.ctx), err)
	if failed := l.Failed.Load(); err == nil && failed > 0 {
		err = fmt.Errorf("%d records were not loaded", failed)
	}
	hide()
	reporter.Printf("%s", &l.Tally)
	return &LoadResult{l.Records.Load(), l.Bytes.Load(), l.Failed.Load(), time.Since(l.Start).Seconds()}, err
}

// loader writes records. Each key belongs to one worker, so lines with the same key are written in input order.
type loader struct {
	feeder
	reporter progress.Reporter
	opts     LoadOptions
	keys     *firstLines
}

// add is a recordSink. It passes an entry to the worker for its key, and fails once the load has ended.
func (l *loader) add(line int, e Entry, fault error) error {
	if fault == nil && l.opts.Key != nil {
		fault = l.keys.claim(e.Key, line)
	}
	if fault != nil {
		l.fail(line, fault)
		return l.ctx.Err()
	}
	e.line = line
	return l.feed(e)
}

func (l *loader) write(e *Entry) {
	request := e.request(l.opts.Consistency)
	request.Tenant = l.opts.Tenant
	request.IdempotencyKey = l.opts.IdempotencyKey
	if err := l.send(e, request); err != nil && l.ctx.Err() == nil {
		l.fail(e.line, err)
	}
}

// fail counts a record that was not loaded, and prints the error, as far as MaxReportedErrors permits.
func (l *loader) fail(line int, err error) {
	n := l.countFailure(err)
	if n <= MaxReportedErrors {
		l.reporter.Printf("line %d: %s", line, l.writer.conn.Describe(err))
	}
	if l.opts.MaxErrors > 0 && n >= l.opts.MaxErrors {
		l.stop(fmt.Errorf("stopped after %d failed records", n))
	}
}
