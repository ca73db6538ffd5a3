//go:build mutant

package operations_test

import (
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs shows that scenarios which pass on the product fail with a
// planted bug. It must not be parallel, because the bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	for _, tc := range []struct {
		name     string
		bug      mutant.Bug
		scenario func(world)
	}{
		{"FillsEmptyStore", mutant.FillsEmptyStore, emptyStoreWaitsForRecover},
		{"FoundsWhileSilent", mutant.FoundsWhileSilent, silentClusterIsNotFoundedAgain},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mutant.Planted = tc.bug
			defer func() { mutant.Planted = mutant.None }()
			err := try(t, tc.scenario)
			if err == nil {
				t.Fatal("not found")
			}
			t.Logf("found with %.200s", err)
		})
	}
}

func TestPlantedBugsInUndo(t *testing.T) {
	mutant.Planted = mutant.UndoesToFirstBackup
	defer func() { mutant.Planted = mutant.None }()
	err := tryBadDeploy(t, 1)
	if err == nil || !strings.Contains(err.Error(), ", want ") {
		t.Fatalf("no good write was lost: %v", err)
	}
	t.Logf("found with %.200s", err)
}
