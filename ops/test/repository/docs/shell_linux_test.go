//go:build ci || soak

package docs

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must.Succeed(t, err)
	return string(text)
}

// need skips the test if a command fails, except in CI.
func need(t *testing.T, program string, args ...string) {
	t.Helper()
	err := exec.Command(program, args...).Run()
	if err != nil && os.Getenv("CI") != "true" {
		t.Skipf("%s %q: %v", program, args, err)
	}
	must.Succeed(t, err)
}

// shell is a running script. Everything that the script starts ends with the test.
type shell struct {
	*exec.Cmd
	t    *testing.T
	file string
}

// startShell starts a script in dir, with the program under test on the PATH.
func startShell(t *testing.T, dir, script string) *shell {
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	must.Succeed(t, err)
	defer output.Close()
	// The limit only ends a script that hangs. On a busy machine, founding two clusters takes minutes.
	ctx, cancel := context.WithTimeout(context.Background(), 6*time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "bash", "-e", "-c", script)
	// Wait would wait for servers to close a pipe.
	cmd.Dir = dir
	cmd.Stdout = output
	cmd.Stderr = output
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(harness.Program())+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must.Succeed(t, cmd.Start())
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // Servers are in the process group of the shell.
		_ = cmd.Wait()                                      // The test may have waited already.
	})
	return &shell{cmd, t, output.Name()}
}

// output returns what the script has printed so far.
func (s *shell) output() string { return readText(s.t, s.file) }
