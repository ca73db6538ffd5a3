//go:build mutant

package undo

import (
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs must not be parallel, because a bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	for _, tc := range []struct {
		name     string
		bug      mutant.Bug
		scenario string
	}{
		{"DiffByVersion", mutant.DiffByVersion, "same content"},
		{"ComparesBallot", mutant.ComparesBallot, "proposed again"},
		{"ComparesValue", mutant.ComparesValue, "bad value again"},
		{"TrustsUndecidedID", mutant.TrustsUndecidedID, "invented id"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mutant.Planted = tc.bug
			defer func() { mutant.Planted = mutant.None }()
			err := undoCases()[tc.scenario].try(t)
			if err == nil {
				t.Fatal("not found")
			}
			t.Logf("found with %.200s", err)
		})
	}
}
