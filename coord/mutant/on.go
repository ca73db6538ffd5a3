//go:build mutant

package mutant

// Planted is the bug that is planted. Tests set it while nothing else runs.
var Planted Bug
