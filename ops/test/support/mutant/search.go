package mutant

import (
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
)

var (
	errNotFound = errors.New("not found")
	errControl  = errors.New("the test also fails without the bug")
)

// Test is a test that should find planted bugs. A failure alone proves nothing, because the test may fail anyway. So
// a bug counts as found only if the same seed passes without the bug. That second run is the control.
//
// A bug is planted in the whole process, so nothing may run in parallel with a Test.
type Test struct {
	// Run runs the test once. It returns what is wrong with the product, instead of reporting that to t.
	Run func(t *testing.T, seed uint64) error
	// Symptom, unless empty, is a text without which a failure does not count as finding a bug.
	Symptom string

	controls map[uint64]error // controls has the result of each seed's control, which all bugs share.
}

// Seeds yields the seeds from 1 to count. For a test that ignores its seed, the count is 1.
func Seeds(count uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for i := range count {
			if !yield(i + 1) {
				return
			}
		}
	}
}

// MustFind runs a subtest for each bug, which fails unless one of the seeds finds the bug.
func (test *Test) MustFind(t *testing.T, seeds iter.Seq[uint64], bugs ...Bug) {
	for _, bug := range bugs {
		t.Run(string(bug), func(t *testing.T) {
			if _, err := test.Find(t, seeds, bug); err != nil {
				t.Error(err)
			}
		})
	}
}

// Find returns the first seed that fails with a bug, provided that its control passes. The bug is also planted while
// the iterator runs, which can therefore search for a promising seed.
func (test *Test) Find(t *testing.T, seeds iter.Seq[uint64], bug Bug) (seed uint64, err error) {
	seed, failure := test.firstFailure(t, seeds, bug)
	if failure == nil {
		return 0, errNotFound
	}

	// No further seed is tried after a failed control. Otherwise a test that fails at random would find every bug.
	if err := test.control(t, seed); err != nil {
		return 0, fmt.Errorf("with seed %d, %w: %w", seed, errControl, err)
	}
	t.Logf("found with seed %d: %.200q", seed, failure)
	return seed, nil
}

func (test *Test) firstFailure(t *testing.T, seeds iter.Seq[uint64], bug Bug) (seed uint64, failure error) {
	Planted = bug
	defer func() { Planted = None }()
	for seed := range seeds {
		if err := test.Run(t, seed); err != nil && strings.Contains(err.Error(), test.Symptom) {
			return seed, err
		}
	}
	return 0, nil
}

func (test *Test) control(t *testing.T, seed uint64) error {
	if test.controls == nil {
		test.controls = map[uint64]error{}
	}
	if _, known := test.controls[seed]; !known {
		test.controls[seed] = test.Run(t, seed)
	}
	return test.controls[seed]
}
