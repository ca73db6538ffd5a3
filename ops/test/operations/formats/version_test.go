package formats

import (
	"os"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// programVersion returns what `coordinator version` says.
func programVersion(t *testing.T) string {
	stdout, stderr, code := harness.RunCommand(t, nil, "version")
	words := strings.Fields(stdout)
	if code != 0 || len(words) < 2 {
		t.Fatalf("exit code %d\n%s%s", code, stdout, stderr)
	}
	return words[1]
}

func TestChartHasTheVersionOfTheProgram(t *testing.T) {
	version := programVersion(t)
	chart := strings.ReplaceAll(string(must(os.ReadFile("../../../deploy/helm/Chart.yaml"))(t)), `"`, "")
	for _, field := range []string{"version", "appVersion"} {
		if line := field + ": " + version; !strings.Contains(chart, "\n"+line+"\n") {
			t.Errorf("Chart.yaml lacks %q", line)
		}
	}
}
