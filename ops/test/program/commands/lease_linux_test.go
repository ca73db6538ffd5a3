//go:build ci || soak

package commands

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// leaseScripts are the jobs of these tests. They wait for files, so that the tests decide
// how long they take.
var leaseScripts = map[string]string{
	"slow": `trap 'echo stopping; until [ -e finish ]; do sleep 0.05; done; echo cleaned; exit 3' TERM; ` +
		`echo "started $$."; while :; do sleep 0.05; done`,
	"gated": `echo "started $$."; until [ -e finish ]; do sleep 0.05; done; echo finished`,
	"traps": `for s in HUP INT QUIT USR1 USR2; do trap "echo got-$s" $s; done; echo "started $$."; while :; ` +
		`do sleep 0.05; done`,
	"asks": `trap 'echo continued >>resumed' CONT; echo "started $$."; until read answer </dev/tty; do :; done; ` +
		`echo "got-$answer"`,
	"sleeps": `echo "started $$."; exec sleep 1000`,
}

// leaseUser runs commands in a directory of their own, and collects their output. $RUN
// is lease run, and $NAME a lease that no other test uses.
type leaseUser struct {
	*testing.T
	dev      *harness.Process
	dir      string
	cmd      *exec.Cmd
	keyboard io.Writer
	exited   chan struct{}

	mu     sync.Mutex
	output []byte
	seen   int // how much of output expect has consumed
}

func (u *leaseUser) Write(b []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.output = append(u.output, b...)
	return len(b), nil
}

// start starts a session, on a terminal if that is not nil.
func (u *leaseUser) start(terminal *os.File, args ...string) {
	u.dir = u.TempDir()
	u.exited = make(chan struct{})
	for name, script := range leaseScripts {
		must.Succeed(u.T, os.WriteFile(filepath.Join(u.dir, name), []byte(script), 0o600))
	}
	u.cmd = exec.Command(args[0], args[1:]...)
	u.cmd.Dir = u.dir
	u.cmd.WaitDelay = time.Second
	u.cmd.Env = append(os.Environ(), "RUN="+harness.Program()+" lease run", "NAME="+u.Name(),
		"COORDINATOR_ADDR="+u.dev.GRPC,
		"PS1=ready> ", "TERM=dumb", "HISTFILE=", "LC_ALL=C")
	u.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: terminal != nil}
	u.cmd.Stdout = u
	u.cmd.Stderr = u
	if terminal != nil {
		u.cmd.Stdin = terminal
		u.cmd.Stdout = terminal
		u.cmd.Stderr = terminal
	}
	must.Succeed(u.T, u.cmd.Start())
	go func() {
		defer close(u.exited)
		_ = u.cmd.Wait() // exit checks the code
	}()
	u.Cleanup(func() {
		processes, _ := filepath.Glob("/proc/[0-9]*")
		for _, p := range processes {
			pid, _ := strconv.Atoi(filepath.Base(p))
			if session, _ := unix.Getsid(pid); session == u.cmd.Process.Pid {
				_ = unix.Kill(pid, unix.SIGKILL)
			}
		}
		<-u.exited
	})
}

// run runs a command line without a terminal.
func (u *leaseUser) run(line string) { u.start(nil, "sh", "-c", "exec "+line) }

// login runs a command on a new pseudoterminal.
func (u *leaseUser) login(args ...string) {
	window, terminal := openTerminal(u.T)
	defer terminal.Close()
	u.keyboard = window
	u.start(terminal, args...)
	go io.Copy(u, window)
}

// shell types a line into a new interactive shell.
func (u *leaseUser) shell(line string) {
	// A script would inherit a SIGINT that is ignored, as in a background job.
	u.login("env", "--default-signal", "bash", "--norc", "--noediting", "-ib")
	u.expect("ready> ")
	u.press(line + "\n")
}

func (u *leaseUser) press(keys string) {
	_, err := io.WriteString(u.keyboard, keys)
	must.Succeed(u.T, err)
}

// expect waits for output after that which was expected last, and returns the last submatch.
func (u *leaseUser) expect(pattern string) (found string) {
	u.Helper()
	re := regexp.MustCompile(pattern)
	harness.Eventually(u.T, harness.StartTimeout, func() error {
		u.mu.Lock()
		defer u.mu.Unlock()
		rest := u.output[u.seen:]
		at := re.FindSubmatchIndex(rest)
		if at == nil {
			return fmt.Errorf("no %q in %q, after %q", pattern, rest, u.output[:u.seen])
		}
		found = string(rest[at[len(at)-2]:at[len(at)-1]])
		u.seen = u.seen + at[1]
		return nil
	})
	return found
}

// started waits for the start of a job, and returns its process id.
func (u *leaseUser) started() int {
	u.Helper()
	pid, err := strconv.Atoi(u.expect(`started (\d+)\.`))
	must.Succeed(u.T, err)
	return pid
}

// answer types a line that a job or script must read, and checks the exit code after it.
func (u *leaseUser) answer() {
	u.Helper()
	u.press("yes\n")
	u.expect("got-yes")
	u.status(0)
}

// status waits for the shell, and checks the exit code of its last command.
func (u *leaseUser) status(want int) {
	u.Helper()
	u.expect("ready> ")
	u.press("echo code-$?.\n")
	if got := u.expect(`code-(\d+)\.`); got != strconv.Itoa(want) {
		u.Errorf("exit code %s, want %d", got, want)
	}
}

func (u *leaseUser) exit(want int) {
	u.Helper()
	select {
	case <-u.exited:
	case <-time.After(harness.StartTimeout):
		u.Fatal("lease run does not end")
	}
	if u.cmd.ProcessState.ExitCode() != want {
		u.Errorf("%v, want exit code %d", u.cmd.ProcessState, want)
	}
}

func (u *leaseUser) signal(s syscall.Signal) { must.Succeed(u.T, u.cmd.Process.Signal(s)) }
func (u *leaseUser) finish() {
	must.Succeed(u.T, os.WriteFile(filepath.Join(u.dir, "finish"), nil, 0o600))
}

// awaitState waits until a process has a state of proc(5). One that is gone has the state Z.
func (u *leaseUser) awaitState(pid int, state string) {
	u.Helper()
	harness.Eventually(u.T, harness.StartTimeout, func() error {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if (err != nil && state == "Z") || strings.Contains(string(stat), ") "+state+" ") {
			return nil
		}
		return fmt.Errorf("process %d is %q, want the state %s", pid, stat, state)
	})
}

// lease returns the lease of the test, or nil if nobody holds it.
func (u *leaseUser) lease() *pb.HeldLease {
	list, err := u.dev.Dial().ListLeases(u.Context(), &pb.ListLeasesRequest{TenantId: "default", Prefix: u.Name()})
	must.Succeed(u.T, err)
	for _, l := range list.Leases {
		if l.Name == u.Name() {
			return l
		}
	}
	return nil
}

func (u *leaseUser) link() *harness.Link {
	link := harness.StartLink(u.T)
	link.LeadTo(u.dev.GRPC)
	return link
}

func runLeaseTests(t *testing.T, tests map[string]func(*leaseUser)) {
	t.Parallel()
	dev := harness.StartDev(t)
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(&leaseUser{T: t, dev: dev})
		})
	}
}

func TestLeaseRunSupervises(t *testing.T) {
	runLeaseTests(t, map[string]func(*leaseUser){
		"clean stop": func(u *leaseUser) {
			u.run("$RUN $NAME -- sh slow")
			u.started()
			u.signal(syscall.SIGTERM)
			u.expect("stopping")
			u.signal(syscall.SIGTERM) // a second one must not end the supervisor
			u.finish()
			u.exit(3)
			if l := u.lease(); l != nil {
				u.Errorf("the lease was not released: %v", l)
			}
		},
		"stop of a job that is stopped": func(u *leaseUser) {
			u.run("$RUN $NAME -- sh slow")
			job := u.started()
			must.Succeed(u.T, syscall.Kill(job, syscall.SIGSTOP))
			u.awaitState(job, "T")
			u.signal(syscall.SIGTERM)
			u.expect("stopping")
			u.finish()
			u.exit(3)
		},
		"slow shutdown behind a shell": func(u *leaseUser) {
			const ttl = 6 * time.Second
			u.run(`$RUN -ttl 6s $NAME -- sh -c 'sh slow; true'`)
			u.started()
			token := u.lease().GetFencingToken()
			u.signal(syscall.SIGTERM)
			u.expect("stopping")
			time.Sleep(ttl) // only renewals can keep the lease for so long
			if l := u.lease(); l == nil || l.FencingToken != token {
				u.Errorf("during the shutdown, the lease is %v, want the token %d", l, token)
			}
			u.finish()
			u.expect("cleaned")
			u.exit(128 + 15)
		},
		"signals are passed on": func(u *leaseUser) {
			// The job would inherit a SIGHUP that is ignored, as under nohup.
			u.run("env --default-signal $RUN $NAME -- sh traps")
			u.started()
			for _, name := range []string{"HUP", "INT", "QUIT", "USR1", "USR2"} {
				u.signal(unix.SignalNum("SIG" + name))
				u.expect("got-" + name)
			}
			u.signal(syscall.SIGTERM)
			u.exit(128 + 15)
		},
		"nohup": func(u *leaseUser) {
			u.run("nohup $RUN $NAME -- sh slow")
			job := u.started()
			u.signal(syscall.SIGHUP)
			must.Succeed(u.T, unix.Kill(job, unix.SIGHUP))
			u.signal(syscall.SIGTERM)
			u.finish()
			u.exit(3)
		},
		"failing release": func(u *leaseUser) {
			link := u.link()
			u.run("$RUN -addr " + link.Address + " -ttl 1h -timeout 3s -wait $NAME -- sh gated")
			u.started()
			link.Cut()
			u.finish()
			u.expect("warning: the lease .* was not released")
			u.exit(0)
		},
		"lost lease": func(u *leaseUser) {
			link := u.link()
			u.run("$RUN -addr " + link.Address + ` -ttl 6s $NAME -- sh -c 'sh slow; true'`)
			job := u.started()
			link.Cut()
			u.expect("stopping")
			u.expect("error: the lease .* was lost, and sh was stopped: it was not renewed within 4s: .")
			u.exit(4)
			if unix.Kill(job, 0) == nil {
				u.Error("the job has outlived lease run")
			}
		},
		"standby during an outage": func(u *leaseUser) {
			link := u.link()
			link.Cut()
			u.run("$RUN -addr " + link.Address + " -timeout 1s -wait $NAME -- echo done")
			u.expect("waiting: .*" + link.Address)
			link.Mend()
			u.expect("done\n")
			u.exit(0)
		},
		"supervisor is killed": func(u *leaseUser) {
			u.run("$RUN $NAME -- sh sleeps")
			job := u.started()
			u.signal(syscall.SIGKILL)
			u.awaitState(job, "Z")
		},
	})
}

func TestLeaseRunOnATerminal(t *testing.T) {
	const ctrlC, ctrlZ = "\x03", "\x1a"
	// In a pipeline, a job that does not use the terminal does not get it.
	const direct, piped = "", "true | "
	tests := map[string]func(*leaseUser){
		"script reads after the job": func(u *leaseUser) {
			u.shell(`sh -c '$RUN $NAME -- true; $RUN $NAME -- /no/such/command; exec sh asks'`)
			u.started()
			u.answer()
		},
		"script reads beside the job": func(u *leaseUser) {
			u.shell(`sh -c '$RUN $NAME -- sh gated & read answer; read answer; touch finish; wait; echo got-$answer'`)
			u.started()
			u.press("first\n")
			u.answer()
		},
		"background": func(u *leaseUser) {
			u.shell("$RUN $NAME -- sh gated &")
			u.started()
			u.press("echo sum-$((1+1))\n")
			u.expect("sum-2")
			u.finish()
			u.expect("Done")
			u.press("echo sum-$((1+2))\n")
			u.expect("sum-3")
		},
		"background job reads": func(u *leaseUser) {
			u.shell("$RUN -ttl 1h $NAME -- sh asks &")
			u.expect("Stopped")
			u.press("fg\n")
			u.answer()
		},
		"lease ends while suspended": func(u *leaseUser) {
			u.shell("$RUN -ttl 6s $NAME -- sh asks")
			u.started()
			u.press(ctrlZ)
			u.expect("Stopped")
			harness.Eventually(u.T, harness.StartTimeout, func() error {
				if l := u.lease(); l != nil {
					return fmt.Errorf("the lease is %v", l)
				}
				return nil
			})
			u.press("fg\n")
			u.expect("was lost, and sh was stopped")
			u.status(4)
			if _, err := os.Stat(filepath.Join(u.dir, "resumed")); err == nil {
				u.Error("the job has continued without the lease")
			}
		},
		"Ctrl-Z without a shell": func(u *leaseUser) {
			u.login("sh", "-c", "exec $RUN $NAME -- sh asks")
			u.started()
			u.press(ctrlZ + "yes\n")
			u.expect("got-yes")
			u.exit(0)
		},
	}
	for name, before := range map[string]string{"direct": direct, "piped": piped} {
		tests["foreground, "+name] = func(u *leaseUser) {
			u.shell(before + "$RUN $NAME -- sh asks")
			u.started()
			u.answer()
		}
		tests["Ctrl-C, "+name] = func(u *leaseUser) {
			u.shell(before + "$RUN $NAME -- sh sleeps")
			u.started()
			u.press(ctrlC)
			u.status(128 + 2)
		}
		tests["Ctrl-C ends a script, "+name] = func(u *leaseUser) {
			u.shell(`bash -c '` + before + `$RUN $NAME -- sh sleeps; exit 0'`)
			u.started()
			u.press(ctrlC)
			u.status(128 + 2)
			if l := u.lease(); l != nil {
				u.Errorf("the lease was not released: %v", l)
			}
		}
		tests["Ctrl-Z, bg and fg, "+name] = func(u *leaseUser) {
			u.shell(before +
				`$RUN -ttl 1h $NAME -- sh -c 'mkfifo gate; echo "started $$."; read line <gate; exec sh asks'`)
			job := u.started()
			u.press(ctrlZ)
			u.expect("Stopped")
			u.awaitState(job, "T")
			u.press("bg\n")
			u.awaitState(job, "S")
			u.press("echo >gate\n")
			u.expect("Stopped") // because the job reads
			u.press("fg\n")
			u.answer()
		}
	}
	runLeaseTests(t, tests)
}
