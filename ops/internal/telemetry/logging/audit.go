package logging

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// AuditEntry describes a request that needs a role, or that deletes all keys.
type AuditEntry struct {
	Time time.Time `json:"time"`
	// Issuer is the issuer of the caller's token, if that was checked.
	Issuer string `json:"issuer,omitempty"`
	// Subject comes from the caller's token, and is empty without authentication.
	Subject   string `json:"subject"`
	KeyID     string `json:"key_id"`    // KeyID identifies the key that signed the token.
	Peer      string `json:"peer"`      // Peer is the client's address.
	Operation string `json:"operation"` // Operation is the name of the RPC, or an HTTP method and path.
	Target    string `json:"target"`    // Target is the affected tenant, node or migration.
	Outcome   string `json:"outcome"`   // Outcome is "ok", "planned", "permitted", or the reason of the error.
	RequestID string `json:"request_id"`
	// Dropped is the number of repeats of an earlier entry that this entry stands for, or 0 for a single request.
	Dropped int `json:"dropped,omitempty"`
}

// fields returns the entry for the process's log, which adds the time itself.
func (e *AuditEntry) fields() []any {
	fields := []any{
		"subject", e.Subject, "key_id", e.KeyID, "peer", e.Peer,
		"operation", e.Operation, "target", e.Target, "outcome", e.Outcome, "request_id", e.RequestID,
	}
	if e.Issuer != "" {
		fields = append(fields, "issuer", e.Issuer)
	}
	if e.Dropped > 0 {
		fields = append(fields, "dropped", e.Dropped)
	}
	return fields
}

// Audit is the audit log: administrative operations, and the writes of some tenants. It is safe for concurrent use.
type Audit struct {
	log     *Log
	file    *AuditFile
	dropped atomic.Uint64
}

// NewAudit returns an audit log that writes to file, or to log if file is nil. The level of log does not matter.
func NewAudit(log *Log, file *AuditFile) *Audit { return &Audit{log: log, file: file} }

// Record queues an entry, and returns a function that waits until the entry is written or lost. An entry that the
// file does not take goes to the process's log.
func (a *Audit) Record(e AuditEntry) (await func(context.Context) error) {
	written := newResult()
	toLog := func() {
		a.log.add(a.log.format(hclog.Info, "audit", e.fields()...), auditRoom, func(err error) {
			if err != nil {
				a.dropped.Add(1)
			}
			written.set(err)
		})
	}
	if a.file == nil {
		toLog()
		return written.await
	}

	line, _ := json.Marshal(e) // Only a time beyond the year 9999 cannot be encoded.
	a.file.add(append(line, '\n'), auditRoom, func(err error) {
		if err == nil {
			written.set(nil)
			return
		}
		a.log.Error("audit file cannot be written; the entry follows", "error", err)
		toLog()
	})
	return written.await
}

// Dropped returns how many entries of Record were lost since the start.
func (a *Audit) Dropped() uint64 { return a.dropped.Load() }

// WriteLines writes JSON objects, one in each line, and waits for the output without a limit. It is for the log of
// writes, which has its own queue, and reports its own holes. Calls must not be concurrent.
func (a *Audit) WriteLines(lines []byte) error {
	written := newResult()
	if a.file == nil {
		a.addToLog(lines, written.set)
		return written.await(context.Background())
	}

	// An abandoned write may still use its bytes after the return.
	a.file.add(bytes.Clone(lines), anyRoom, written.set)
	err := written.await(context.Background())
	if err != nil {
		a.log.Error("audit file cannot be written; lines about writes are dropped", "error", err)
	}
	return err
}

// atomicWriteBytes is the most that a pipe takes as a whole or not at all (PIPE_BUF on Linux).
const atomicWriteBytes = 4096

// addToLog queues JSON objects for the process's log, with the fields that all lines of a JSON log have. It bypasses
// the logger, which would cost a system call for each line, and whose text format an undo cannot read.
func (a *Audit) addToLog(lines []byte, done func(error)) {
	head := fmt.Sprintf(`{"@level":"info","@message":"audit","@module":"coordinator","@timestamp":%q,`,
		time.Now().Format(hclog.TimeFormatJSON))

	// With short writes, a slow reader shows progress, and the end of the process leaves no half line in a pipe.
	var pieces [][]byte
	size := 0
	for line := range bytes.Lines(lines) {
		fields := line[len("{"):]
		length := len(head) + len(fields)
		if len(pieces) == 0 || len(pieces[len(pieces)-1])+length > atomicWriteBytes {
			pieces = append(pieces, make([]byte, 0, atomicWriteBytes))
		}
		last := &pieces[len(pieces)-1]
		*last = append(*last, head...)
		*last = append(*last, fields...)
		size += length
	}

	write := func() error {
		for _, piece := range pieces {
			if _, err := a.log.options.Output.Write(piece); err != nil {
				return fmt.Errorf("write audit lines to the log: %w", err)
			}
			a.log.queue.noteProgress()
		}
		return nil
	}
	a.log.queue.add(&job{bytes: size, run: write, done: done}, anyRoom)
}

// WriteLog is the queue that calls WriteLines.
type WriteLog interface {
	// Close writes the queued lines, unless ctx ends first.
	Close(ctx context.Context) error
	// FinalReport returns a line that stands for all that a failed Close has left unwritten, or nil.
	FinalReport() []byte
}

// CloseWriteLog closes w, and waits for the output as long as Log.Flush does. If lines remain, their loss is reported.
func (a *Audit) CloseWriteLog(w WriteLog) (err error) {
	output := &a.log.queue
	if a.file != nil {
		output = &a.file.queue
	}
	output.patiently(func(ctx context.Context) { err = w.Close(ctx) })

	report := w.FinalReport()
	if report == nil {
		return err
	}
	toLog := func() { a.addToLog(report, func(error) {}) }
	if a.file == nil {
		toLog()
		return err
	}
	a.file.add(report, anyRoom, func(err error) {
		if err != nil {
			toLog()
		}
	})
	return err
}
