//go:build ci || soak

package commands

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// awaitPage waits until a page of a process's ops port has a text, or lacks it.
func awaitPage(t *testing.T, p *harness.Member, path, text string, present bool) {
	t.Helper()
	harness.Eventually(t, harness.StartTimeout, func() error {
		if _, page := harness.HTTPGet(t, "http://"+p.Ops+path); strings.Contains(page, text) != present {
			return fmt.Errorf("the presence of %q in %s is not %v", text, path, present)
		}
		return nil
	})
}

// All changes are made at the first coordinator. The second gets no request for the tenant between them.
func TestAnotherCoordinatorFollowsTheChangesOfATenant(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.Shape{
		Coordinators: 2, Nodes: 3, Embedded: true, NoTLS: true, NoTokens: true, RedisPort: true,
	})
	other := c.Coordinators[1]
	client := redis.NewClient(&redis.Options{Addr: other.RedisListen})
	defer client.Close()
	if err := client.Set(t.Context(), "k", strings.Repeat("v", 10_000), 0).Err(); err != nil {
		t.Fatal(err)
	}
	sha, err := client.ScriptLoad(t.Context(), "return 'a secret of the former tenant'").Result()
	if err != nil {
		t.Fatal(err)
	}
	const (
		limit = `coordinator_tenant_stored_bytes_limit{tenant="default"} `
		full  = "at the storage quota"
	)
	setQuota := func(bytes string) { c.Run("tenant", "set-limits", "default", "-stored-bytes", bytes) }

	setQuota("5000")
	awaitPage(t, other, "/metrics", limit+"5000\n", true)
	awaitPage(t, other, "/health/ready", full, true)

	setQuota("900000")
	awaitPage(t, other, "/metrics", limit+"900000\n", true)
	awaitPage(t, other, "/health/ready", full, false)

	setQuota("none")
	awaitPage(t, other, "/metrics", limit, false)

	setQuota("6000")
	awaitPage(t, other, "/metrics", limit+"6000\n", true)
	awaitPage(t, other, "/health/ready", full, true)

	c.Run("tenant", "delete", "default")
	awaitPage(t, other, "/metrics", `tenant="default"`, false)
	awaitPage(t, other, "/health/ready", full, false)

	c.Run("tenant", "create", "default")
	if got, err := client.EvalSha(t.Context(), sha, nil).Result(); !redis.HasErrorPrefix(err, "NOSCRIPT") {
		t.Errorf("the new tenant ran the script of the former: %v, %v", got, err)
	}
}
