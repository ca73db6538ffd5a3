//go:build ci || soak

package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/auth"
)

func TestOnlyMonitorsSeeTenantsInMetrics(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Shape{Coordinators: 1, Nodes: 3, Embedded: true, RedisPort: true, NoTLS: true})
	p := c.Coordinators[0]
	client := redis.NewClient(&redis.Options{Addr: p.RedisListen, Username: "default", Password: c.Token})
	defer client.Close()
	members := make([]any, 5000)
	for i := range members {
		members[i] = i
	}
	must.Succeed(t, client.SAdd(t.Context(), "visits:ada", members...).Err())

	for who, caller := range map[string]struct {
		token       string
		seesTenants bool
	}{
		"a stranger":     {"", false},
		"a forger":       {"forged", false},
		"an application": {c.Sign("default", time.Hour), false},
		"a monitor":      {c.Sign("other", time.Hour, auth.MonitorRole), true},
	} {
		_, page := harness.HTTPGetAs(t, caller.token, "http://"+p.Ops+"/metrics")
		if strings.Contains(page, `tenant="default"`) != caller.seesTenants {
			t.Errorf("%s sees the tenant: %t", who, !caller.seesTenants)
		}
		if strings.Contains(page, "\ncoordinator_tenant_series_hidden 1") == caller.seesTenants {
			t.Errorf("%s is told of hidden series: %t", who, caller.seesTenants)
		}
		if strings.Contains(page, "visits:ada") || !strings.Contains(page, "\ncoordinator_ready 1") {
			t.Errorf("%s sees a key, or misses the open series", who)
		}
	}
}
