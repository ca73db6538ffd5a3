//go:build soak

package scenarios

const defaultIncrements = 10_000
