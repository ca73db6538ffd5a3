package harness

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// logReader holds up the goroutine that reads the standard error of a process, while stalled is locked.
type logReader struct {
	stalled sync.Mutex
	waiting atomic.Bool
}

func (r *logReader) Write(b []byte) (int, error) {
	if !r.stalled.TryLock() {
		r.waiting.Store(true)
		r.stalled.Lock()
		r.waiting.Store(false)
	}
	r.stalled.Unlock()
	return len(b), nil
}

func logPipe(pid int) string { return fmt.Sprintf("/proc/%d/fd/2", pid) }

// CheckLogs returns why this machine cannot stall the log of a process, or nil.
func CheckLogs() error {
	_, err := os.Stat(logPipe(os.Getpid()))
	return err
}

// StallLog makes each write to the process's standard error block while during runs: nobody reads the pipe, and empty
// lines fill it. Done stays open meanwhile, even if the process ends.
func (p *Process) StallLog(during func()) {
	p.T.Helper()
	p.logReader.stalled.Lock()
	defer p.logReader.stalled.Unlock()

	const flags = syscall.O_WRONLY | syscall.O_NONBLOCK | syscall.O_CLOEXEC
	pipe := must.Value(syscall.Open(logPipe(p.Cmd.Process.Pid), flags, 0))(p.T)
	Eventually(p.T, StartTimeout, func() (err error) {
		// The reader takes one more portion before it waits.
		waited := p.logReader.waiting.Load()
		for err == nil {
			_, err = syscall.Write(pipe, []byte("\n"))
		}
		if !waited || !errors.Is(err, syscall.EAGAIN) {
			return fmt.Errorf("the log's pipe does not stay full: %w", err)
		}
		return nil
	})
	must.Succeed(p.T, syscall.Close(pipe))
	during()
}
