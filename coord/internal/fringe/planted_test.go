//go:build mutant

package fringe_test

import (
	"errors"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs must not be parallel, because a bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	simulation := mutant.Test{Run: func(_ *testing.T, seed uint64) error {
		_, err := simulate(seed)
		return err
	}}
	simulation.MustFind(t, mutant.Seeds(20_000), mutant.NoDigest, mutant.NoDifference, mutant.NoWindow,
		mutant.ReadingIgnoresLocks, mutant.FringeHasNoLocks, mutant.TrustsShortTail, mutant.AnyUnlockIsHarmless)

	allStories := mutant.Test{Run: func(*testing.T, uint64) (err error) {
		for name := range stories {
			err = errors.Join(err, tell(name))
		}
		return err
	}}
	allStories.MustFind(t, mutant.Seeds(1), mutant.ExpiryUnchecked, mutant.IncludedUnchecked, mutant.LiveBesideEnded,
		mutant.RangeLacksLastRow)
}
