//go:build ci && !soak

package scenarios

const withNewestPython = false

const defaultIncrements = 200

const incrementsBehindNginx = false

const atomicListings = 20
