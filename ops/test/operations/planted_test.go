//go:build mutant

package operations_test

import (
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs shows that scenarios which pass on the product fail with a
// planted bug. It must not be parallel, because the bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	for _, tc := range []struct {
		bug      mutant.Bug
		scenario func(world)
	}{
		{mutant.FillsEmptyStore, emptyStoreWaitsForRecover},
		{mutant.FoundsWhileSilent, silentClusterIsNotFoundedAgain},
	} {
		test := mutant.Test{Run: func(t *testing.T, _ uint64) error { return try(t, tc.scenario) }}
		test.MustFind(t, mutant.Seeds(1), tc.bug)
	}
}

func TestPlantedBugsInUndo(t *testing.T) {
	test := mutant.Test{Run: tryBadDeploy, Symptom: ", want "} // The symptom is that a good write is lost.
	test.MustFind(t, mutant.Seeds(1), mutant.UndoesToFirstBackup)
}
