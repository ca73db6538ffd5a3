//go:build unix

package supervisor

import (
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// pollInterval is how often the process group is checked after the command has ended. Polling is needed
	// because no signal reports the end of a process that is not a child of this process.
	pollInterval = 50 * time.Millisecond
	// killTimeout is how long a group may take to end after SIGKILL, which does not reach
	// the processes of other users.
	killTimeout = 5 * time.Second
	// stopDelay is the time that processes get to restore the terminal after Ctrl-Z.
	stopDelay = 100 * time.Millisecond
)

// group is the process group of the supervised command. Only one goroutine uses a group.
type group struct {
	id       int // id is the process group id, which equals the command's process id.
	lease    Lease
	terminal *terminal
	signals  chan os.Signal

	status      *unix.WaitStatus // status is the command's exit status, or nil while the command runs.
	interactive bool             // interactive is set if the command gets the terminal whenever this process has it.
	suspended   bool             // suspended is set while the command's group is stopped together with this process.
	interrupted bool             // interrupted is set once this process has received SIGINT.
}

// supervise runs a command until the whole process group has ended, and fails only if the command does not start.
func supervise(command *exec.Cmd, lease Lease, grace time.Duration, signals chan os.Signal) (Result, error) {
	// Pin the thread: Linux sends the parent-death signal when the thread that started the command ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	g := &group{lease: lease, terminal: openTerminal(), signals: signals}
	defer g.terminal.close()
	defer func() { g.terminal.reclaim(g.id) }() // Even a command that fails to start may have taken the terminal.

	signal.Notify(signals, unix.SIGQUIT, unix.SIGUSR1, unix.SIGUSR2, unix.SIGWINCH, unix.SIGTSTP, unix.SIGCONT)
	if !signal.Ignored(unix.SIGHUP) { // SIGHUP stays ignored under nohup, so that the command ignores SIGHUP too.
		signal.Notify(signals, unix.SIGHUP)
	}
	children := make(chan os.Signal, 1)
	signal.Notify(children, unix.SIGCHLD)
	defer signal.Stop(children)

	if err := g.start(command); err != nil {
		return Result{}, err
	}
	g.await(children, grace)
	if g.status == nil {
		return Result{Code: exitSignal + int(unix.SIGKILL)}, nil
	}
	_ = command.Wait() // Wait fails for the reaped command, but still finishes copying the output.
	return g.result(), nil
}

func (g *group) start(command *exec.Cmd) error {
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	bindToParent(command.SysProcAttr)
	// In a pipeline, or after & in a script, other processes of our own group may need the terminal.
	// The supervised command then gets the terminal only on first access.
	g.interactive = isTerminal(command.Stdin) && isTerminal(command.Stdout)
	if g.interactive && g.terminal.ours() {
		command.SysProcAttr.Foreground = true
		command.SysProcAttr.Ctty = g.terminal.fd
	}
	err := command.Start()
	if g.terminal != nil {
		// SIGTTIN and SIGTTOU would stop the lease renewals, but not the supervised command.
		// The signals are ignored only after Start, so that the command does not inherit the setting.
		signal.Ignore(unix.SIGTTIN, unix.SIGTTOU)
	}
	if err == nil {
		g.id = command.Process.Pid
	}
	return err
}

// await handles events until the group has ended.
func (g *group) await(children <-chan os.Signal, grace time.Duration) {
	lost := g.lease.Context().Done()
	var poll, kill, abandon <-chan time.Time
	for {
		select {
		case s := <-g.signals:
			g.relay(s.(syscall.Signal))
		case <-children:
		case <-poll:
		case <-lost:
			lost = nil
			if g.suspended {
				grace = 0 // A suspended command must not run again, because another process may hold the lease by now.
			}
			g.signal(unix.SIGTERM)
			kill = time.After(grace)
		case <-kill:
			g.signal(unix.SIGKILL)
			abandon = time.After(killTimeout)
		case <-abandon:
			return
		}
		g.reap()
		if g.status != nil {
			if !groupExists(g.id) {
				return
			}
			poll = time.After(pollInterval)
		}
	}
}

// relay passes a signal on to the supervised command's process group.
func (g *group) relay(s syscall.Signal) {
	switch s {
	case unix.SIGCONT:
		g.resume()
		return
	case unix.SIGINT:
		g.interrupted = true
	}
	g.signal(s)
	if s == unix.SIGTERM && !g.suspended && g.lease.Err() == nil {
		g.signal(unix.SIGCONT) // A stopped process cannot handle SIGTERM.
	}
}

// reap takes the status of all children that have ended or stopped.
func (g *group) reap() {
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, unix.WNOHANG|unix.WUNTRACED, nil)
		switch {
		case err == unix.EINTR:
		case err != nil || pid == 0:
			return
		case status.Stopped():
			if id, _ := unix.Getpgid(pid); id == g.id {
				g.stopped(status.StopSignal())
			}
		case pid == g.id:
			g.status = &status
		}
	}
}

// stopped responds to a signal that has stopped a process in the supervised command's group.
func (g *group) stopped(by syscall.Signal) {
	wantsTerminal := by == unix.SIGTTIN || by == unix.SIGTTOU
	g.interactive = g.interactive || wantsTerminal
	hasTerminal := g.terminal.foreground() == g.id
	switch {
	case g.terminal == nil, g.suspended, g.lease.Err() != nil:
	case by == unix.SIGSTOP && !hasTerminal:
		// Another process has paused the command on purpose, and is left to continue it.
	case wantsTerminal && (hasTerminal || g.terminal.ours()):
		g.resume()
	case underJobControl():
		g.suspend()
	case by == unix.SIGTSTP:
		// Ctrl-Z is undone at once, because there is no shell that could continue the command later.
		g.resume()
	}
}

// suspend stops the group of this process, so that the shell sees a stopped job.
func (g *group) suspend() {
	time.Sleep(stopDelay)
	// No supervised process may keep running, because the lease is not renewed while this process is stopped.
	g.signal(unix.SIGSTOP)
	g.terminal.reclaim(g.id)
	g.suspended = true
	_ = unix.Kill(0, unix.SIGSTOP) // SIGSTOP is used because Go cannot restore the default action of SIGTSTP.
}

// resume continues the suspended command, unless the lease is lost.
func (g *group) resume() {
	if g.lease.Err() != nil {
		return
	}
	if g.interactive {
		g.terminal.lend(g.id)
	}
	g.suspended = false
	g.signal(unix.SIGCONT)
}

func (g *group) signal(s syscall.Signal) {
	_ = unix.Kill(-g.id, s) // Kill fails only if the whole group has ended.
}

func (g *group) result() Result {
	if !g.status.Signaled() {
		return Result{Code: g.status.ExitStatus()}
	}
	r := Result{Code: exitSignal + int(g.status.Signal())}
	// Ctrl-C is passed on only if a script has started this process, which is then not the leader of its process group.
	if g.status.Signal() == unix.SIGINT && ownGroup() != os.Getpid() {
		switch {
		case g.interrupted && g.terminal.ours():
			// The calling script also got SIGINT, and waits to see whether this process dies from the signal.
			r.interrupt = func() { interrupt(os.Getpid()) }
		case !g.interrupted && g.terminal.foreground() == g.id:
			r.interrupt = func() { interrupt(0) }
		}
	}
	return r
}

// interrupt ends this process by SIGINT. With the target 0, the whole process group gets the signal.
func interrupt(target int) {
	signal.Reset(unix.SIGINT)
	if unix.Kill(target, unix.SIGINT) == nil {
		time.Sleep(time.Second) // Wait for delivery, so that a normal exit does not overtake the signal.
	}
}
