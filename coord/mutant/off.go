//go:build !mutant

package mutant

// Planted is the bug that is planted: none.
const Planted = None
