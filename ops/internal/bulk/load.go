package bulk

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/ctxio"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
)

const (
	// maxLoadBytes limits the values that Load keeps in memory.
	maxLoadBytes = 256 << 20
	// queuedRecords limits the records that wait for one worker.
	queuedRecords = 16
	// MaxReportedErrors limits the failed records that a load reports one by one.
	MaxReportedErrors = 20
)

// LoadOptions configure Load.
type LoadOptions struct {
	Tenant         string
	Consistency    string // Consistency is the level of the writes; empty selects the coordinator's default.
	IdempotencyKey string // IdempotencyKey, if not empty, is sent with every write.
	Concurrency    int    // Concurrency is the number of writes in flight, at least 1.
	MaxErrors      int64  // MaxErrors stops the load after this many failed records; 0 means no limit.
}

// LoadResult is the result of a load.
type LoadResult struct {
	Records int64   `json:"records"`
	Bytes   int64   `json:"bytes"`
	Failed  int64   `json:"failed"`
	Seconds float64 `json:"seconds"`
}

// Load reads JSON lines from input, and writes the keys to the cluster. If a key occurs twice, the later line wins.
// Once writing has begun, Load returns a result even with an error.
func Load(
	ctx context.Context, conn *remote.Conn, input io.Reader, opts LoadOptions, reporter progress.Reporter,
) (_ *LoadResult, err error) {
	l := &loader{
		conn: conn, writer: newWriter(conn, opts.Concurrency), opts: opts, reporter: reporter,
		memory: semaphore.NewWeighted(maxLoadBytes), seed: maphash.MakeSeed(),
	}
	ctx, l.stop = context.WithCancelCause(ctx)
	defer l.stop(nil)
	l.Start = time.Now()
	hide := reporter.Show(&l.Tally)
	err = l.run(ctx, &lines{r: bufio.NewReaderSize(ctxio.Reader(ctx, input), 1<<16)}, opts.Concurrency)
	hide()
	reporter.Printf("%s", &l.Tally)
	return &LoadResult{l.Records.Load(), l.Bytes.Load(), l.Failed.Load(), time.Since(l.Start).Seconds()}, err
}

// loader writes records. Each key belongs to one worker, so lines with the same key are written in input order.
type loader struct {
	progress.Tally
	conn     *remote.Conn
	writer   *writer
	reporter progress.Reporter
	memory   *semaphore.Weighted // memory limits the bytes of lines that are read but not yet written.
	opts     LoadOptions
	stop     context.CancelCauseFunc
	seed     maphash.Seed
}

type loadRecord struct {
	Entry
	line   int
	weight int64 // weight is the record's share of the semaphore loader.memory, in bytes.
}

func (l *loader) run(ctx context.Context, input *lines, concurrency int) error {
	queues := make([]chan loadRecord, concurrency)
	var workers sync.WaitGroup
	for i := range queues {
		queues[i] = make(chan loadRecord, queuedRecords)
		workers.Go(func() {
			for r := range queues[i] {
				l.write(ctx, r)
				l.memory.Release(r.weight)
			}
		})
	}
	err := l.read(ctx, input, queues)
	for _, queue := range queues {
		close(queue)
	}
	workers.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if failed := l.Failed.Load(); err == nil && failed > 0 {
		return fmt.Errorf("%d records were not loaded", failed)
	}
	return err
}

// read passes each record to the worker for the record's key, until the input or ctx ends.
func (l *loader) read(ctx context.Context, input *lines, queues []chan loadRecord) error {
	for {
		line, err := input.next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, errLineTooLong):
			l.fail(input.number, err)
			continue
		case err != nil:
			return fmt.Errorf("read line %d: %w", input.number, err)
		case len(line) == 0:
			continue
		}
		e, err := decodeRecord(line)
		if err != nil {
			l.fail(input.number, err)
			continue
		}
		r := loadRecord{e, input.number, weight(&e)}
		if err := l.memory.Acquire(ctx, r.weight); err != nil {
			return err
		}
		select {
		case queues[maphash.String(l.seed, r.Key)%uint64(len(queues))] <- r:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *loader) write(ctx context.Context, r loadRecord) {
	if ctx.Err() != nil {
		return
	}
	request := r.request(l.opts.Consistency)
	request.Tenant, request.IdempotencyKey = l.opts.Tenant, l.opts.IdempotencyKey
	if err := l.writer.write(ctx, request); err != nil {
		if ctx.Err() != nil {
			return // A write that fails because the load was stopped is not reported as a failed record.
		}
		if failsAll(err) {
			l.stop(err)
			return
		}
		l.fail(r.line, errors.New(l.conn.Describe(err).String()))
		return
	}
	l.Records.Add(1)
	l.Bytes.Add(r.weight)
}

// fail counts a record that was not loaded, and prints the first MaxReportedErrors errors.
func (l *loader) fail(line int, err error) {
	n := l.Failed.Add(1)
	if n <= MaxReportedErrors {
		l.reporter.Printf("line %d: %v", line, err)
	}
	if l.opts.MaxErrors > 0 && n >= l.opts.MaxErrors {
		l.stop(fmt.Errorf("stopped after %d failed records", n))
	}
}

// failsAll reports whether every other record would get the same error.
func failsAll(err error) bool {
	s := status.Convert(err)
	switch reason, _ := remote.Details(s); reason {
	case "TENANT_NOT_FOUND", "UNAUTHENTICATED", "FORBIDDEN":
		return true
	case "":
		return s.Code() == codes.Unavailable // No coordinator is reachable.
	}
	return false
}
