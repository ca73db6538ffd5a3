//go:build !race

package goclient

import "github.com/pairdb/coordinator/coord"

const largest = coord.MaxValueBytes
