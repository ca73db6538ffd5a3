//go:build mutant

package pebble

import (
	"errors"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// TestPlantedBugs must not be parallel, because a bug is planted in the whole process.
func TestPlantedBugs(t *testing.T) {
	test := mutant.Test{Run: func(t *testing.T, _ uint64) error {
		if flaws := flawsAfterPowerLoss(t); len(flaws) > 0 {
			return errors.New(flaws[0])
		}
		return nil
	}}
	test.MustFind(t, mutant.Seeds(1), mutant.PromiseNotStored, mutant.TornAccept)
}
