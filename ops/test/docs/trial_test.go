//go:build ci || soak

package docs

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// The commands in the documentation start a cluster with TLS and tokens.
func TestDocumentedCluster(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/operations/deploy.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## A cluster with TLS and tokens\n")
	section, _, _ = strings.Cut(section, "\n#")
	var commands strings.Builder
	for line := range strings.Lines(section) {
		if command, ok := strings.CutPrefix(line, "    "); ok {
			commands.WriteString(command)
		}
	}
	const first = "coordinator tenant create"
	servers, client, found := strings.Cut(commands.String(), first)
	if !found {
		t.Fatalf("the documentation has no such commands:\n%s", section)
	}

	stores := harness.StartProduction(t)
	nodes, nodesOps := freePorts(t), freePorts(t)
	for nodes == nodesOps {
		nodesOps = freePorts(t)
	}
	replace := []string{
		"postgres://coordinator:PASSWORD@localhost:5432/pairdb_metadata", stores.Database,
		"700$i", nodes + "$i", "910$i", nodesOps + "$i",
	}
	for _, port := range []string{"50051", "50052", "9090", "9091"} {
		_, free, err := net.SplitHostPort(harness.FreeAddress(t))
		if err != nil {
			t.Fatal(err)
		}
		replace = append(replace, port, free)
	}
	script := strings.NewReplacer(replace...).Replace("export COORDINATOR_ADDR=localhost:50051\n" + servers +
		"until [ \"$(coordinator node list | grep -c storage-)\" = 3 ]; do sleep 0.1; done\n" + first + client)

	dir := t.TempDir()
	stdout, log := createFile(t, dir, "stdout"), createFile(t, dir, "log")
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.StartTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-c", script)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, stdout, log // files, which Run does not wait for
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(harness.Program())+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	err = cmd.Run()
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the servers
	}
	printed, readErr := os.ReadFile(stdout.Name())
	if err != nil || readErr != nil || !strings.HasSuffix(string(printed), "apples") {
		text, _ := os.ReadFile(log.Name())
		t.Errorf("%v, %v\n%s\n%s", err, readErr, printed, text)
	}
}

func createFile(t *testing.T, dir, name string) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// freePorts returns a number that, followed by 1, 2 or 3, is a free port.
func freePorts(t *testing.T) string {
	t.Helper()
	for range 100 {
		_, port := harness.SplitAddress(t, harness.FreeAddress(t))
		free := true
		for i := range int32(3) {
			l, err := net.Listen("tcp", fmt.Sprintf(":%d", port/10*10+i+1))
			if free = free && err == nil; err == nil {
				l.Close()
			}
		}
		if free {
			return fmt.Sprint(port / 10)
		}
	}
	t.Fatal("no three free ports in a row")
	return ""
}
