package logging

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// Output lets a logger share its destination with lines of the audit log. An Output is safe for concurrent use.
type Output struct {
	mu     sync.Mutex
	writer io.Writer
	buffer []byte
}

// NewOutput returns an Output that never calls w concurrently.
func NewOutput(w io.Writer) *Output { return &Output{writer: w} }

// Write implements io.Writer.
func (o *Output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.writer.Write(b)
}

// WriteAudit writes JSON objects, one in each line, and adds the fields that all lines of a JSON log have. It bypasses
// the logger, which would cost a system call for each line, and whose text format an undo cannot read.
func (o *Output) WriteAudit(lines []byte) error {
	head := fmt.Sprintf(`{"@level":"info","@message":"audit","@module":"coordinator","@timestamp":%q,`,
		time.Now().Format(hclog.TimeFormatJSON))

	o.mu.Lock()
	defer o.mu.Unlock()
	o.buffer = o.buffer[:0]
	for line := range bytes.Lines(lines) {
		o.buffer = append(o.buffer, head...)
		o.buffer = append(o.buffer, line[len("{"):]...)
	}
	if _, err := o.writer.Write(o.buffer); err != nil {
		return fmt.Errorf("write audit lines to the log: %w", err)
	}
	return nil
}
