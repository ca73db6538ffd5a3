//go:build soak

package scenarios

const withNewestPython = true

const defaultIncrements = 10_000

const incrementsBehindNginx = true

const atomicListings = 1000
