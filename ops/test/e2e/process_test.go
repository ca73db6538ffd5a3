// Package e2e tests the real binary with processes, signals and files.
package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// binary is the program under test, built once.
var binary string

func TestMain(m *testing.M) {
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "coordinator-e2e-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		binary = filepath.Join(dir, "coordinator")
		if err := build(binary); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return m.Run()
	}())
}

// build builds the program.
func build(path string, flags ...string) error {
	cmd := exec.Command("go", append(append([]string{"build", "-o", path}, flags...), "github.com/pairdb/coordinator")...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build: %w\n%s", err, out)
	}
	return nil
}

// startTimeout limits how long a process may take to start on a machine that
// also runs other builds and tests.
const startTimeout = 20 * time.Second

// shownOnFailure limits how much of each process's log a failed test prints, in bytes.
const shownOnFailure = 4 << 10

// process is a running coordinator or storage node.
type process struct {
	t     *testing.T
	cmd   *exec.Cmd
	grpc  string
	ops   string // HOST:PORT
	redis string // likewise; empty: Redis clients cannot connect
	http  string // likewise
	dir   string
	done  chan struct{}
	err   error // exit error, valid after done is closed

	mu  sync.Mutex
	log bytes.Buffer
}

func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.Write(b)
}

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.log.String()
}

// start runs the binary. The function up gets the lines of its standard output and log,
// until it returns true.
func start(t *testing.T, up func(p *process, line string) bool, args ...string) *process {
	t.Helper()
	return startProgram(t, binary, up, args...)
}

// startProgram is like start, with another build of the binary.
func startProgram(t *testing.T, program string, up func(p *process, line string) bool, args ...string) *process {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(program, args...), done: make(chan struct{})}
	// A process that is killed leaves its temporary files behind. TestMain removes them.
	p.cmd.Env = append(os.Environ(), "TMPDIR="+filepath.Dir(binary))
	lines, w := io.Pipe()
	p.cmd.Stdout = io.MultiWriter(w, p)
	p.cmd.Stderr = io.MultiWriter(w, p)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		p.err = p.cmd.Wait()
		w.Close()
		close(p.done)
	}()
	t.Cleanup(func() {
		p.kill()
		if t.Failed() {
			log := p.output()
			t.Logf("the end of what %v printed:\n%s", args, log[max(0, len(log)-shownOnFailure):])
		}
	})
	ready := make(chan struct{})
	go func() {
		isUp := false
		for scan := bufio.NewScanner(lines); scan.Scan(); {
			if !isUp && up(p, scan.Text()) {
				isUp = true
				close(ready)
			}
		}
		io.Copy(io.Discard, lines)
	}()
	select {
	case <-ready:
	case <-p.done:
		t.Fatalf("%v ended early: %v\n%s", args, p.err, p.output())
	case <-time.After(startTimeout):
		t.Fatalf("%v is not up after %v\n%s", args, startTimeout, p.output())
	}
	return p
}

// startDev starts dev mode on free ports.
func startDev(t *testing.T, args ...string) *process {
	t.Helper()
	return startDevProgram(t, binary, args...)
}

func startDevProgram(t *testing.T, program string, args ...string) *process {
	t.Helper()
	return startProgram(t, program, func(p *process, line string) bool {
		switch word, rest, _ := strings.Cut(line, " "); word {
		case "grpc":
			p.grpc = rest
		case "ops":
			p.ops = strings.TrimPrefix(rest, "http://")
		case "data":
			p.dir = rest
		}
		return p.dir != ""
	}, append([]string{"-dev", "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0"}, args...)...)
}

// servingLine reads the addresses from the log line of a process that serves.
func servingLine(p *process, line string) bool {
	var entry struct {
		Message string `json:"@message"`
		GRPC    string `json:"grpc"`
		Ops     string `json:"ops"`
		Redis   string `json:"redis"`
		HTTP    string `json:"http"`
	}
	if json.Unmarshal([]byte(line), &entry) != nil || entry.Message != "serving" {
		return false
	}
	p.grpc, p.ops, p.redis, p.http = entry.GRPC, entry.Ops, entry.Redis, entry.HTTP
	return true
}

func startStorage(t *testing.T, id, dir string, args ...string) *process {
	t.Helper()
	p := start(t, servingLine, append([]string{"storage", "-id", id, "-data", dir, "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0"}, args...)...)
	p.dir = dir
	return p
}

// startConfigured starts a coordinator with embedded
// stores in dir and the additional configuration extra.
func startConfigured(t *testing.T, id, dir, extra string) *process {
	t.Helper()
	return startConfiguredAt(t, id, dir, "127.0.0.1:0", extra)
}

func startConfiguredAt(t *testing.T, id, dir, listen, extra string, server ...string) *process {
	t.Helper()
	return start(t, servingLine, "-config", configuration(t, id, dir, listen, extra, server...))
}

// configuration writes a configuration file.
func configuration(t *testing.T, id, dir, listen, extra string, server ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "coordinator.hcl")
	if !strings.Contains(extra, "idempotency ") {
		extra += "\nidempotency \"badger\" {}\n"
	}
	text := fmt.Sprintf(`
node_id  = %q
data_dir = %q
server {
  listen = %q
%s
}
metrics { listen = "127.0.0.1:0" }
metadata "sqlite" { path = %q }
%s`, id, filepath.Join(dir, id), listen, strings.Join(server, ""), filepath.Join(dir, "metadata.db"), extra)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// kill ends the process with SIGKILL.
func (p *process) kill() {
	p.cmd.Process.Signal(syscall.SIGCONT)
	p.cmd.Process.Kill()
	<-p.done
}

// terminate asks the process to end and returns its exit code.
func (p *process) terminate() int {
	p.t.Helper()
	p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.done:
	case <-time.After(startTimeout):
		p.t.Fatalf("still running %v after SIGTERM\n%s", startTimeout, p.output())
	}
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) dial() pb.CoordinatorServiceClient {
	p.t.Helper()
	conn, err := grpc.NewClient(p.grpc, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(32<<20)))
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { conn.Close() })
	return pb.NewCoordinatorServiceClient(conn)
}

// command runs a client command and returns what it printed and its exit code.
func (p *process) command(args ...string) (stdout, stderr string, code int) {
	flags := slices.Index(args, "--") // ends them
	if flags < 0 {
		flags = len(args)
	}
	return runCommand(p.t, nil, slices.Insert(slices.Clone(args), flags, "-addr", p.grpc)...)
}

func runCommand(t *testing.T, stdin io.Reader, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs bytes.Buffer
	cmd := exec.Command(binary, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &out, &errs
	if err := cmd.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// freeAddress returns an address that was free a moment ago.
func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

func splitAddress(t *testing.T, address string) (host string, port int32) {
	t.Helper()
	host, text, err := net.SplitHostPort(address)
	n, portErr := strconv.Atoi(text)
	if err != nil || portErr != nil {
		t.Fatalf("address %q: %v, %v", address, err, portErr)
	}
	return host, int32(n)
}

func httpGet(t *testing.T, url string) (int, string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// eventually calls check until it returns nil. On timeout the test fails with the last error.
func eventually(t *testing.T, within time.Duration, check func() error) {
	t.Helper()
	var err error
	for deadline := time.Now().Add(within); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if err = check(); err == nil {
			return
		}
	}
	t.Fatalf("not within %v: %v", within, err)
}
