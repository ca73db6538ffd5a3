//go:build ci || soak

package commands

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var storageKills = flag.Int("storage.kills", 3, "how often TestKilledStorageNodesKeepWrites kills a storage node")

// A storage node that is killed under load has every write that it acknowledged
// when it is back. The tenant has a single replica of each key, so no other
// node can make up for a lost write.
func TestKilledStorageNodesKeepWrites(t *testing.T) {
	t.Parallel()
	for _, sync := range []bool{true, false} {
		t.Run(fmt.Sprintf("sync=%t", sync), func(t *testing.T) { killStorageNodes(t, sync, *storageKills) })
	}
}

func killStorageNodes(t *testing.T, synced bool, kills int) {
	c := harness.StartCluster(t, separate(1, "consistency {\n write_timeout = \"1s\"\n read_timeout = \"2s\"\n}",
		fmt.Sprintf("-sync=%t", synced)))
	c.Run("tenant", "create", "single", "-rf", "1")
	l := harness.NewLoad(t)
	single := c.Client(client.Options{Tenant: "single", MaxAttempts: 1})
	var write harness.Step = func(worker, n int) error { return l.Write(single.Put, fmt.Sprint(worker, "-", n%64), 10) }
	random := rand.New(rand.NewPCG(1, uint64(kills)))
	for range kills {
		l.Run(16, 0, write.Excusing(func(error) bool { return true }))
		l.Await(13+random.Int64N(50), harness.StartTimeout)
		victim := c.Nodes[random.IntN(len(c.Nodes))]
		victim.Kill()
		l.Stop()
		victim.Start()
		l.Check(c.Client(client.Options{Tenant: "single", Timeout: harness.StartTimeout}))
	}
}
