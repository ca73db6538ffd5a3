// Package logging creates the process's log, the request log and the audit log.
//
// Nobody who logs waits for the output. Lines pass through a bounded queue, and those that are lost are counted.
package logging

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
)

// Options configure a Log.
type Options struct {
	Level  string // Level is trace, debug, info, warn or error.
	Format string // Format is "json" for one object per line, or "text" for people.
	Output io.Writer
}

var (
	levels  = []string{"trace", "debug", "info", "warn", "error"}
	formats = []string{"json", "text"}
)

// Log is the log of a process, and is safe for concurrent use. A line is dropped if the queue is full, or if the
// output fails. Once the output works again, a further line says how many are missing.
type Log struct {
	hclog.Logger
	options Options
	queue   queue

	dropped   atomic.Uint64
	reported  atomic.Uint64 // reported is the part of dropped that the output has been told.
	reporting atomic.Bool   // reporting is set while a report of dropped lines is in the queue.
}

// New returns a Log that passes whole messages to Output.Write, never concurrently. The caller must call Log.Flush
// before the process ends. The error for an unknown level or format lists the valid choices.
func New(o Options) (*Log, error) {
	if !slices.Contains(levels, o.Level) {
		return nil, fmt.Errorf("log level %q is unknown; use one of %s", o.Level, strings.Join(levels, ", "))
	}
	if !slices.Contains(formats, o.Format) {
		return nil, fmt.Errorf("log format %q is unknown; use one of %s", o.Format, strings.Join(formats, ", "))
	}
	l := &Log{options: o}
	l.Logger = l.newLogger(l, hclog.LevelFromString(o.Level))
	return l, nil
}

func (l *Log) newLogger(w io.Writer, level hclog.Level) hclog.Logger {
	if l.options.Format == "text" {
		w = quoteEscaper{w}
	}
	return hclog.New(&hclog.LoggerOptions{
		Name:               "coordinator",
		Level:              level,
		Output:             w,
		JSONFormat:         l.options.Format == "json",
		JSONEscapeDisabled: true, // The log is not HTML, and keys may contain < and &.
	})
}

// quoteEscaper escapes the quotes in values with line breaks, which hclog writes behind bars and leaves as they are.
// A client's key could otherwise pass for a line of the log of writes, which an undo believes.
type quoteEscaper struct{ io.Writer }

func (w quoteEscaper) Write(message []byte) (int, error) {
	escaped := make([]byte, 0, len(message))
	for line := range bytes.Lines(message) {
		if bytes.HasPrefix(line, []byte("  | ")) {
			line = bytes.ReplaceAll(line, []byte(`"`), []byte(`\"`))
		}
		escaped = append(escaped, line...)
	}
	_, err := w.Writer.Write(escaped)
	return len(message), err
}

// Write queues a message that is formatted already. It never fails.
func (l *Log) Write(message []byte) (int, error) {
	l.add(bytes.Clone(message), ordinaryRoom, func(error) {})
	return len(message), nil
}

// Dropped returns how many messages were dropped since the start.
func (l *Log) Dropped() uint64 { return l.dropped.Load() }

// Flush waits until the queue is empty. It gives up if the output takes nothing for 5 s, or needs more than 15 s.
func (l *Log) Flush() { l.queue.flush() }

// format returns a message in the format of the log, whatever the log's level.
func (l *Log) format(level hclog.Level, text string, fields ...any) []byte {
	var message bytes.Buffer
	l.newLogger(&message, hclog.Trace).Log(level, text, fields...)
	return message.Bytes()
}

// add queues a message, and calls done as job.done says.
func (l *Log) add(message []byte, room int, done func(error)) {
	l.queue.add(l.writing(message, func(err error) {
		if err != nil {
			l.dropped.Add(1)
		} else {
			l.reportDropped()
		}
		done(err)
	}), room)
}

func (l *Log) writing(message []byte, done func(error)) *job {
	write := func() error {
		_, err := l.options.Output.Write(message)
		return err
	}
	return &job{bytes: len(message), run: write, done: done}
}

// reportDropped queues a line with the number of dropped messages. The end of the queue is where they are missing.
func (l *Log) reportDropped() {
	dropped := l.dropped.Load()
	reported := l.reported.Load()
	// An output that is always too slow would otherwise get a report for each line.
	if dropped == reported || l.reporting.Load() {
		return
	}

	l.reporting.Store(true) // Only the queue's goroutine gets here.
	report := l.format(hclog.Warn, "log lines were dropped, because the output was too slow or failed",
		"lines", dropped-reported)
	l.queue.add(l.writing(report, func(err error) {
		l.reporting.Store(false)
		if err == nil {
			l.reported.Store(dropped)
			l.reportDropped()
		}
	}), anyRoom)
}
