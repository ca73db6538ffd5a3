//go:build ci || soak

package combined

import (
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

func TestClusterBehindAPooler(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Shape{})
	c.Database = c.Postgres.Pooler(t, c.Database, "pool_mode = transaction")
	c.Start()
	load := harness.NewLoad(t)
	all := c.All().Client(client.Options{IdempotentWrites: true})
	load.Run(3, 20*time.Millisecond, load.OwnKeys(all), load.Increments(all))

	t.Log("A killed process gets its id back, and catches up.")
	c.Nodes[2].Kill()
	load.Await(10, time.Minute)
	c.Nodes[2].Start()
	load.Check(all)
	c.AwaitCaughtUp(time.Minute)
	if said := c.Nodes[2].Output(); strings.Contains(said, "is held by") {
		t.Errorf("the restart waited for its id:\n%s", said)
	}

	t.Log("Every coordinator obeys a deletion that has returned.")
	c.Run("tenant", "create", "shop")
	for _, m := range c.Nodes {
		m.Run("put", "-tenant", "shop", "cart", "apples")
	}
	c.Run("tenant", "delete", "-yes", "shop")
	for _, m := range c.Nodes {
		if out, _, code := m.Command("get", "-tenant", "shop", "cart"); code == 0 {
			t.Errorf("%s still serves %q", m.ID, out)
		}
	}
}
