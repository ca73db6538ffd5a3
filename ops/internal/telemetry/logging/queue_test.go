package logging

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/entry/writelog"
)

// reader is the output of a log. Each write first calls before.
type reader struct {
	before func() error

	mu   sync.Mutex
	text bytes.Buffer
}

func (r *reader) Write(b []byte) (int, error) {
	if err := r.before(); err != nil {
		return 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(b)
}

// tally counts the lines of a log.
type tally struct {
	requests, reported int // reported is the sum of the reports of dropped lines.
	entries            int
	writes, inHoles    int
}

func (r *reader) tally(t *testing.T) (sum tally) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	for text := range bytes.Lines(r.text.Bytes()) {
		var line struct {
			Message        string `json:"@message"`
			Target, Key    string
			Lines, Dropped int
		}
		must.Succeed(t, json.Unmarshal(text, &line))
		sum.reported += line.Lines
		sum.inHoles += line.Dropped
		switch {
		case line.Message == "request":
			sum.requests++
		case line.Target != "":
			sum.entries++
		case line.Key != "":
			sum.writes++
		}
	}
	return sum
}

func logTo(t *testing.T, before func() error) (*Log, *reader) {
	t.Helper()
	r := &reader{before: before}
	return must.Value(New(Options{Level: "info", Format: "json", Output: r}))(t), r
}

// stalledLog returns a log whose reader waits until resume is called.
func stalledLog(t *testing.T) (_ *Log, _ *reader, resume func()) {
	t.Helper()
	resumed := make(chan error)
	log, r := logTo(t, func() error { return <-resumed })
	return log, r, func() { close(resumed) }
}

func slowly(pause time.Duration) func() error {
	return func() error {
		time.Sleep(pause)
		return nil
	}
}

// flood logs twice as much as the queue takes.
func flood(log *Log) (lines int) {
	const lineBytes = 16 << 10
	lines = 2 * ordinaryRoom / lineBytes
	for range lines {
		log.Info("request", "key", strings.Repeat("k", lineBytes))
	}
	return lines
}

func TestStalledReaderCostsLinesThatAreCountedAndReported(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		log, r, resume := stalledLog(t)
		lines := flood(log)
		dropped := int(log.Dropped())
		resume()
		log.Flush()

		want := tally{requests: lines - dropped, reported: dropped}
		if got := r.tally(t); got != want || dropped < lines/2 || dropped == lines {
			t.Errorf("of %d lines, got %+v, want %+v", lines, got, want)
		}
	})
}

func TestLinesThatTheOutputRefusesAreReportedLater(t *testing.T) {
	failure := errors.New("disk full")
	log, r := logTo(t, func() error { return failure })
	log.Info("request")
	log.Flush()
	failure = nil
	log.Info("request")
	log.Flush()
	if got := r.tally(t); got != (tally{requests: 1, reported: 1}) {
		t.Errorf("got %+v", got)
	}
}

func TestFlushWaitsForASlowReader(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		log, r := logTo(t, slowly(time.Second))
		const lines = int(2 * stallTimeout / time.Second)
		for range lines {
			log.Info("request")
		}
		log.Flush()
		if got := r.tally(t); got.requests != lines {
			t.Errorf("%d of %d lines are written", got.requests, lines)
		}
	})
}

func TestFlushGivesUpOnAStalledReader(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		log, _, resume := stalledLog(t)
		defer resume()
		log.Info("request")
		began := time.Now()
		log.Flush()
		if took := time.Since(began); took != stallTimeout {
			t.Errorf("the flush took %v", took)
		}
	})
}

func TestEntryOfTheAuditLogOutlastsAStallAndAFlood(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		log, r, resume := stalledLog(t)
		flood(log)
		written := NewAudit(log, nil).Record(AuditEntry{Target: strings.Repeat("t", 32<<10)})

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := written(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("during the stall: got %v, want a timeout", err)
		}
		resume()
		must.Succeed(t, written(t.Context()))
		if got := r.tally(t); got.entries != 1 {
			t.Errorf("got %+v", got)
		}
	})
}

func TestEntriesBeyondTheQueueAreCounted(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		log, _, resume := stalledLog(t)
		defer resume()
		audit := NewAudit(log, nil)
		entry := AuditEntry{Target: strings.Repeat("t", auditRoom/2)}
		audit.Record(entry)
		if err := audit.Record(entry)(t.Context()); !errors.Is(err, errQueueFull) || audit.Dropped() != 1 {
			t.Errorf("got %v, and %d dropped entries", err, audit.Dropped())
		}
	})
}

func addWrites(audit *Audit, lines int) *writelog.Log {
	writes := writelog.New(audit.WriteLines, time.Now)
	for range lines {
		writes.Add(&writelog.Line{Tenant: "shop", Key: strings.Repeat("k", 1000), Outcome: writelog.OK})
	}
	return writes
}

func TestExitWritesOrMarksEveryLineOfTheLogOfWrites(t *testing.T) {
	const lines = 300
	for pause, complete := range map[time.Duration]bool{100 * time.Millisecond: true, 400 * time.Millisecond: false} {
		virtualtime.Test(t, func(t *testing.T) {
			log, r := logTo(t, slowly(pause))
			audit := NewAudit(log, nil)
			err := audit.CloseWriteLog(addWrites(audit, lines))
			log.Flush()

			got := r.tally(t)
			if got.writes+got.inHoles < lines || (got.inHoles == 0) != complete || (err == nil) != complete {
				t.Errorf("with %v for each write: got %+v and the error %v", pause, got, err)
			}
			time.Sleep(time.Hour) // The output takes the remaining lines, which ends its goroutine.
		})
	}
}

func TestStalledFileHoldsUpNeitherReloadNorExit(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "audit.jsonl")
		file := must.Value(OpenAudit(path))(t)
		// A real write that blocks would stop virtual time.
		resumed := make(chan error)
		defer close(resumed)
		file.queue.add(&job{run: func() error { return <-resumed }, done: func(error) {}}, anyRoom)

		log, r := logTo(t, slowly(0))
		audit := NewAudit(log, file)
		audit.Record(AuditEntry{Target: "shop"})
		writes := addWrites(audit, 3)
		if err := file.Reload(); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("reload: got %v, want a timeout", err)
		}
		if err := audit.CloseWriteLog(writes); err == nil {
			t.Error("the log of writes is closed without an error")
		}
		must.Succeed(t, file.Close())
		log.Flush()

		if got := r.tally(t); got != (tally{entries: 1, inHoles: 3}) {
			t.Errorf("the process's log has %+v, want the entry and the report", got)
		}
		if text := must.Value(os.ReadFile(path))(t); len(text) > 0 {
			t.Errorf("the stalled file has %q", text)
		}
	})
}
