//go:build !linux

package harness

import "testing"

// reserve does nothing, because only Linux lets a server listen on a port that is bound.
func reserve(*testing.T, string) {}
