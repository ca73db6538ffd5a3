//go:build ci && !soak

package scenarios

const defaultIncrements = 200
