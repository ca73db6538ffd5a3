//go:build mutant

package pebble

import (
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs must not be parallel, because a bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	bugs := map[string]mutant.Bug{"PromiseNotStored": mutant.PromiseNotStored, "TornAccept": mutant.TornAccept}
	for name, bug := range bugs {
		t.Run(name, func(t *testing.T) {
			mutant.Planted = bug
			defer func() { mutant.Planted = mutant.None }()
			flaws := flawsAfterPowerLoss(t)
			if len(flaws) == 0 {
				t.Fatal("not found")
			}
			t.Logf("found with %s", flaws[0])
		})
	}
}
