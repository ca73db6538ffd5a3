//go:build ci || soak

package docs

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// testRunner describes how to run the fixtures of ops/docs/testing-applications.md in one language.
type testRunner struct {
	language
	// waiting is a further test. It prints "at" and an address of its cluster, and waits for input that never comes.
	waiting string
	// build returns the command lines that run the tests of the page, and the waiting one.
	build  func(dir, interpreter string) (page, waiting []string, err error)
	passed string // what the output has for each test that passes
}

var testRunners = []testRunner{
	{
		language: language{name: "go", script: "waiting_test.go", prepare: func(string) (string, error) { return "go", nil }},
		waiting: `package shop
import ("fmt"; "os"; "testing"; "github.com/pairdb/coordinator/ops/pairdbtest")
func TestWaiting(t *testing.T) { fmt.Println("at", pairdbtest.Start(t).GRPC); os.Stdin.Read(make([]byte, 1)) }`,
		build: func(dir, _ string) (_, _ []string, err error) {
			program := filepath.Join(dir, "shop.test")
			err = runIn(".", "go", "test", "-vet=off", "-c", "-o", program, filepath.Join(dir, "shop_test.go"), filepath.Join(dir, "waiting_test.go"))
			return []string{program, "-test.v", "-test.skip", "Waiting"}, []string{program, "-test.run", "Waiting"}, err
		},
		passed: "--- PASS",
	},
	{
		language: language{name: "python", script: "waiting.py", needs: "python3-pytest, and " + languages[0].needs, prepare: func(dir string) (string, error) {
			python, err := languages[0].prepare(dir)
			if err != nil {
				return "", err
			}
			return python, runIn(dir, python, "-c", "import pytest")
		}},
		waiting: "def test_waiting(db):\n    print('at', db.addresses['grpc'], flush=True)\n    input()\n",
		build: func(_, python string) (_, _ []string, _ error) {
			return []string{python, "-m", "pytest", "-v"}, []string{python, "-m", "pytest", "-qs", "waiting.py"}, nil
		},
		passed: "PASSED",
	},
}

func TestFixturesForApplications(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.FromSlash("../../docs/testing-applications.md"))
	must(t, err)
	files := regexp.MustCompile("(?ms)this as `([\\w.]+)`:\n\n```(\\w+)\n(.*?)^```$").FindAllSubmatch(page, -1)
	for _, r := range testRunners {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			dir, programs, temporary := t.TempDir(), t.TempDir(), t.TempDir()
			for _, file := range files {
				if string(file[2]) == r.name {
					must(t, os.WriteFile(filepath.Join(dir, string(file[1])), file[3], 0o600))
				}
			}
			must(t, os.WriteFile(filepath.Join(dir, r.script), []byte(r.waiting), 0o600))
			must(t, os.Symlink(harness.Program(), filepath.Join(programs, "coordinator")))
			interpreter := r.install(t, dir)
			pageTests, waitingTest, err := r.build(dir, interpreter)
			must(t, err)
			command := func(line []string) *exec.Cmd {
				cmd := exec.CommandContext(t.Context(), line[0], line[1:]...)
				cmd.Dir, cmd.Env = dir, append(os.Environ(), "TMPDIR="+temporary, "PATH="+programs+string(os.PathListSeparator)+os.Getenv("PATH"))
				return cmd
			}
			if out, err := command(pageTests).CombinedOutput(); err != nil || strings.Count(string(out), r.passed) != 4 {
				t.Errorf("want four tests that pass, got %v:\n%s", err, out)
			}
			killWhileWaiting(t, command(waitingTest))
			if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
				t.Errorf("the files %v are left, %v", left, err)
			}
		})
	}
}

// killWhileWaiting kills a test runner, and waits until its cluster has ended.
func killWhileWaiting(t *testing.T, runner *exec.Cmd) {
	t.Helper()
	_, err1 := runner.StdinPipe()
	stdout, err2 := runner.StdoutPipe()
	// Its children inherit standard error, so that ends with the last of them.
	stderr, err3 := runner.StderrPipe()
	must(t, errors.Join(err1, err2, err3, runner.Start()))
	address := ""
	for lines := bufio.NewScanner(stdout); address == "" && lines.Scan(); {
		_, _ = fmt.Sscanf(lines.Text(), "at %s", &address)
	}
	conn, err := net.Dial("tcp", address)
	must(t, err)
	must(t, errors.Join(conn.Close(), runner.Process.Kill()))
	must(t, stderr.(*os.File).SetReadDeadline(time.Now().Add(harness.StartTimeout)))
	if _, err := io.Copy(t.Output(), stderr); err != nil {
		t.Errorf("a process is left: %v", err)
	}
	_ = runner.Wait() // it was killed
}
