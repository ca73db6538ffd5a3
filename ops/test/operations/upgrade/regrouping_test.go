//go:build soak

package upgrade

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

// TestUpgradeAndRegrouping upgrades six machines without groups, and regroups them. No operation fails, the history
// is linearizable, and the backups of each stage restore.
func TestUpgradeAndRegrouping(t *testing.T) {
	if *oldProgram == "" {
		t.Skip("needs -upgrade.old")
	}
	c := harness.StartCluster(t, harness.Shape{Combined: 6, Pool: 2, Program: *oldProgram})
	if strings.Contains(c.Run("node", "list"), "group-") {
		t.Skip("needs an old program that forms no groups")
	}
	store(t, c.Endpoint)
	l := harness.NewLoad(t)
	all := c.All().Client(client.Options{IdempotentWrites: true})
	l.Run(workers, 50*time.Millisecond, l.Registers(all, 500), l.Increments(all), l.Transfers(all, 200))

	place := t.TempDir()
	var moments []string
	backUp := func() {
		l.Await(20, time.Minute)
		c.Run("put", "backups", fmt.Sprint(len(moments)))
		t.Log(c.Run("backup", "-out", place))
		moments = append(moments, time.Now().Format(time.RFC3339Nano))
	}
	backUp()

	for _, m := range c.Nodes {
		m.Stop()
		m.Launcher = []string{harness.Program()}
		m.Start()
		l.Await(20, time.Minute)
	}
	finish(c, c.Coordinators[0])
	awaitOutput(c, "Regrouping the storage nodes would help", "status")
	backUp()
	backUp()

	t.Log(c.Run("node", "zones", "-plan"))
	before := l.Done.Load()
	began := time.Now()
	c.Run("node", "zones", "-apply")
	awaitOutput(c, "group-2", "node", "list")
	t.Logf("%d operations ran during the regrouping, which took %v", l.Done.Load()-before, time.Since(began))
	backUp()
	backUp()
	l.Check(all)
	checkStored(t, all, false)

	// The chains before and after the regrouping each end with an incremental backup.
	for _, last := range []int{2, 4} {
		dev := harness.StartDev(t, "-data", t.TempDir())
		t.Log(dev.Run("restore", place, "-at", moments[last]))
		checkRestored(t, dev)
		dev.Expect(0, fmt.Sprint(last), "get", "backups")
	}
	list := c.Run("backup", "list", place)
	if strings.Count(list, "incremental") != 2 {
		t.Errorf("want two incremental backups:\n%s", list)
	}
}

// awaitOutput repeats a command until it prints a text.
func awaitOutput(c *harness.Cluster, text string, args ...string) {
	harness.Eventually(c.T, 30*time.Minute, func() error {
		if stdout, stderr, _ := c.Command(args...); !strings.Contains(stdout, text) {
			harness.Pause(c.T.Context(), time.Second)
			return fmt.Errorf("%q does not print %q:\n%s%s", args, text, stdout, stderr)
		}
		return nil
	})
}
