//go:build ci || soak

package host

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const (
	deployDir = "../../../deploy/"
	patience  = time.Minute
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// machine stands in for a host or a container. Its files are in a directory, and its ports are free ones on loopback.
type machine struct {
	t     *testing.T
	root  string
	ports map[string]string // ports has the address that stands for a port on all interfaces.
	names []string          // names are pairs: a text in files and arguments, and what stands for it.
}

func newMachine(t *testing.T) *machine {
	m := &machine{t: t, root: t.TempDir(), ports: map[string]string{}}
	m.names = []string{"/etc/pairdb", m.root + "/etc/pairdb", "/var/lib/", m.root + "/var/lib/"}
	for _, port := range []string{"50051", "50080", "50379", "7000", "9090"} {
		address := harness.FreeAddress(t)
		m.ports[port] = address
		m.names = append(m.names, "0.0.0.0:"+port, address, `":`+port, `"`+address)
	}
	return m
}

func (m *machine) translate(text string) string { return strings.NewReplacer(m.names...).Replace(text) }

func (m *machine) write(path, text string) {
	must.Succeed(m.t, os.MkdirAll(filepath.Dir(m.root+path), 0o700))
	must.Succeed(m.t, os.WriteFile(m.root+path, []byte(text), 0o600))
}

// install copies a file or a directory to the machine.
func (m *machine) install(from, to string) {
	must.Succeed(m.t, filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			m.write(to+strings.TrimPrefix(path, from), m.translate(read(m.t, path)))
		}
		return err
	}))
}

// installHost puts a folder of "coordinator init" into /etc/pairdb. Its Postgres and its other hosts are down.
func (m *machine) installHost() {
	dir := m.t.TempDir()
	shell(m.t, dir, "DATABASE_PASSWORD=secret coordinator init -postgres postgres://coordinator@127.0.0.1:1/pairdb "+
		"a.example.net b.example.net c.example.net")
	m.names = append(m.names, "a.example.net:7000", m.ports["7000"],
		"b.example.net:7000", "127.0.0.1:2", "c.example.net:7000", "127.0.0.1:3")
	m.install(dir+"/hosts/a.example.net", "/etc/pairdb")
}

func (m *machine) start(env, args []string) *harness.Process {
	translate := func(words []string) (all []string) {
		for _, word := range words {
			all = append(all, m.translate(word))
		}
		return all
	}
	return start(m.t, translate(env), translate(args))
}

// start runs the program with only the given variables. Its standard error counts as the journal if the variables
// include JOURNAL_STREAM.
func start(t *testing.T, env, args []string) *harness.Process {
	const script = `[ -z "$JOURNAL_STREAM" ] || JOURNAL_STREAM=$(stat -Lc %d:%i /dev/stderr); exec "$0" "$@"`
	words := slices.Concat([]string{"-i"}, env, []string{"/bin/sh", "-c", script, harness.Program()}, args)
	return harness.StartProgram(t, "env", nil, words...)
}

func exitCode(p *harness.Process) int {
	select {
	case <-p.Done:
	case <-time.After(patience):
		p.T.Fatal("the process does not end")
	}
	return p.Cmd.ProcessState.ExitCode()
}

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + filepath.Dir(harness.Program()) + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path string) string {
	t.Helper()
	return string(must.Value(os.ReadFile(path))(t))
}

// findAll returns the first group of each match. The pattern applies to lines.
func findAll(text, pattern string) (all []string) {
	for _, match := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	return all
}

func find(t *testing.T, text, pattern string) string {
	t.Helper()
	all := findAll(text, pattern)
	if len(all) == 0 {
		t.Fatalf("nothing matches %s in:\n%s", pattern, text)
	}
	return all[0]
}
