//go:build ci || soak

package commands

import (
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var restartOperations = flag.Int64("restart.operations", 5000,
	"least number of operations in TestRestartsCauseNoErrors")

// All processes are restarted again and again, each directly after the one before.
// For clients this is latency: no operation fails.
func TestRestartsCauseNoErrors(t *testing.T) {
	t.Parallel()
	const clients, patience = 32, 5 * time.Second
	p := harness.StartCluster(t, separate(2, harness.QuickRing))
	l := harness.NewLoad(t)
	for range clients {
		l.Run(1, 0, l.OwnKeys(p.All().Client(client.Options{Timeout: patience})))
	}
	for round := 0; round == 0 || (l.Done.Load() < *restartOperations && !t.Failed()); round++ {
		for _, m := range slices.Concat(p.Nodes, p.Coordinators) {
			m.Restart()
		}
	}
	l.Check(p.Client(client.Options{}))
}
