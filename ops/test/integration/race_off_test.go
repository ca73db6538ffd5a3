//go:build !race

package integration

import "github.com/pairdb/coordinator/coord"

const largest = coord.MaxValueBytes
