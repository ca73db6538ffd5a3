//go:build unix

package supervisor

import (
	"os"

	"golang.org/x/sys/unix"
)

// terminal is the controlling terminal of this process. A nil *terminal means that there is no terminal.
type terminal struct{ fd int }

func openTerminal() *terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return &terminal{fd}
}

func (t *terminal) close() {
	if t != nil {
		_ = unix.Close(t.fd) // The descriptor is read-only, so a failed Close loses nothing.
	}
}

// isTerminal reports whether a standard stream is the controlling terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && (&terminal{int(f.Fd())}).foreground() > 0
}

// foreground returns the process group that has the terminal, or 0.
func (t *terminal) foreground() int {
	if t == nil {
		return 0
	}
	group, err := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	if err != nil {
		return 0
	}
	return group
}

// ours reports whether this process is in the foreground.
func (t *terminal) ours() bool { return t.foreground() > 0 && t.foreground() == ownGroup() }

// lend gives the terminal to a group if this process is in the foreground.
func (t *terminal) lend(group int) {
	if t.ours() {
		t.give(group)
	}
}

// reclaim takes the terminal back if the foreground group is the given group or has ended. Any other
// foreground group, which may be the user's shell, keeps the terminal.
func (t *terminal) reclaim(group int) {
	if has := t.foreground(); has > 0 && (has == group || !groupExists(has)) {
		t.give(ownGroup())
	}
}

// give puts a group in the foreground. SIGTTOU must be ignored.
func (t *terminal) give(group int) {
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group) // The call fails if the group or the terminal is gone.
}

// underJobControl reports whether a shell can continue this process after a stop. No such shell exists
// if the process is in the session leader's group, as with `ssh -t`.
func underJobControl() bool {
	session, err := unix.Getsid(0)
	return err == nil && session != ownGroup()
}

func ownGroup() int {
	group, _ := unix.Getpgid(0) // Getpgid cannot fail for the calling process.
	return group
}

func groupExists(group int) bool { return unix.Kill(-group, 0) != unix.ESRCH }
