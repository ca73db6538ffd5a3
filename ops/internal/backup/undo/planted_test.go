//go:build mutant

package undo

import (
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs must not be parallel, because a bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	for _, tc := range []struct {
		bug      mutant.Bug
		scenario string
	}{
		{mutant.DiffByVersion, "same content"},
		{mutant.ComparesBallot, "proposed again"},
		{mutant.ComparesValue, "bad value again"},
		{mutant.TrustsUndecidedID, "invented id"},
	} {
		test := mutant.Test{Run: func(t *testing.T, _ uint64) error { return undoCases()[tc.scenario].try(t) }}
		test.MustFind(t, mutant.Seeds(1), tc.bug)
	}
}
