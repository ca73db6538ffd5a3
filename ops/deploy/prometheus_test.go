package deploy

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/telemetry/tracing"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// pages returns the metrics of a coordinator and of a storage node after
// all kinds of events, so that all families exist.
func pages(t *testing.T) string {
	t.Helper()
	s := metrics.New("1", "c")
	s.Request("WriteKeyValue", codes.OK, time.Millisecond)
	s.TenantRequest("shop", true, codes.OK, time.Millisecond)
	e := s.Events()
	e.ReplicaCall("storage-1", coord.CallApply, time.Millisecond, nil)
	e.Hedge("storage-1")
	e.Background("store hints", nil)
	s.ReportStatus(func() coord.Status {
		return coord.Status{
			Nodes:       []coord.NodeState{{ClockKnown: true, StorageNode: coord.StorageNode{ID: "storage-1"}}},
			Maintenance: coord.MaintenanceStats{Jobs: coord.JobProgress{"repair": 0}},
		}
	})
	s.Engine(func() coord.Counters { return coord.Counters{} })
	up := []health.Dependency{{Name: "metadata", State: "up"}}
	s.Health("coordinator", func() bool { return true }, func() []health.Dependency { return up })
	s.Pool("metadata", func() coord.PoolStats { return coord.PoolStats{} })
	s.Migrations(func() (coord.MigrationState, bool) { return coord.MigrationState{}, true })
	rejected := new(rejections.Counter)
	rejected.AddUnknownCommand("hset", true)
	s.Rejections(rejected)
	large := new(collection.Census)
	list := collection.Encode(coord.TypeList, make([]collection.Member, collection.LargeMembers))
	large.Observe("shop", "queue", new(coord.State), &coord.Mutation{
		Kind: coord.MutationSet, Type: coord.TypeList, Value: list,
	})
	s.LargeCollections(large)
	s.Quotas(func(int) []metrics.Quota { return []metrics.Quota{{Allowances: []metrics.Allowance{{}}}} })
	s.Spans("coordinator", func() tracing.Stats { return tracing.Stats{} })
	addProcessMetrics(t, &s.Page)
	s.Restricted(nil)
	files := func() map[string]auth.Term { return map[string]auth.Term{"ca.pem": {}} }
	s.Certificates("coordinator", files)
	s.PresentedTokens(func() []auth.Expiry { return []auth.Expiry{{}} })
	var node metrics.Page
	node.Certificates("storage", files)
	node.JoinToken(func() (auth.Term, error) { return auth.Term{}, nil })
	node.Node("storage-1")
	node.Storage(func() coord.NodeStats { return coord.NodeStats{Jobs: coord.JobProgress{"scrub": 0}} })
	node.Spans("storage", func() tracing.Stats { return tracing.Stats{} })
	node.Health("storage", func() bool { return true }, func() []health.Dependency { return up })
	return string(node.Write(s.Write(nil)))
}

// metricNames matches the names of PairDB's metrics and of process metrics.
var metricNames = regexp.MustCompile(`\b(?:coordinator|storage|go|process)_[a-z0-9_]+`)

// sampleNames returns the names of all samples on the pages.
func sampleNames(t *testing.T) map[string]bool {
	names := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^([a-z_]+)(?:\{.*\})? \S+$`).FindAllStringSubmatch(pages(t), -1) {
		names[m[1]] = true
	}
	return names
}

func alertNames(t *testing.T) []string {
	t.Helper()
	var names []string
	for _, m := range regexp.MustCompile(`(?m)^      - alert: (\w+)$`).
		FindAllStringSubmatch(read(t, "helm/prometheus/alerts.yml"), -1) {
		names = append(names, m[1])
	}
	if len(names) < 20 {
		t.Fatalf("only %d alerts are found", len(names))
	}
	return names
}

func TestAlertsNameMetricsThatExist(t *testing.T) {
	exist := sampleNames(t)
	rules := regexp.MustCompile(`(?m)^ +(summary|description|runbook_url): .*$`).
		ReplaceAllString(read(t, "helm/prometheus/alerts.yml"), "")
	for _, name := range metricNames.FindAllString(rules, -1) {
		if !exist[name] {
			t.Errorf("no page has %s", name)
		}
	}
}

// Alerts select and group by labels that the metrics have.
func TestAlertsSelectLabelsThatExist(t *testing.T) {
	all := pages(t)
	known := map[string]bool{"instance": true, "job": true, "alertname": true}
	for _, m := range regexp.MustCompile(`[{,]([a-z_]+)="`).FindAllStringSubmatch(all, -1) {
		known[m[1]] = true
	}
	rules := read(t, "helm/prometheus/alerts.yml")
	for _, m := range regexp.MustCompile(`(?:by|on) \(([a-z, ]+)\)`).FindAllStringSubmatch(rules, -1) {
		for _, name := range strings.Split(m[1], ", ") {
			if !known[name] {
				t.Errorf("no metric has label %q", name)
			}
		}
	}
	for _, m := range regexp.MustCompile(`method=~"([^"]+)"`).FindAllStringSubmatch(rules, -1) {
		for _, method := range strings.Split(m[1], "|") {
			if !strings.Contains(all, `method="`+method+`"`) {
				t.Errorf("no request has method %q", method)
			}
		}
	}
	for _, m := range regexp.MustCompile(`code=~?"([^"]+)"`).FindAllStringSubmatch(rules, -1) {
		for _, code := range strings.Split(m[1], "|") {
			if _, err := codeOf(code); err != nil {
				t.Errorf("code %q: %v", code, err)
			}
		}
	}
}

func codeOf(name string) (c codes.Code, err error) {
	return c, c.UnmarshalJSON([]byte(`"` + name + `"`))
}

// The Debian package prometheus contains promtool.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	path, err := exec.LookPath("promtool")
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal("promtool is not on PATH, and CI needs it")
		}
		t.Skip("NOT CHECKED: promtool is not on PATH (Debian: apt-get install prometheus)")
	}
	cmd := exec.Command(path, args...)
	cmd.Dir = "helm/prometheus"
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func TestAlertRulesAreValid(t *testing.T) { promtool(t, "check", "rules", "alerts.yml") }

func TestDashboardShowsMetricsThatExist(t *testing.T) {
	exist := sampleNames(t)
	dashboard := read(t, "helm/grafana/dashboard.json")
	shown := map[string]bool{}
	for _, m := range regexp.MustCompile(`"expr": "((?:[^"\\]|\\.)*)"`).FindAllStringSubmatch(dashboard, -1) {
		for _, name := range metricNames.FindAllString(m[1], -1) {
			shown[name] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(shown)) {
		if !exist[name] {
			t.Errorf("no page has %s", name)
		}
	}
	if len(shown) < 30 {
		t.Errorf("only %d metrics are shown", len(shown))
	}
}

func TestEveryAlertHasARunbook(t *testing.T) {
	links := regexp.MustCompile(`(?m)^          runbook_url: (\S+)$`).
		FindAllStringSubmatch(read(t, "helm/prometheus/alerts.yml"), -1)
	for i, name := range alertNames(t) {
		want := "https://github.com/pairdb/coordinator/blob/main/ops/docs/operations/alerts.md#" + strings.ToLower(name)
		if i >= len(links) || links[i][1] != want {
			t.Errorf("%s has no runbook_url %s", name, want)
		}
	}
	page := read(t, "../docs/operations/alerts.md")
	for _, name := range alertNames(t) {
		if !strings.Contains(page, "\n## "+name+"\n") {
			t.Errorf("alerts.md has no section %s", name)
		}
	}
}

// panel is a part of the Grafana dashboard. A heading is a panel without queries.
type panel struct {
	Title, Description string
	Targets            []struct{ Expr string }
}

func panels(t *testing.T) []panel {
	t.Helper()
	var dashboard struct{ Panels []panel }
	if err := json.Unmarshal([]byte(read(t, "helm/grafana/dashboard.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	return dashboard.Panels
}

func TestDashboardPanelsAreDescribed(t *testing.T) {
	for _, panel := range panels(t) {
		if len(panel.Targets) > 0 && panel.Description == "" {
			t.Errorf("the panel %q has no description", panel.Title)
		}
	}
}

// Without Grafana's variables, the queries must be valid PromQL.
func TestDashboardQueriesAreValid(t *testing.T) {
	rules := []byte("groups:\n- name: dashboard\n  rules:\n")
	queries := 0
	for _, panel := range panels(t) {
		for _, target := range panel.Targets {
			expr, err := json.Marshal(strings.ReplaceAll(target.Expr, "$__rate_interval", "5m")) // JSON is YAML
			if err != nil {
				t.Fatal(err)
			}
			rules = append(rules, fmt.Sprintf("  - record: dashboard:query_%d\n    expr: %s\n", queries, expr)...)
			queries++
		}
	}
	if queries < 50 {
		t.Fatalf("only %d queries", queries)
	}
	file := filepath.Join(t.TempDir(), "rules.yml")
	if err := os.WriteFile(file, rules, 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, "check", "rules", file)
}
