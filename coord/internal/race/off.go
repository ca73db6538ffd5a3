//go:build !race

// Package race tells tests whether the race detector is on, which slows code down
// and makes it allocate.
package race

// Enabled is set if the race detector is on.
const Enabled = false
