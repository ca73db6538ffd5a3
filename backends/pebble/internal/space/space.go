// Package space keeps a storage node from filling the disk.
//
// A deletion is a write, and even a read may have to complete an unfinished write. On a completely full disk, an
// operator could neither make room nor back up. Monitor.Admit decides which write may use the reserve.
//
// A Monitor rejects writes while a reserve is still free, because flushes and compactions need room to free space.
// A Ballast saves the commit in progress if another program fills the disk.
package space

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/coord"
)

// Monitor tracks the free space of a data directory. Monitor is safe for concurrent use.
type Monitor struct {
	Deleted atomic.Int64 // Deleted counts the bytes that were deleted and may still take up space.

	fs      vfs.FS
	dir     string
	minFree uint64

	free, used atomic.Uint64
	written    atomic.Int64 // written counts the bytes written since the free space was last measured.
	recent     atomic.Int64 // recent counts the bytes written since Reclaimable last checked whether the node is idle.
}

// NewMonitor returns a monitor that keeps minFree bytes of the disk free. The caller must call Measure first.
func NewMonitor(fs vfs.FS, dir string, minFree uint64) *Monitor {
	return &Monitor{fs: fs, dir: dir, minFree: minFree}
}

// Free returns the free bytes at the last measurement.
func (m *Monitor) Free() uint64 { return m.free.Load() }

// Space describes the disk, or is zero if the file system reports no size. Near the reserve, Space measures anew,
// because a migration decides by the result whether to write more.
func (m *Monitor) Space() coord.DiskSpace {
	if m.Free()/2 < m.minFree {
		_ = m.Measure() // The periodic measurement reports errors.
	}
	free := m.Free()
	if free > math.MaxInt64/2 {
		return coord.DiskSpace{}
	}
	return coord.DiskSpace{Used: int64(m.used.Load()), Free: int64(free), Reserve: int64(m.minFree)}
}

// Full reports whether less than minFree bytes of the disk were free at the last measurement.
func (m *Monitor) Full() bool { return m.free.Load() < m.minFree }

// Measure asks the file system for the free space. After an error, the previous result stays.
func (m *Monitor) Measure() error {
	usage, err := m.fs.GetDiskUsage(m.dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		usage = vfs.DiskUsage{AvailBytes: math.MaxUint64}
		err = nil
	}
	if err != nil {
		return fmt.Errorf("measure free disk space: %w", err)
	}
	m.written.Store(0)
	m.free.Store(usage.AvailBytes)
	m.used.Store(usage.UsedBytes)
	return nil
}

// Write counts bytes that are about to be written, and measures the free space again whenever they add up to an
// eighth of the space that must stay free (minFree).
func (m *Monitor) Write(bytes int64) {
	m.recent.Add(bytes)
	if m.written.Add(bytes) > int64(m.minFree/8) {
		_ = m.Measure() // The periodic measurement reports errors.
	}
}

// Check returns coord.ErrDiskFull if less than minFree bytes are free. Check measures a full disk again
// on each call, so that writes are accepted as soon as there is room.
func (m *Monitor) Check() error { return m.shortage(m.minFree) }

// Admit returns coord.ErrDiskFull if the disk is too full for a write, a removal or a Paxos prepare. Only Admit and
// AdmitRound decide who may use the reserve, which is the last minFree bytes. held is the key's version on this node.
// If held is nil, Admit rejects only a call that would be rejected whatever the key's version.
//
// The reserve is given out in steps, so that a flood of one kind of call leaves room for the kinds below:
//
//	free space              admitted
//	the reserve             new data
//	a quarter               locks, transaction records, smaller collections, tombstones of keys that the node lacks
//	an eighth               versions that a read needs, and an unlock that sets the next lock
//	a 32nd                  the locks of a request that only deletes
//	enough for one commit   the rest of such a request, unlocks, tombstones of existing keys, drops, and prepares
func (m *Monitor) Admit(call *coord.Call, held *coord.Head) error {
	v := &call.Version
	keep := m.minFree
	deletes := call.Reserve == coord.ReserveForDeletion
	switch empty := v.Tombstone || v.Stripped; {
	case call.Kind != coord.CallApply, empty && (held == nil || held.Exists()):
		keep = 0
	case call.Reserve == coord.ReserveToFree && v.Lock == nil:
		keep = 0
	case call.Reserve == coord.ReserveToFree:
		keep /= 32
	case call.Reserve == coord.ReserveForRead, deletes && (held == nil || held.Lock != nil):
		keep /= 8
	case deletes, empty:
		keep /= 4
	}
	return m.shortage(min(m.minFree, keep+smallBytes+uint64(len(v.Value))))
}

// AdmitRound is Admit for the prepare or accept of a multi-key round. Unless it only deletes, a transaction gets no
// promise once new data is rejected, and takes locks instead. Each version of its accept must still pass Admit.
// A recovery may use the whole reserve, because its keys cannot even be deleted before it has ended.
func (m *Monitor) AdmitRound(call *coord.Call) error {
	if !call.Round.Recovers && call.Reserve != coord.ReserveToFree {
		if call.Kind == coord.CallPrepareKeys {
			return m.Check()
		}
		return nil
	}

	needed := min(m.minFree, smallBytes)
	for i := range call.Round.Keys {
		needed += uint64(len(call.Round.Keys[i].Version.Value))
	}
	return m.shortage(needed)
}

// smallBytes is the disk space that must stay free after even the smallest write.
const smallBytes = ballastBytes / 4

// CheckSmall returns coord.ErrDiskFull if the disk lacks the few MiB that even a small write needs.
func (m *Monitor) CheckSmall() error { return m.shortage(smallBytes) }

func (m *Monitor) shortage(minFree uint64) error {
	if m.free.Load() < max(minFree, m.minFree) { // A write to an almost full disk must not rely on an old measurement.
		_ = m.Measure() // The periodic measurement reports errors.
	}
	if free := m.free.Load(); free < minFree {
		return fmt.Errorf("%w: %d MiB are free, %d MiB are kept free", coord.ErrDiskFull, free>>20, minFree>>20)
	}
	return nil
}

// SnapshotFloor returns the free space at which a snapshot that begins now must end. A snapshot keeps overwritten
// values on the disk, and must not be the reason for rejected writes.
// A disk that is full already can still be backed up.
func (m *Monitor) SnapshotFloor() uint64 {
	if m.Full() {
		return 0
	}
	return m.minFree + min((m.Free()-m.minFree)/2, m.minFree)
}

// HasRoomForBallast reports whether minFree bytes would stay free after creating the placeholder file (see Ballast).
func (m *Monitor) HasRoomForBallast() bool { return m.free.Load() >= m.minFree+ballastBytes }

// UsedFraction returns the used share of the disk, from 0 to 1, ignoring blocks that the file system reserves.
func (m *Monitor) UsedFraction() float64 {
	free := float64(m.free.Load())
	used := float64(m.used.Load())
	if used == 0 {
		return 0
	}
	return used / (used + free)
}

// ballastBytes is the size of the placeholder file that is deleted on a full disk: enough for the largest commit.
const ballastBytes = 16 << 20

// Ballast is a file that only takes up space. If another program fills the disk, the node removes the file
// to make room for the commit in progress, which cannot be cancelled.
type Ballast struct {
	fs   vfs.FS
	path string

	mu   sync.Mutex
	held bool
}

// NewBallast returns the placeholder file of a directory. The file is not created before Renew.
func NewBallast(fs vfs.FS, dir string) *Ballast {
	b := &Ballast{fs: fs, path: fs.PathJoin(dir, "BALLAST")}
	_, err := fs.Stat(b.path)
	b.held = err == nil
	return b
}

// Release removes the placeholder file that reserves disk space, and reports whether the removal freed space.
func (b *Ballast) Release() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	released := b.held && b.fs.Remove(b.path) == nil
	b.held = false
	return released
}

// Renew creates the placeholder file that reserves disk space, unless the file exists or the disk is full.
func (b *Ballast) Renew() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held {
		return nil
	}
	f, err := b.fs.Create(b.path, vfs.WriteCategoryUnspecified)
	if err == nil {
		err = cmp.Or(occupy(f), f.Close())
	}
	if IsFull(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reserve disk space: %w", err)
	}
	b.held = true
	return nil
}

// occupy makes an empty file take up ballastBytes.
func occupy(f vfs.File) error {
	err := f.Preallocate(0, ballastBytes)
	if err != nil && !IsFull(err) {
		_, err = f.Write(make([]byte, ballastBytes)) // Some file systems, such as NFS, cannot allocate without writing.
	}
	return err
}

// IsFull reports whether an error means that the disk is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// reclaimLeast is the least number of deleted bytes that is worth a compaction.
// A node counts as idle if fewer bytes were written between two calls of Reclaimable.
const reclaimLeast = 4 << 20

// tight is the used share of a disk above which operators are asked to make room.
const tight = 0.85

// Cleared records that all data was deleted, so that a compaction follows even if the files are small.
func (m *Monitor) Cleared(fileBytes uint64) { m.Deleted.Add(max(int64(fileBytes), reclaimLeast)) }

// Reclaimable returns the count of deleted bytes if a compaction of all files is worthwhile, and otherwise 0. That is
// the case if the node was idle since the previous call and the deleted bytes amount to a quarter of the files.
// A smaller share is enough on a tight disk, and any share on a full one, where no writes cause compactions.
func (m *Monitor) Reclaimable(fileBytes func() uint64) int64 {
	idle := m.recent.Swap(0) < reclaimLeast
	deleted := m.Deleted.Load()
	if free := m.Free(); free < m.minFree && deleted >= int64(min(m.minFree-free, reclaimLeast)) {
		return deleted
	}
	parts := uint64(4)
	if m.UsedFraction() > tight {
		parts = 32
	}
	if !idle || deleted < reclaimLeast || deleted < int64(fileBytes()/parts) {
		return 0
	}
	return deleted
}
