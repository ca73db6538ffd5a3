//go:build ci || soak

package combined

import (
	"net/http"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestRestartedMachineWaitsForEachCoordinatorWithoutPostgres(t *testing.T) {
	t.Parallel()
	cluster := harness.StartCluster(t, harness.Shape{})
	late := cluster.Nodes[1]
	restarted := cluster.Nodes[2]
	restarted.Stop()
	cluster.Postgres.Stop(t)

	late.Pause()
	restarted.Start()
	restarted.AwaitReadiness(harness.StartTimeout, http.StatusServiceUnavailable, "has not been reached by")
	late.Resume()
	restarted.AwaitReadiness(harness.StartTimeout, http.StatusOK, "")
}

func TestSeparateNodeWaitsUntilItsAddressWorks(t *testing.T) {
	t.Parallel()
	cluster := harness.NewCluster(t, harness.Shape{Coordinators: 1, Nodes: 1, Join: true, Embedded: true})
	node := cluster.Nodes[0]
	address := node.AddLink()
	cluster.Start()
	node.AwaitReadiness(harness.StartTimeout, http.StatusOK, "")

	node.Stop()
	address.Cut()
	node.Start()
	node.AwaitReadiness(harness.StartTimeout, http.StatusServiceUnavailable, `"reason":"coordinators: `)
	address.Mend()
	node.AwaitReadiness(harness.StartTimeout, http.StatusOK, "")
}
