//go:build ci || soak

package commands

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// The command, the health page and the metric give one verdict, although no request is sent.
func TestVerdictOnAFullRedis(t *testing.T) {
	t.Parallel()
	redis := redistest.Start(t, redistest.Options{AppendOnly: true})
	c := harness.StartFromText(t, fmt.Sprintf(`node_id = "c"
data_dir = %q
server { listen = "127.0.0.1:0" }
metrics { listen = "127.0.0.1:0" }
metadata "sqlite" {}
storage { embedded = 1 }
idempotency "redis" { address = %q }
`, t.TempDir(), redis.Addr()))
	well := "OK: All is well."
	state := "ok"
	severity := 0.0
	if out, _, _ := c.Command("status"); strings.Contains(out, "is filling up") {
		// The disk of this machine may be nearly full.
		well = "DEGRADED: The disk"
		state = "degraded"
		severity = 1
	}
	for _, step := range []struct {
		maxMemory, begins, state string
		verdict, up              float64
	}{
		{"1", "DEGRADED: Redis (idempotency store) refuses writes.", "degraded", 1, 0},
		{"0", well, state, severity, 1},
	} {
		if _, err := redis.Do(t.Context(), "config", "set", "maxmemory", step.maxMemory); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, time.Minute, func() error {
			out, _, code := c.Command("status")
			asJSON, _, codeOfJSON := c.Command("status", "-json")
			ready, page := harness.HTTPGet(t, "http://"+c.Ops+"/health/ready")
			verdict := harness.Metric(t, c, "coordinator_verdict")
			up := harness.Metric(t, c, `coordinator_dependency_up{dependency="idempotency"}`)
			if !strings.HasPrefix(out, step.begins) || code != 0 || codeOfJSON != code ||
				!strings.Contains(asJSON, `"state": "`+step.state) ||
				ready != 200 || !strings.Contains(page, `"verdict":{"state":"`+step.state) ||
				verdict != step.verdict || up != step.up {
				return fmt.Errorf("exit codes %d and %d, metrics %v and %v, health %d %s\n%s%s",
					code, codeOfJSON, verdict, up, ready, page, out, asJSON)
			}
			return nil
		})
	}
}
