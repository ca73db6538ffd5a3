package cluster_test

import (
	"testing"

	"github.com/pairdb/coordinator/ops/test/cluster"
)

func TestIncrementalBackupAndRestore(t *testing.T) {
	scenario{cluster.Config{}, func(c *cluster.Cluster) {
		ctx, e := c.Context(), c.Engine()
		take := func(previous *cluster.Backup) *cluster.Backup {
			b, err := cluster.TakeBackup(ctx, e, previous)
			c.Must(err)
			return b
		}
		keys := c.Fill("k", 50, "v")
		c.Converge()
		full := take(nil)
		expect(c, "versions in the full backup", full.Exported, 50)

		c.Put("k0", "")
		c.Converge()
		second := take(full)
		expect(c, "versions in the second backup", second.Exported, 1)
		c.Node("n3").Crash()
		c.Put("k1", "changed")
		third := take(second)
		expect(c, "versions in a backup without n3", third.Exported, 1)

		c.Heal()
		c.Await(c.Add(c.NewNode()))
		expect(c, "a backup after a migration is incremental", take(third).Incremental, false)

		c.Must(e.DeleteTenant(ctx, cluster.Tenant))
		_, err := e.CreateTenant(ctx, cluster.Tenant, 3)
		c.Must(err)
		c.Put("k2", "newer")
		result, err := third.Restore(ctx, e, cluster.Tenant)
		c.Must(err)
		expect(c, "keys that the restore found newer", result.Newer, 1)
		expect(c, "deleted key", c.Get("k0"), "")
		expect(c, "changed key", c.Get("k1"), "changed")
		expect(c, "newer key", c.Get("k2"), "newer")
		expectValues(c, keys[3:], "v")
	}}.run(t)
}
