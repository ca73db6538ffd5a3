//go:build ci || soak

package pebble

import "testing"

func TestDiskFailsAtEveryOperation(t *testing.T) { failDiskOperations(t, 1) }
