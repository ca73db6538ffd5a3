package entry

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

func TestWaitingPatchesHoldOnlyTheirText(t *testing.T) {
	var paths []string
	for i := range patch.MaxEdits {
		paths = append(paths, fmt.Sprintf(`"%d%s"`, i, strings.Repeat(".a", 100)))
	}
	text := `{"remove":[` + strings.Join(paths, ",") + `]}`
	liveBytes := func() int {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}

	before := liveBytes()
	steps := make([]coord.UpdateFunc, 100)
	for i := range steps {
		var err error
		steps[i], err = PatchStep("k", text, coord.NewestTermFormat, nil)
		if err != nil {
			t.Fatal(err)
		}
	}
	if held, sent := liveBytes()-before, len(steps)*len(text); held > 2*sent {
		t.Errorf("patches of %d bytes hold %d bytes", sent, held)
	}
	runtime.KeepAlive(steps)
}

func TestPatchSpendsItsText(t *testing.T) {
	waited := false
	budget := coord.Budget{AwaitCPUSlot: func() error {
		waited = true
		return nil
	}}
	text := `{"remove":["a"]` + strings.Repeat(" ", coord.CheapBytes) + `}`
	update, err := PatchStep("k", text, coord.NewestTermFormat, &budget)
	if err != nil {
		t.Fatal(err)
	}
	update(coord.State{Exists: true, Value: []byte(`{}`)}, budget.Deadline)
	if !waited {
		t.Error("a long patch was parsed without a CPU slot")
	}
}
