package space

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
)

const mib = 1 << 20

func TestDeletionsMayUseTheReserve(t *testing.T) {
	fs := vfs.NewMem()
	m := NewMonitor(fs, "", 100*mib)
	write, deletion := &coord.Call{Kind: coord.CallApply}, &coord.Call{Kind: coord.CallApply}
	deletion.Version.Tombstone = true
	// Rising space is noticed without a call of Measure.
	for _, c := range []struct {
		free             uint64
		writes, deletion bool
	}{{mib, false, false}, {99 * mib, false, true}, {100 * mib, true, true}} {
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: c.free})
		for call, admitted := range map[*coord.Call]bool{write: c.writes, deletion: c.deletion} {
			if err := m.Admit(call); errors.Is(err, coord.ErrDiskFull) == admitted {
				t.Errorf("%d MiB free, deletion %t: error %v", c.free/mib, call == deletion, err)
			}
		}
	}
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 80 * mib})
	if m.Write(20 * mib); m.Check() == nil {
		t.Error("a large write caused no measurement")
	}
}

func TestReclaimable(t *testing.T) {
	for name, c := range map[string]struct{ written, deleted, files, want int64 }{
		"idle":        {0, 10 * mib, 40 * mib, 10 * mib},
		"busy":        {10 * mib, 10 * mib, 40 * mib, 0},
		"small share": {0, 10 * mib, 41 * mib, 0},
		"few bytes":   {0, mib, mib, 0},
	} {
		m := NewMonitor(vfs.NewMem(), "", 0)
		m.Write(c.written)
		m.Deleted.Add(c.deleted)
		if got := m.Reclaimable(func() uint64 { return uint64(c.files) }); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestBallastIsReleasedOnce(t *testing.T) {
	fs := vfs.NewMem()
	if b := NewBallast(fs, ""); b.Release() || b.Renew() != nil {
		t.Fatal("a new ballast has space to release, or cannot be created")
	}
	if b := NewBallast(fs, ""); !b.Release() || b.Release() {
		t.Error("want exactly one release after a restart")
	}
}
