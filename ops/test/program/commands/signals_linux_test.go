//go:build ci || soak

package commands

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// awaitMessage reads a server's log until it contains a message.
func awaitMessage(t *testing.T, log *bufio.Scanner, message string) {
	t.Helper()
	for log.Scan() {
		if strings.Contains(log.Text(), `"@message":"`+message+`"`) {
			return
		}
	}
	t.Fatalf("the log ended before %q", message)
}

// limited starts a process and kills it when the test ends, or when it takes too long.
func limited(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	late := time.AfterFunc(2*harness.StartTimeout, func() { cmd.Process.Kill() })
	t.Cleanup(func() {
		late.Stop()
		cmd.Process.Kill()
	})
}

// A server continues when nobody reads its log. A client command ends when
// nobody reads its output.
func TestReaderOfOutputEnds(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"storage node": {"storage", "-id", "n1", "-listen", "127.0.0.1:0", "-data", t.TempDir()},
		"coordinator":  {"-dev", "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0", "-log-format", "json"},
	} {
		read, write, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(harness.Program(), args...)
		cmd.Stdout = write
		cmd.Stderr = write
		limited(t, cmd)
		write.Close()
		awaitMessage(t, bufio.NewScanner(read), "serving")
		read.Close()
		cmd.Process.Signal(syscall.SIGTERM) // the end of a server is logged
		if err := cmd.Wait(); err != nil {
			t.Errorf("a %s whose log nobody reads: %v", name, err)
		}
	}

	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	read.Close()
	cmd := exec.Command(harness.Program(), "version")
	cmd.Stdout = write
	err = cmd.Run()
	write.Close()
	if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || status.Signal() != syscall.SIGPIPE {
		t.Errorf("a command whose output nobody reads: %v, want SIGPIPE", err)
	}
}

// openTerminal returns both ends of a new pseudoterminal. Closing the first one
// closes the terminal.
func openTerminal(t *testing.T) (window, terminal *os.File) {
	t.Helper()
	window, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { window.Close() })
	number, err := unix.IoctlGetInt(int(window.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(window.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return window, terminal
}

// A server that was started from a terminal ends with it. While the terminal
// exists, SIGHUP reloads files.
func TestTerminalIsClosed(t *testing.T) {
	t.Parallel()
	// Processes inherit an ignored SIGHUP, for example from nohup, but not a
	// handled one.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	temporary := t.TempDir()
	audited := fmt.Sprintf("audit { file = %q }", filepath.Join(t.TempDir(), "audit"))
	for name, args := range map[string][]string{
		"dev":          {"-dev", "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0", "-log-format", "json"},
		"coordinator":  {"-config", harness.Configuration(t, "coordinator-1", t.TempDir(), "127.0.0.1:0", audited)},
		"storage node": {"storage", "-id", "n1", "-listen", "127.0.0.1:0", "-data", t.TempDir()},
	} {
		t.Run(name, func(t *testing.T) {
			window, terminal := openTerminal(t)
			read, write, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer read.Close()
			cmd := exec.Command(harness.Program(), args...)
			cmd.Env = append(os.Environ(), "TMPDIR="+temporary)
			cmd.Stdin = terminal
			cmd.Stdout = terminal
			cmd.Stderr = write
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
			limited(t, cmd)
			terminal.Close()
			write.Close()
			log := bufio.NewScanner(read)
			awaitMessage(t, log, "serving")
			if name == "coordinator" {
				cmd.Process.Signal(syscall.SIGHUP)
				awaitMessage(t, log, "configuration reloaded")
			}
			window.Close() // the kernel sends SIGHUP
			awaitMessage(t, log, "draining")
			if err := cmd.Wait(); err != nil {
				t.Errorf("after its terminal was closed: %v", err)
			}
		})
	}
	left, err := filepath.Glob(filepath.Join(temporary, "*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %s, %v", strings.Join(left, ", "), err)
	}
}
