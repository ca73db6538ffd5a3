// Package supervisor runs a job while a lease is held.
//
// The job is a command and all processes that stay in its process group. It gets the
// signals of this process, and the terminal if it needs it. It is stopped before its lease
// ends, unless this process is killed or gets SIGSTOP. For example, if SIGTERM ends the
// shell of `sh -c 'server; true'` at once, Run returns only when the server has ended, too.
// Job control follows "Implementing a Job Control Shell" in the GNU C Library manual.
//
// Systems other than Unix have no process groups. There the job is one process, which is
// killed when the lease is lost.
package supervisor

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

// TokenVariable is the environment variable in which a job finds its fencing token.
const TokenVariable = "PAIRDB_FENCING_TOKEN"

// Exit codes of a job that has none of its own, as in shells.
const (
	exitNotExecutable = 126
	exitNoCommand     = 127
	exitSignal        = 128 // plus the signal that has ended it
)

// Lease is a lease that is renewed in the background.
type Lease interface {
	Token() int64
	// Context ends when the lease is lost.
	Context() context.Context
	// Err returns why the lease is lost, or nil. It is right even after a pause of the process.
	Err() error
}

// Job is a command to run.
type Job struct {
	Args           []string // the program and its arguments
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Grace is the time between SIGTERM and SIGKILL after the lease was lost. It does not
	// limit a shutdown while the lease is held.
	Grace time.Duration
}

// Result says how a job has ended.
type Result struct {
	Code int   // the exit code of the command, as a shell would report it
	Err  error // why the command did not start, or nil
	Lost error // why the lease was lost before the job had ended, or nil

	interrupt func() // may be nil
}

// PassInterrupt ends this process and the script that has called it, if Ctrl-C has ended the
// job. Otherwise that script would continue with its next command. Call it last.
func (r Result) PassInterrupt() {
	if r.interrupt != nil {
		r.interrupt()
	}
}

// Run calls acquire, and then runs the job until it has ended. It fails only if acquire does,
// or if ctx ends before the job starts. After that, signals stop the job, and ctx has no
// effect. The caller releases the lease.
//
// Run takes over the signals of the process and reaps all its children. So the process must
// have no other children, and should exit soon afterwards.
func Run(ctx context.Context, job Job, acquire func() (Lease, error)) (Result, error) {
	// A signal that arrives just before the start of the job must not get lost.
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	lease, err := acquire()
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return Result{}, err
	}
	if lost := lease.Err(); lost != nil {
		return Result{Lost: lost}, nil
	}
	command := exec.Command(job.Args[0], job.Args[1:]...)
	command.Stdin, command.Stdout, command.Stderr = job.Stdin, job.Stdout, job.Stderr
	command.Env = append(os.Environ(), TokenVariable+"="+strconv.FormatInt(lease.Token(), 10))
	command.WaitDelay = time.Second // a process that has left the group may keep a pipe open
	result, err := supervise(command, lease, job.Grace, signals)
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return Result{Code: exitNoCommand, Err: err}, nil
	case err != nil:
		return Result{Code: exitNotExecutable, Err: err}, nil
	}
	result.Lost = lease.Err()
	return result, nil
}
