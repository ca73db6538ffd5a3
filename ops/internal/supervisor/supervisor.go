// Package supervisor runs a job while a lease is held.
//
// The job is a command and all processes that stay in the command's process group. The job gets the
// signals of this process, and the terminal if needed. The job is stopped before the lease
// ends, unless this process is killed or gets SIGSTOP. For example, if SIGTERM ends the
// shell of `sh -c 'server; true'` at once, Run returns only when the server has ended, too.
// Job control follows "Implementing a Job Control Shell" in the GNU C Library manual.
//
// Systems other than Unix have no process groups. There the job is one process, which is
// killed when the lease is lost.
//
// The command "go test ./ops/cli" tests this package.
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

// TokenVariable is the environment variable that passes the lease's fencing token to the supervised command.
const TokenVariable = "PAIRDB_FENCING_TOKEN"

// The following exit codes are reported, as in shells, for a command that did not start or was killed.
const (
	exitNotExecutable = 126
	exitNoCommand     = 127
	exitSignal        = 128 // The number of the fatal signal is added to exitSignal.
)

// Lease is a lease that is renewed in the background.
type Lease interface {
	Token() int64
	// Context ends when the lease is lost.
	Context() context.Context
	// Err returns why the lease is lost, or nil. The result must be right even after a pause of the process.
	Err() error
}

// Job is a command to run.
type Job struct {
	Args           []string // Args is the program, followed by the arguments.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Grace is the time between SIGTERM and SIGKILL after the lease was lost. Grace does not
	// limit a shutdown while the lease is held.
	Grace time.Duration
}

// Result says how the supervised command has ended.
type Result struct {
	Code int   // Code is the command's exit code, as a shell would report.
	Err  error // Err says why the command did not start, or is nil.
	Lost error // Lost says why the lease was lost before the command ended, or is nil.

	interrupt func() // interrupt, if not nil, passes Ctrl-C on to the calling script.
}

// PassInterrupt ends this process and the calling script if Ctrl-C has ended the supervised command. Otherwise
// the script would continue with its next line. PassInterrupt must be the last call of the process.
func (r Result) PassInterrupt() {
	if r.interrupt != nil {
		r.interrupt()
	}
}

// Run calls acquire, and then runs the job to the end. Run fails only if acquire fails, or if ctx ends before
// the job starts. Once the job runs, signals stop the job, and ctx has no effect. The caller releases the lease.
//
// Run takes over the signals of the process and reaps all child processes. So the process must
// have no other children, and should exit soon afterwards.
func Run(ctx context.Context, job Job, acquire func() (Lease, error)) (Result, error) {
	// A signal that arrives just before the start of the command must not get lost.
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
	command.Stdin = job.Stdin
	command.Stdout = job.Stdout
	command.Stderr = job.Stderr
	command.Env = append(os.Environ(), TokenVariable+"="+strconv.FormatInt(lease.Token(), 10))
	command.WaitDelay = time.Second // A process that has left the group may keep a pipe open.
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
