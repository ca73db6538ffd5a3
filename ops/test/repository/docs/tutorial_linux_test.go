//go:build ci || soak

package docs

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// learner follows the tutorial, on free ports.
type learner struct {
	t          *testing.T
	dev        *harness.Process
	dir        string
	watch, job *shell
}

// Each command of the tutorial prints what the page shows.
func TestTutorial(t *testing.T) {
	t.Parallel()
	need(t, "curl", "--version")
	need(t, "redis-cli", "--version")
	l := &learner{t: t, dir: t.TempDir()}
	must.Succeed(t, os.Symlink(harness.Program(), filepath.Join(l.dir, "coordinator")))
	var prose string
	for paragraph := range strings.SplitSeq(readText(t, "../../../docs/tutorial.md"), "\n\n") {
		code, isCode := strings.CutPrefix(strings.ReplaceAll(paragraph, "\n    ", "\n"), "    ")
		file := regexp.MustCompile("Save .* as `(.*)`:$").FindStringSubmatch(prose)
		switch {
		case !isCode:
			prose = paragraph
			l.follow(prose)
		case code == "make dev":
			l.makeDev()
		case file != nil:
			must.Succeed(t, os.WriteFile(filepath.Join(l.dir, file[1]), []byte(code), 0o600))
		case strings.HasSuffix(prose, "The watch prints:"):
			l.await(l.watch, "…"+code)
		case strings.HasPrefix(code, "$ "):
			for step := range strings.SplitSeq(code[2:], "\n$ ") {
				command, want, _ := strings.Cut(step, "\n")
				l.run(command, want)
			}
		default:
			t.Fatalf("the test does not understand this block:\n%s", code)
		}
	}
	if l.watch == nil || l.job == nil {
		t.Error("the test has not found the watch and the lease")
	}
}

func (l *learner) makeDev() {
	plan, err := exec.Command("make", "-n", "-C", "../../../..", "dev").Output()
	must.Succeed(l.t, err)
	expectMatches(l.t, string(plan), `(?s)first build takes a few minutes.* -o coordinator .*^\./coordinator -dev$`)
	l.dev = harness.StartDev(l.t)
	harness.Eventually(l.t, harness.StartTimeout, l.dev.Logged("Try:"))
}

// follow does what a paragraph of prose asks for.
func (l *learner) follow(prose string) {
	if m := regexp.MustCompile("terminal, run `(.*?)`").FindStringSubmatch(prose); m != nil {
		l.run(m[1], "…")
	}
	if m := regexp.MustCompile(`[Pp]ress \*Stop (.*?)\*`).FindStringSubmatch(prose); m != nil {
		l.press(m[1], "stop")
		harness.Eventually(l.t, harness.StartTimeout, func() error {
			status, _, _ := l.dev.Command("status")
			verdict, _, _ := strings.Cut(status, "\n\n")
			return compare(verdict, "…down: …"+m[1]+"…")
		})
	}
	if strings.HasPrefix(prose, "Start both nodes") {
		l.press("storage-1", "start")
		l.press("storage-2", "start")
		l.dev.Await("OK: ", "status")
	}
}

// press sends the request of a button in the console.
func (l *learner) press(node, action string) {
	response, err := http.Post("http://"+l.dev.Ops+"/dev/nodes/"+node+"/"+action, "", nil)
	must.Succeed(l.t, err)
	response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		l.t.Fatalf("%s %s: %s", action, node, response.Status)
	}
}

func (l *learner) run(command, want string) {
	_, redis := harness.SplitAddress(l.t, l.dev.RedisAddress())
	local := strings.NewReplacer(
		// The further flags make curl and redis-cli print as they do in a terminal.
		"http://127.0.0.1:50080", "-s "+l.dev.HTTPAddress(),
		"-p 50379", fmt.Sprint("--no-raw -p ", redis),
		// The job lasts until its rival waits.
		"sleep 20", "sh -c 'echo working; until [ -e finished ]; do sleep 0.1; done'",
	).Replace(command)
	s := startShell(l.t, l.dir, "COORDINATOR_ADDR="+l.dev.GRPC+" "+local)
	switch {
	case strings.Contains(command, " watch "):
		l.watch = s
		for line := range strings.SplitSeq(want, "\n") { // The existing keys come in any order.
			l.await(s, "…"+line+"…")
		}
		return
	case strings.Contains(command, " sleep "):
		l.job = s
		l.await(s, want+"working")
		return
	case strings.Contains(command, " -wait "):
		l.await(s, "waiting…")
		must.Succeed(l.t, os.WriteFile(filepath.Join(l.dir, "finished"), nil, 0o600))
		must.Succeed(l.t, l.job.Wait())
	}
	if err := s.Wait(); (err != nil) != strings.HasPrefix(want, "error:") {
		l.t.Errorf("%s ended with %v", command, err)
	}
	if err := compare(s.output(), want); err != nil {
		l.t.Fatalf("%s: %v", command, err)
	}
}

func (l *learner) await(s *shell, want string) {
	harness.Eventually(l.t, harness.StartTimeout, func() error { return compare(s.output(), want) })
}

// compare matches output with the text of the page, in which "…" stands for anything.
func compare(got, want string) error {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".*")
	if !regexp.MustCompile("(?s)^" + pattern + "\n?$").MatchString(got) {
		return fmt.Errorf("got\n%s\nwant\n%s", got, want)
	}
	return nil
}
