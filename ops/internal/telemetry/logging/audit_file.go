package logging

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"
)

// AuditFile is the file of an Audit, with one JSON object per line. An AuditFile is safe for concurrent use.
type AuditFile struct {
	path  string
	queue queue // queue runs everything that may block on the file.

	file   atomic.Pointer[os.File]
	cutOff bool // cutOff is set if the last write has ended within a line.
}

// OpenAudit opens a file for appending. A missing file is created, readable only by the owner.
func OpenAudit(path string) (*AuditFile, error) {
	f := &AuditFile{path: path}
	if err := f.open(); err != nil {
		return nil, err
	}
	return f, nil
}

func (f *AuditFile) open() error {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open audit log: %w", err)
	}
	old := f.file.Swap(file)
	if old == nil {
		return nil
	}
	return old.Close()
}

const (
	// reopenTimeout keeps a stalled file from holding up the reloading of certificates, and the shutdown.
	reopenTimeout = 2 * time.Second
	// reopenBytes is what a reopening counts in the queue, so that repeated attempts cannot fill the memory.
	reopenBytes = 256
)

// Reload reopens the file after the queued lines, so that another program can rotate the log.
func (f *AuditFile) Reload() error {
	reopened := newResult()
	f.queue.add(&job{bytes: reopenBytes, run: f.open, done: reopened.set}, auditRoom)
	ctx, cancel := context.WithTimeout(context.Background(), reopenTimeout)
	defer cancel()
	if err := reopened.await(ctx); err != nil {
		return fmt.Errorf("reopen %s: %w", f.path, err)
	}
	return nil
}

// Paths returns no files to watch, because the log changes with every line. Only SIGHUP reopens the log.
func (f *AuditFile) Paths() []string { return nil }

// add queues whole lines, and calls done as job.done says.
func (f *AuditFile) add(lines []byte, room int, done func(error)) {
	f.queue.add(&job{bytes: len(lines), run: func() error { return f.write(lines) }, done: done}, room)
}

// write appends whole lines. A full disk may cut off a line, but that does not damage the next one.
func (f *AuditFile) write(lines []byte) error {
	if f.cutOff {
		lines = append([]byte("\n"), lines...)
	}
	n, err := f.file.Load().Write(lines)
	if n > 0 {
		f.cutOff = lines[n-1] != '\n'
	}
	if err != nil {
		return fmt.Errorf("write audit log: %w", err)
	}
	return nil
}

// Close waits for the queued lines as long as Log.Flush does, and closes the file. The entries that remain go to the
// process's log.
func (f *AuditFile) Close() error {
	f.queue.flush()
	f.queue.abandon()
	return f.file.Load().Close()
}
