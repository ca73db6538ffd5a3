//go:build mutant

package engine_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs must not be parallel, because the bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	const seeds = 5
	covered := map[mutant.Bug]bool{}
	plant := func(s scenario, p path) {
		for _, bug := range s.finds {
			covered[bug] = true
			t.Run(fmt.Sprint(s.name, "/", bug), func(t *testing.T) {
				mutant.Planted = bug
				defer func() { mutant.Planted = mutant.None }()
				for seed := range uint64(seeds) {
					if err := s.try(t, p, seed); err != nil {
						t.Logf("found with %.200s", strings.SplitN(err.Error(), "\n", 3)[1])
						return
					}
				}
				t.Errorf("not found with %d seeds", seeds)
			})
		}
	}
	for _, s := range scenariosOnFourNodes {
		plant(s, s.pathOnFourNodes())
	}
	for _, s := range scenariosInOneRound {
		plant(s, inOneRound)
	}

	for bug := mutant.LockRenames; bug <= mutant.LateNotApplied; bug++ {
		if !covered[bug] {
			t.Errorf("no scenario finds bug %d", bug)
		}
	}
}
