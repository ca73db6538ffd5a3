// Package progress lets long-running jobs report progress without knowing how the progress is displayed.
//
// The command "go test ./ops/cli" tests this package.
package progress

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/ops/internal/human"
)

// Reporter receives the progress of a long command, such as a backup, and must be safe for concurrent use.
type Reporter interface {
	// Show displays the text of status, refreshed from another goroutine, until stop is called.
	Show(status fmt.Stringer) (stop func())
	// Printf reports an event, such as a rejected record, as one line.
	Printf(format string, args ...any)
}

// Silent is a Reporter that shows nothing.
type Silent struct{}

func (Silent) Show(fmt.Stringer) func() { return func() {} }
func (Silent) Printf(string, ...any)    {}

// Func adapts a function that returns a line of progress to fmt.Stringer.
type Func func() string

func (f Func) String() string { return f() }

// Tally counts the records and bytes that a command has handled. Tally is safe for concurrent use once Start is set.
type Tally struct {
	Records, Bytes, Failed atomic.Int64
	Start                  time.Time
}

func (t *Tally) String() string {
	took := time.Since(t.Start)
	rate := float64(t.Records.Load()) / max(took.Seconds(), 1e-9)
	s := fmt.Sprintf("%d records, %s, %.0f records/s, %s",
		t.Records.Load(), human.Size(t.Bytes.Load()), rate, took.Round(time.Millisecond))
	if n := t.Failed.Load(); n > 0 {
		s += fmt.Sprintf(", %d failed", n)
	}
	return s
}
