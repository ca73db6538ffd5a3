package harness

import (
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Disk stands between processes and their files, and can freeze or be slow. Its syncs succeed without
// reaching the real disk, which other tests keep busy. The zero value is ready to use.
type Disk struct {
	frozen sync.Mutex
	delay  atomic.Int64 // delay is the duration of a sync.
}

// StartProgram is like the function StartProgram, for a process that uses the disk.
func (d *Disk) StartProgram(
	t *testing.T, program string, up func(p *Process, line string) bool, args ...string,
) *Process {
	t.Helper()
	return startWith(t, func(p *Process) error { return d.start(p.Cmd, p.Done) }, program, up, args)
}

// Freeze makes syncs, reads of tables and the allocation of space wait while during runs.
// Appends succeed, as they do in the page cache.
func (d *Disk) Freeze(during func()) {
	d.frozen.Lock()
	defer d.frozen.Unlock()
	during()
}

// Slow makes each sync that begins while during runs take the given time longer.
func (d *Disk) Slow(delay time.Duration, during func()) {
	d.delay.Add(int64(delay))
	defer d.delay.Add(-int64(delay))
	during()
}

// CheckDisks returns why this machine cannot start processes on a Disk, or nil.
func CheckDisks() error {
	cmd := exec.Command(Program(), "version")
	done := make(chan struct{})
	defer close(done)
	if err := new(Disk).start(cmd, done); err != nil {
		return err
	}
	return cmd.Wait()
}
