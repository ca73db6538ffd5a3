package lasttopology

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestTheLastTopologyIsKept(t *testing.T) {
	dir, warnings := filepath.Join(t.TempDir(), "new"), 0
	warn := func(error) { warnings++ }
	f, last := Open(dir, warn)
	if last.Version != 0 {
		t.Errorf("a missing file has version %d", last.Version)
	}
	for v := range uint64(100) {
		f.Keep(coord.Topology{Version: v + 1, Epoch: 1, Nodes: []coord.StorageNode{{ID: "a", Host: "h", Port: 1, VirtualNodes: 1}}})
	}
	f.Keep(coord.Topology{})
	f.Close()
	if _, last = Open(dir, warn); last.Version != 100 || warnings != 0 {
		t.Errorf("version %d and %d warnings, want version 100 and none", last.Version, warnings)
	}

	if err := os.Truncate(f.path, 20); err != nil {
		t.Fatal(err)
	}
	if _, last = Open(dir, warn); last.Version != 0 || warnings != 1 {
		t.Errorf("a damaged file gives version %d and %d warnings", last.Version, warnings)
	}
}
