//go:build ci || soak

package docs

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// machines replaces ssh and scp. A machine is a loopback address and a directory of that name. The machines share
// their ports, so each process gets flags that keep the process on the machine's address.
const machines = `
scp() { local to=${!#}; mkdir -p "${to%:}"; cp "${@:1:$#-1}" "${to%:}"; }
ssh() (
  machine=$1
  coordinator() {
    [ "$1" = storage ] || set -- "$@" -listen $machine:50051
    command coordinator "$@" -ops-listen $machine:0
  }
  cd $machine
  eval "$2"
)
members() { until [ "$(coordinator node list | grep -c 'storage-.* active')" = $1 ]; do sleep 0.1; done; }
`

// The commands of deploy.md start a cluster with TLS and tokens, and add machines of each kind.
func TestDocumentedCluster(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/operations/deploy.md")
	must(t, err)
	commands := func(heading string) string {
		_, section, found := strings.Cut(string(page), "## "+heading+"\n")
		if !found {
			t.Fatalf("deploy.md has no section %q", heading)
		}
		section, _, _ = strings.Cut(section, "\n#")
		var text strings.Builder
		for line := range strings.Lines(section) {
			if command, ok := strings.CutPrefix(line, "    "); ok {
				text.WriteString(command)
			}
		}
		return text.String()
	}
	const read = `[ "$(coordinator get -tenant shop -token-file shop.token cart -addr %s:50051)" = apples ]` + "\n"
	script := machines + commands("A cluster with TLS and tokens") +
		commands("A fourth machine") + "members 4\n" + fmt.Sprintf(read, "10.0.0.4") +
		commands("Separate coordinators and Redis") + "members 5\n" + fmt.Sprintf(read, "10.0.0.5")

	_, api := harness.SplitAddress(t, harness.FreeAddress(t))
	_, nodes := harness.SplitAddress(t, harness.FreeAddress(t))
	script = strings.NewReplacer(
		"postgres://coordinator:PASSWORD@10.0.0.9/pairdb_metadata", postgrestest.Start(t).Database(t),
		"10.0.0.", "127.0.0.", ":50051", fmt.Sprint(":", api), ":7000", fmt.Sprint(":", nodes),
	).Replace(script)

	dir := t.TempDir()
	output, err := os.Create(filepath.Join(dir, "output"))
	must(t, err)
	defer output.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.StartTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-c", script)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, output, output // Run would wait for the servers to close a pipe.
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(harness.Program())+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	err = cmd.Run()
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // The servers are in the process group of the shell.
	}
	var logs strings.Builder
	files, _ := filepath.Glob(filepath.Join(dir, "*", "log"))
	for _, file := range append(files, output.Name()) {
		text, _ := os.ReadFile(file)
		fmt.Fprintf(&logs, "%s:\n%s", file, text)
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, &logs)
	}
	for subject, operation := range map[string]string{"ada": "CreateTenant", "storage-6": "AddStorageNode"} {
		if !regexp.MustCompile(`"operation":"` + operation + `","outcome":"ok".*"subject":"` + subject + `"`).MatchString(logs.String()) {
			t.Errorf("the audit log does not show %s by %s:\n%s", operation, subject, &logs)
		}
	}
}
