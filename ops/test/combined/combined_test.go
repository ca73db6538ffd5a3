//go:build ci || soak

// Package combined tests processes that are a coordinator and a storage node.
package combined

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// site is the machines of one cluster. Each machine has a directory, and all have the same configuration.
type site struct {
	t         *testing.T
	dir, text string
}

func newSite(t *testing.T) *site {
	return &site{t: t, dir: t.TempDir(), text: fmt.Sprintf("metadata \"postgres\" { url = %q }\nidempotency \"cluster\" {}\n%s",
		postgrestest.Start(t).Database(t), harness.QuickMaintenance)}
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) addBlocks(ids ...string) {
	for _, id := range ids {
		s.text += fmt.Sprintf("storage_node %q { address = %q }\n", id, harness.FreeAddress(s.t))
	}
}

func (s *site) args(machine string, more ...string) []string {
	if err := os.WriteFile(s.path(machine+".hcl"), []byte(s.text), 0o600); err != nil {
		s.t.Fatal(err)
	}
	return append([]string{"-config", s.path(machine + ".hcl"), "-data", s.path(machine), "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0"}, more...)
}

// start starts the machines with the given nodes at once, and waits until all are ready.
func (s *site) start(ids ...string) (started []*harness.Process) {
	for _, id := range ids {
		started = append(started, harness.Start(s.t, harness.NodeLine, s.args(id, "-storage-node", id)...))
	}
	for _, p := range started {
		p.AwaitServing()
		awaitReadiness(p, http.StatusOK, `"vote"`)
	}
	return started
}

func awaitReadiness(p *harness.Process, want int, text string) {
	p.T.Helper()
	harness.Eventually(p.T, harness.StartTimeout, func() error {
		if code, body := harness.HTTPGet(p.T, "http://"+p.Ops+"/health/ready"); code != want || !strings.Contains(body, text) {
			return fmt.Errorf("readiness: %d %s", code, body)
		}
		return nil
	})
}

func run(p *harness.Process, args ...string) string {
	p.T.Helper()
	out, said, code := p.Command(args...)
	if code != 0 {
		p.T.Fatalf("%q: exit %d\n%s%s", args, code, out, said)
	}
	return out
}

func awaitActive(p *harness.Process, want int) {
	p.T.Helper()
	harness.Eventually(p.T, harness.StartTimeout, func() error {
		if out := run(p, "node", "list"); strings.Count(out, " active ") != want {
			return fmt.Errorf("want %d active nodes:\n%s", want, out)
		}
		return nil
	})
}

func TestLifeOfACluster(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	if _, said, code := harness.RunCommand(t, nil, "certs", "-authority", s.path("authority"), "-out", s.dir, "certs"); code != 0 {
		t.Fatal(said)
	}
	s.text += fmt.Sprintf("storage {\n tls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n }\n}\n", s.path("certs/ca.pem"), s.path("certs/host.pem"), s.path("certs/host-key.pem"))
	s.addBlocks("a", "b", "c")
	machines := s.start("a", "b", "c")
	a, b, c := machines[0], machines[1], machines[2]
	run(a, "tenant", "create", "shop")
	run(a, "put", "-tenant", "shop", "-idempotency-key", "first", "cart", "apples")
	expectCart := func(p *harness.Process) {
		t.Helper()
		harness.Eventually(t, harness.StartTimeout, func() error {
			if out, said, _ := p.Command("get", "-tenant", "shop", "-consistency", "all", "cart"); out != "apples" {
				return fmt.Errorf("got %q: %s", out, said)
			}
			return nil
		})
	}
	expectCart(b)
	checkMetrics(b)

	t.Log("A machine that has lost its disk is not ready until the disk is rebuilt, which needs both other nodes.")
	for _, p := range []*harness.Process{b, c} {
		if code := p.Terminate(); code != 0 || strings.Contains(p.Output(), `"@level":"error"`) {
			t.Fatalf("exit %d", code)
		}
	}
	if err := os.RemoveAll(s.path("c")); err != nil {
		t.Fatal(err)
	}
	c = harness.Start(t, harness.ServingLine, s.args("c", "-storage-node", "c")...)
	awaitReadiness(c, http.StatusServiceUnavailable, `"reason":"vote: `)
	b = s.start("b")[0]
	awaitReadiness(c, http.StatusOK, "")
	expectCart(c)

	t.Log("A fourth machine joins. Only its own file has its block.")
	s.addBlocks("d")
	d := s.start("d")[0]
	awaitActive(a, 4)
	expectCart(d)

	t.Log("A restart does not bring back a node that was removed.")
	run(a, "node", "remove", "d")
	harness.Eventually(t, harness.StartTimeout, func() error {
		if out := run(a, "node", "list"); regexp.MustCompile(`(?m)^d\s`).MatchString(out) {
			return fmt.Errorf("d is still a member:\n%s", out)
		}
		return nil
	})
	d.Terminate()
	d = harness.Start(t, harness.ServingLine, s.args("d", "-storage-node", "d")...)
	harness.Eventually(t, harness.StartTimeout, d.Logged("stays removed"))
	expectCart(d)
	awaitActive(b, 3)
}

// checkMetrics checks that one page has the metrics of both roles. Prometheus rejects a page that repeats a metric.
func checkMetrics(p *harness.Process) {
	_, page := harness.HTTPGet(p.T, "http://"+p.Ops+"/metrics")
	seen := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\S+)`).FindAllStringSubmatch(page, -1) {
		if seen[m[1]] {
			p.T.Errorf("%s appears twice", m[1])
		}
		seen[m[1]] = true
	}
	for _, want := range []string{"coordinator_ready 1", "storage_ready 1", `storage_dependency_up{dependency="disk"} 1`, "storage_memory_budget_bytes ", "storage_connections "} {
		if !strings.Contains(page, "\n"+want) {
			p.T.Errorf("the metrics lack %s", want)
		}
	}
}

func TestSecondProcessWithEmbeddedNodesIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.text += "node_id = \"auto\"\nstorage { embedded = 3 }\n"
	first := harness.Start(t, harness.ServingLine, s.args("first")...)
	run(first, "tenant", "create", "shop")
	run(first, "put", "-tenant", "shop", "cart", "apples")
	if _, said, code := harness.RunCommand(t, nil, s.args("second")...); code != 1 || !strings.Contains(said, "-storage-node ID") {
		t.Errorf("exit %d: %s", code, said)
	}
	first.Terminate()
	if got := run(harness.Start(t, harness.ServingLine, s.args("first")...), "get", "-tenant", "shop", "cart"); got != "apples" {
		t.Errorf("got %q", got)
	}
}
