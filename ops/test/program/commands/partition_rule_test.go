//go:build ci || soak

package commands

import (
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestRestoreKeepsOrChangesThePartitionRule(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t)
	p.Expect(2, "key, tag or tenant", "tenant", "create", "shop", "-partition-by", "hash")
	p.Expect(0, "partition by tag", "tenant", "create", "shop", "-partition-by", "tag")
	p.Expect(0, " tag ", "tenant", "list")
	p.Expect(0, "partition by tag: {7}", "explain", "-tenant", "shop", "order/{7}/1")

	store := t.TempDir() + "/"
	keys := []string{"a{1}", "b{1}", "a{2}", "b{2}", "plain"}
	for _, value := range []string{"first", "second"} {
		for _, key := range keys {
			p.Run("put", "-tenant", "shop", key, value)
		}
		p.Run("backup", "-out", store)
	}

	p.Run("tenant", "create", "whole", "-partition-by", "tenant")
	for tenant, rule := range map[string]string{"copy": "tag", "whole": "tenant", "default": "key"} {
		p.Run("restore", store, "-tenant", "shop", "-into", tenant)
		p.Expect(0, `"partition_by": "`+rule+`"`, "tenant", "get", tenant, "-json")
		for _, key := range keys {
			p.Expect(0, "second", "get", "-tenant", tenant, key)
		}
	}
}
