//go:build ci || soak

// Package combined tests processes that are a coordinator and a storage node.
package combined

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// start starts machines at once, and waits until all are ready.
func start(machines ...*harness.Member) {
	harness.StartAll(machines...)
	for _, m := range machines {
		m.AwaitReadiness(harness.StartTimeout, http.StatusOK, `"vote"`)
	}
}

func wantRefusal(t *testing.T, reason string, m *harness.Member) {
	t.Helper()
	if _, said, code := harness.RunRefused(t, m.Args()...); code != 1 || !strings.Contains(said, reason) {
		t.Fatalf("got exit %d, want 1 and %q: %s", code, reason, said)
	}
}

func TestLifeOfACluster(t *testing.T) {
	t.Parallel()
	cluster := harness.NewCluster(t, harness.Shape{Config: harness.QuickMaintenance})
	machines := cluster.Nodes
	start(machines...)
	a := machines[0]
	b := machines[1]
	c := machines[2]
	a.Run("tenant", "create", "shop")
	a.Run("put", "-tenant", "shop", "-idempotency-key", "first", "cart", "apples")
	expectCart := func(p *harness.Member) {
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
	if status := b.Run("status"); !strings.Contains(status, "As storage-2 sees it") {
		t.Errorf("the coordinator lacks the name of its storage node:\n%s", status)
	}
	// Each coordinator has a connection for unary calls. Only the other two have connections for their two streams.
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, page := harness.HTTPGet(t, "http://"+b.Ops+"/metrics")
		if !strings.Contains(page, "\nstorage_connections 7\n") {
			return fmt.Errorf("want 7 in %q", regexp.MustCompile(`\nstorage_connections .*`).FindString(page))
		}
		return nil
	})

	t.Log("A machine that has lost its disk is not ready until the disk is rebuilt, which needs both other nodes.")
	for _, p := range []*harness.Member{b, c} {
		if code := p.Terminate(); code != 0 || strings.Contains(p.Output(), `"@level":"error"`) {
			t.Fatalf("exit %d", code)
		}
	}
	if err := os.RemoveAll(c.Dir); err != nil {
		t.Fatal(err)
	}
	c.Start()
	c.AwaitReadiness(harness.StartTimeout, http.StatusServiceUnavailable, `"reason":"vote: `)
	start(b)
	c.AwaitReadiness(harness.StartTimeout, http.StatusOK, "")
	expectCart(c)

	t.Log("A fourth machine joins. Only its own file has its block.")
	d := cluster.AddCombined("d")
	start(d)
	a.AwaitNodes(4, harness.StartTimeout)
	expectCart(d)

	t.Log("A restart does not bring back a node that was removed.")
	a.Run("node", "remove", "d")
	harness.Eventually(t, harness.StartTimeout, func() error {
		if out := a.Run("node", "list"); regexp.MustCompile(`(?m)^d\s`).MatchString(out) {
			return fmt.Errorf("d is still a member:\n%s", out)
		}
		return nil
	})
	d.Terminate()
	d.Start()
	harness.Eventually(t, harness.StartTimeout, d.Logged("stays removed"))
	for _, p := range []*harness.Member{a, d} {
		harness.Eventually(t, harness.StartTimeout, func() error {
			if out, _, _ := p.Command("status"); !strings.Contains(out, "Node d runs, but is not a member") {
				return fmt.Errorf("the verdict does not name d:\n%s", out)
			}
			return nil
		})
	}
	expectCart(d)
	b.AwaitNodes(3, harness.StartTimeout)
}

// checkMetrics checks that one page has the metrics of both roles. Prometheus rejects a page that repeats a metric.
func checkMetrics(p *harness.Member) {
	_, page := harness.HTTPGet(p.T, "http://"+p.Ops+"/metrics")
	seen := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\S+)`).FindAllStringSubmatch(page, -1) {
		if seen[m[1]] {
			p.T.Errorf("%s appears twice", m[1])
		}
		seen[m[1]] = true
	}
	for _, want := range []string{
		"coordinator_ready 1", "storage_ready 1", `storage_dependency_up{dependency="disk"} 1`,
		"storage_memory_budget_bytes ", "storage_connections ",
	} {
		if !strings.Contains(page, "\n"+want) {
			p.T.Errorf("the metrics lack %s", want)
		}
	}
}

func TestSecondProcessWithEmbeddedNodesIsRefused(t *testing.T) {
	t.Parallel()
	// The configuration has only one storage block, so the embedded nodes exclude the harness's TLS.
	c := harness.NewCluster(t, harness.Shape{NoTLS: true, Config: "storage { embedded = 3 }"}).Apart()
	first := c.AddCoordinator("auto").Start()
	first.Run("tenant", "create", "shop")
	first.Run("put", "-tenant", "shop", "cart", "apples")
	wantRefusal(t, "-storage-node ID", c.AddCoordinator("auto"))
	first.Terminate()
	if got := first.Start().Run("get", "-tenant", "shop", "cart"); got != "apples" {
		t.Errorf("got %q", got)
	}
}
