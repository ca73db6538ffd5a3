package lasttopology

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestTheLastTopologyIsKept(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	warnings := 0
	warn := func(error) { warnings++ }
	owner := Owner{"db:5432/a", "127.0.0.1:1"}
	f, last := Open(dir, owner, warn)
	if last.Version != 0 {
		t.Errorf("a missing file has version %d", last.Version)
	}
	for v := range uint64(100) {
		f.Keep(coord.Topology{
			Version: v + 1, Epoch: 1, Nodes: []coord.StorageNode{{ID: "a", Host: "h", Port: 1, VirtualNodes: 1}},
		})
	}
	f.Keep(coord.Topology{})
	f.Close()
	_, last = Open(dir, owner, warn)
	if last.Version != 100 || warnings != 0 {
		t.Errorf("version %d and %d warnings, want version 100 and none", last.Version, warnings)
	}

	for other, want := range map[Owner]uint64{
		{owner.Store, "moved"}: 100, {"replaced", owner.Address}: 100, {"another", "cluster"}: 0,
	} {
		_, last = Open(dir, other, warn)
		if last.Version != want {
			t.Errorf("%v reads version %d, want %d", other, last.Version, want)
		}
	}

	if err := os.Truncate(f.path, 20); err != nil {
		t.Fatal(err)
	}
	_, last = Open(dir, owner, warn)
	if last.Version != 0 || warnings != 2 {
		t.Errorf("a damaged file gives version %d and %d warnings", last.Version, warnings)
	}
}
