package harness

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// StartTimeout limits how long a process may take to start on a machine that
// also runs other builds and tests.
const StartTimeout = 20 * time.Second

// shownOnFailure limits how much of each process's log a failed test prints, in bytes.
const shownOnFailure = 4 << 10

// Process is a running coordinator or storage node.
type Process struct {
	Endpoint
	Cmd   *exec.Cmd
	Ops   string // HOST:PORT
	Redis string // likewise; empty: Redis clients cannot connect
	HTTP  string // likewise
	Dir   string
	Done  chan struct{}
	Err   error // exit error, valid after Done is closed

	logReader logReader

	mu  sync.Mutex
	log bytes.Buffer
}

// Write appends to the log of the process.
func (p *Process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.Write(b)
}

// Output returns what the process has printed so far.
func (p *Process) Output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.String()
}

// Start runs the binary. The function up gets the lines of its standard output and log,
// until it returns true. With a nil function, Start does not wait.
func Start(t *testing.T, up func(p *Process, line string) bool, args ...string) *Process {
	t.Helper()
	return StartProgram(t, Program(), up, args...)
}

// StartProgram is like Start, with another build of the binary.
func StartProgram(t *testing.T, program string, up func(p *Process, line string) bool, args ...string) *Process {
	t.Helper()
	return startWith(t, func(p *Process) error { return p.Cmd.Start() }, program, up, args)
}

func startWith(
	t *testing.T, start func(*Process) error, program string, up func(p *Process, line string) bool, args []string,
) *Process {
	t.Helper()
	p := &Process{Endpoint: Endpoint{T: t}, Cmd: exec.Command(program, args...), Done: make(chan struct{})}
	// A process that is killed leaves its temporary files behind. Main removes them.
	p.Cmd.Env = append(os.Environ(), "TMPDIR="+filepath.Dir(binary))
	lines, w := io.Pipe()
	p.Cmd.Stdout = io.MultiWriter(w, p)
	p.Cmd.Stderr = io.MultiWriter(&p.logReader, w, p)
	if err := start(p); err != nil {
		t.Fatal(err)
	}
	go func() {
		p.Err = p.Cmd.Wait()
		w.Close()
		close(p.Done)
	}()
	t.Cleanup(func() {
		p.kill()
		if t.Failed() {
			log := p.Output()
			t.Logf("the end of what %v printed:\n%s", args, log[max(0, len(log)-shownOnFailure):])
		}
	})
	ready := make(chan struct{})
	go func() {
		isUp := up == nil
		for scan := bufio.NewScanner(lines); scan.Scan(); {
			if !isUp && up(p, scan.Text()) {
				isUp = true
				close(ready)
			}
		}
		io.Copy(io.Discard, lines)
	}()
	if up == nil {
		return p
	}
	select {
	case <-ready:
	case <-p.Done:
		t.Fatalf("%v ended early: %v\n%s", args, p.Err, p.Output())
	case <-time.After(StartTimeout):
		t.Fatalf("%v is not up after %v\n%s", args, StartTimeout, p.Output())
	}
	return p
}

// Kill ends the process with SIGKILL. Its address stays reserved for a restart.
func (p *Process) Kill() {
	p.kill()
	reserve(p.T, p.GRPC)
}

func (p *Process) kill() {
	p.Resume()
	p.Cmd.Process.Kill()
	<-p.Done
}

// Pause suspends the process with SIGSTOP, and returns when all its threads have stopped.
// Sending the signal is not enough: they go on until one of them gets a CPU to handle it.
func (p *Process) Pause() {
	p.T.Helper()
	err := p.Cmd.Process.Signal(syscall.SIGSTOP)
	for status := syscall.WaitStatus(0); err == nil && !status.Stopped(); {
		if _, err = syscall.Wait4(p.Cmd.Process.Pid, &status, syscall.WUNTRACED, nil); errors.Is(err, syscall.EINTR) {
			err = nil
		}
	}
	if err != nil {
		p.T.Errorf("pause %v: %v", p.Cmd.Args, err)
	}
}

// Resume continues a paused process.
func (p *Process) Resume() { p.Cmd.Process.Signal(syscall.SIGCONT) }

// Terminate asks the process to end and returns its exit code.
func (p *Process) Terminate() int {
	p.T.Helper()
	p.Cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.Done:
	case <-time.After(StartTimeout):
		p.T.Fatalf("still running %v after SIGTERM\n%s", StartTimeout, p.Output())
	}
	reserve(p.T, p.GRPC)
	return p.Cmd.ProcessState.ExitCode()
}

// Logged returns a check for Eventually: the process has printed the text.
func (p *Process) Logged(text string) func() error {
	return func() error {
		if !strings.Contains(p.Output(), text) {
			return fmt.Errorf("the log does not hold %q:\n%s", text, p.Output())
		}
		return nil
	}
}

// AwaitReadiness waits until the readiness page has the status code and contains the text.
func (p *Process) AwaitReadiness(within time.Duration, code int, text string) {
	p.T.Helper()
	Eventually(p.T, within, func() error {
		if got, body := HTTPGet(p.T, "http://"+p.Ops+"/health/ready"); got != code || !strings.Contains(body, text) {
			return fmt.Errorf("readiness is %d %s, want %d with %q", got, body, code, text)
		}
		return nil
	})
}

// HTTPAddress returns the URL at which a coordinator in dev mode serves the HTTP API.
func (p *Process) HTTPAddress() string { return p.printed("http ") }

// RedisAddress returns where a coordinator in dev mode serves Redis clients.
func (p *Process) RedisAddress() string { return p.printed("redis ") }

// printed waits for a line with the prefix, and returns the rest of the line.
func (p *Process) printed(prefix string) (text string) {
	Eventually(p.T, StartTimeout, func() error {
		for line := range strings.Lines(p.Output()) {
			if rest, ok := strings.CutPrefix(line, prefix); ok {
				text = strings.TrimSpace(rest)
				return nil
			}
		}
		return fmt.Errorf("no line begins with %q", prefix)
	})
	return text
}
