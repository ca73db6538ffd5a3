//go:build ci || soak

package deploy

import (
	"strings"
	"testing"
)

func TestAlertsFireWhenTheyShould(t *testing.T) {
	promtool(t, "test", "rules", "alerts_test.yml", "alerts_daily_test.yml")
	tests := read(t, "helm/prometheus/alerts_test.yml") + read(t, "helm/prometheus/alerts_daily_test.yml")
	for _, name := range alertNames(t) {
		for _, what := range []string{" fires\n", " is quiet\n"} {
			if !strings.Contains(tests, "name: "+name+what) {
				t.Errorf("no test named %q", name+strings.TrimSuffix(what, "\n"))
			}
		}
	}
}
