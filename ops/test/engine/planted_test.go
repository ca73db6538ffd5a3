//go:build mutant

package engine_test

import (
	"slices"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs must not be parallel, because the bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	const seeds = 5
	plant := func(s scenario, p path) {
		if len(s.finds) == 0 {
			return
		}
		test := mutant.Test{Run: func(t *testing.T, seed uint64) error { return s.try(t, p, seed) }}
		t.Run(s.name, func(t *testing.T) { test.MustFind(t, mutant.Seeds(seeds), s.finds...) })
	}
	for _, s := range scenariosOnFourNodes {
		plant(s, s.pathOnFourNodes())
	}
	for _, s := range slices.Concat(
		scenariosInOneRound, uniqueScenarios, namedScenarios, namedRoundScenarios, responseScenarios, fenceScenarios,
	) {
		plant(s, inOneRound)
	}
}
