package clients

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/redistest"
)

// interpreters run the sessions in the folder of that name. .ci/run lists the packages of
// Debian with the clients for other languages than Go and JavaScript. Only Debian's Python
// sees those for Python.
var interpreters = map[string][]string{
	".mjs": {"node"},
	".php": {"php", "-d", "zend.assertions=1"},
	".pl":  {"perl"},
	".py":  {"/usr/bin/python3"},
	".rb":  {"ruby"},
	".sh":  {"bash"},
}

// TestClients runs a session with each client and library against a coordinator. The same
// sessions succeed with Redis. The scripts that they send to it have the same results here.
func TestClients(t *testing.T) {
	installNode(t)
	redis := redistest.Start(t, redistest.Options{})
	sent := recordScripts(t, redis.Addr())
	ours := startCoordinator(t, "redis")
	files, err := filepath.Glob("sessions/*")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d sessions, %v", len(files), err)
	}
	for _, server := range []struct{ name, address, user string }{{"coordinator", ours, "default:token@"}, {"redis", redis.Addr(), ""}} {
		t.Run(server.name, func(t *testing.T) {
			for name, session := range sessions {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					session(t, server.address)
				})
			}
			for _, file := range files {
				if strings.HasPrefix(filepath.Base(file), "exclusive") {
					continue // a part of others
				}
				t.Run(filepath.Base(file), func(t *testing.T) {
					t.Parallel()
					program := interpreters[filepath.Ext(file)]
					run(t, program[0], append(program[1:len(program):len(program)], file, "redis://"+server.user+server.address)...)
				})
			}
		})
	}
	t.Run("scripts", func(t *testing.T) { compareScripts(t, ours, redis.Addr(), sent()) })
}

// run runs a program to its end.
func run(t *testing.T, name string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.WaitDelay = time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmp.Or(strings.Join(args, " "), name), err, out)
	}
}

// installNode installs the packages of package-lock.json, unless they are there.
func installNode(t *testing.T) {
	t.Helper()
	want, err := os.Stat("package-lock.json")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.Stat("node_modules/.package-lock.json"); err != nil || got.ModTime().Before(want.ModTime()) {
		run(t, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
	}
}

// startCoordinator returns where a coordinator in dev mode serves a protocol.
func startCoordinator(t *testing.T, protocol string) string {
	t.Helper()
	program := os.Getenv("PAIRDB_TEST_PROGRAM")
	if program == "" {
		program = filepath.Join(t.TempDir(), "coordinator")
		build := exec.CommandContext(t.Context(), "go", "build", "-o", program, ".")
		build.Dir = "../../.."
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build: %v\n%s", err, out)
		}
	}
	cmd := exec.Command(program, "-dev", "-data", t.TempDir(), "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0", "-redis-listen", "127.0.0.1:0")
	out := &addressWriter{protocol: protocol, found: make(chan string, 1)}
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(ended)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		<-ended
		if t.Failed() {
			t.Logf("the coordinator's output:\n%s", out.String())
		}
	})
	select {
	case address := <-out.found:
		return address
	case <-ended:
		t.Fatal("the coordinator has ended")
	case <-time.After(time.Minute):
		t.Fatalf("the coordinator prints no address for %s", protocol)
	}
	return ""
}

// addressWriter keeps the output of a coordinator and finds the address in it.
type addressWriter struct {
	protocol string

	mu    sync.Mutex
	text  strings.Builder
	found chan string
	done  bool
}

func (w *addressWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.text.Write(b)
	if _, rest, ok := strings.Cut(w.text.String(), "\n"+w.protocol+" "); ok && !w.done {
		if address, _, whole := strings.Cut(rest, "\n"); whole {
			w.found <- address
			w.done = true
		}
	}
	return len(b), nil
}

func (w *addressWriter) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}
