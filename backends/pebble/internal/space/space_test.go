package space

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
)

const mib = 1 << 20

func TestTheReserveIsGivenOutInSteps(t *testing.T) {
	fs := vfs.NewMem()
	m := NewMonitor(fs, "", 96*mib)
	absent := &coord.Head{}
	value := &coord.Head{Timestamp: 1}
	locked := &coord.Head{Timestamp: 1, Lock: &coord.Lock{}}
	apply := func(why coord.Reserve, size int) *coord.Call {
		return &coord.Call{
			Kind:    coord.CallApply,
			Reserve: why,
			Version: coord.Version{Head: coord.Head{Tombstone: size == 0}, Value: make([]byte, size)},
		}
	}
	for name, c := range map[string]struct {
		call  *coord.Call
		held  *coord.Head
		needs uint64
	}{
		"new data":                  {apply(coord.ReserveNone, 1), value, 96 * mib},
		"new data over a lock":      {apply(coord.ReserveNone, 1), locked, 96 * mib},
		"unknown reason":            {apply(9, 1), locked, 96 * mib},
		"lock":                      {apply(coord.ReserveForDeletion, mib), value, 29 * mib},
		"deletion of an absent key": {apply(coord.ReserveNone, 0), absent, 28 * mib},
		"unlock":                    {apply(coord.ReserveForDeletion, mib), locked, 17 * mib},
		"write-back":                {apply(coord.ReserveForRead, mib), absent, 17 * mib},
		"deletion":                  {apply(coord.ReserveNone, 0), value, 4 * mib},
		"prepare":                   {&coord.Call{Kind: coord.CallPrepare}, absent, 4 * mib},
	} {
		// Rising space is noticed without a call of Measure.
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: c.needs - 1})
		_ = m.Measure()
		if err := m.Admit(c.call, c.held); !errors.Is(err, coord.ErrDiskFull) {
			t.Errorf("%s with less than %d MiB: error %v", name, c.needs/mib, err)
		}
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: c.needs})
		if err := errors.Join(m.Admit(c.call, nil), m.Admit(c.call, c.held)); err != nil {
			t.Errorf("%s with %d MiB: %v", name, c.needs/mib, err)
		}
	}
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 100 * mib})
	_ = m.Measure()
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 80 * mib})
	m.Write(20 * mib)
	if m.Check() == nil {
		t.Error("a large write caused no measurement")
	}
}

func TestTightDiskReclaimsASmallShare(t *testing.T) {
	fs := vfs.NewMem()
	fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 20 * mib, UsedBytes: 200 * mib})
	m := NewMonitor(fs, "", 0)
	err := m.Measure()
	m.Deleted.Add(10 * mib)
	if got := m.Reclaimable(func() uint64 { return 200 * mib }); err != nil || got != 10*mib {
		t.Errorf("got %d, %v", got, err)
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
