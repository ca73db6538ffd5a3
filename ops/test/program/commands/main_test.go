// Package commands tests the real program with processes, signals and files.
package commands

import (
	"os"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// separate is the shape of most tests here: coordinators and three storage nodes that fail one by one, and embedded
// stores.
func separate(coordinators int, config string, nodeFlags ...string) harness.Shape {
	return harness.Shape{Coordinators: coordinators, Nodes: 3, Embedded: true, Config: config, NodeFlags: nodeFlags}
}
