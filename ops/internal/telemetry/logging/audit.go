package logging

import (
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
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

// AuditLog is a file that records administrative operations and the writes of some tenants, one JSON object per
// line. An AuditLog is safe for concurrent use.
type AuditLog struct {
	path string

	mu     sync.Mutex // mu is held while the file is written or replaced.
	file   atomic.Pointer[os.File]
	cutOff bool // cutOff is set if the last write has ended within a line.
}

// OpenAudit opens a file for appending. A missing file is created, readable only by the owner.
func OpenAudit(path string) (*AuditLog, error) {
	l := &AuditLog{path: path}
	if err := l.Reload(); err != nil {
		return nil, err
	}
	return l, nil
}

// Reload reopens the file, so that another program can rotate the log.
func (l *AuditLog) Reload() error {
	file, err := os.OpenFile(l.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open audit log: %w", err)
	}
	l.mu.Lock()
	old := l.file.Swap(file)
	l.mu.Unlock()
	if old == nil {
		return nil
	}
	return old.Close()
}

// Paths returns no files to watch, because the log changes with every line. Only SIGHUP reopens the log.
func (l *AuditLog) Paths() []string { return nil }

// Write appends an entry.
func (l *AuditLog) Write(e AuditEntry) error {
	line, err := json.Marshal(e)
	if err != nil {
		return fmt.Errorf("write audit log: %w", err)
	}
	return l.WriteLines(append(line, '\n'))
}

// WriteLines appends whole lines. A full disk may cut off a line, but that does not damage the next one.
func (l *AuditLog) WriteLines(lines []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cutOff {
		lines = append([]byte("\n"), lines...)
	}
	n, err := l.file.Load().Write(lines)
	if n > 0 {
		l.cutOff = lines[n-1] != '\n'
	}
	if err != nil {
		return fmt.Errorf("write audit log: %w", err)
	}
	return nil
}

// Close closes the file. It does not wait for a write, because a stalled file must not prevent a shutdown.
func (l *AuditLog) Close() error { return l.file.Load().Close() }
