package pebble

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/memdisk"
	"github.com/pairdb/coordinator/coord"
)

// NodeOptions configure a storage node. Zero values select the defaults.
type NodeOptions struct {
	ID  string // ID names the node, and must stay the same for a directory.
	Dir string // Dir is the data directory, which is created if necessary.
	// Version is the software's release. Supports are the data and protocol formats; default coord.SupportedVersions.
	Version  string
	Supports coord.ClusterVersions
	// Sync makes each commit wait for the disk. Otherwise an acknowledged write survives a crash of the process,
	// but not a crash of the machine.
	Sync bool
	// MemoryBytes limits the memory for caches, memtables and waiting calls; default DefaultMemoryBytes.
	MemoryBytes int64
	// KeyCacheBytes is the memory for cached version metadata and small values; default: a share of MemoryBytes.
	KeyCacheBytes int64
	// MaxOpenFiles is how many files the node keeps open, approximately; default 1000.
	MaxOpenFiles int
	// MinFreeBytes is the free disk space below which writes of new data fail with coord.ErrDiskFull.
	// Deletions and some other calls may use this reserve (see space.Monitor.Admit).
	// The default is twice MemoryBytes, at most 1 GiB.
	MinFreeBytes uint64
	// MaxQueuedCalls limits the waiting reads and, separately, the waiting writes; default 16,384.
	MaxQueuedCalls int
	// MaxChangeBytes approximately limits the change logs of all keyspaces together; default MemoryBytes.
	MaxChangeBytes int64
	// MaxClockOffset is how far a new write's timestamp may be ahead of Wall; default coord.DefaultMaxClockOffset.
	MaxClockOffset time.Duration

	// ScrubPeriod is how often each SSTable is checked for damage, and how often Node.Audit runs; default: a week.
	ScrubPeriod time.Duration

	// Wall is the wall clock; default time.Now.
	Wall func() time.Time
	// Clock returns the time since the node was opened, and never falls; default: the machine's monotonic clock.
	Clock func() time.Duration
	// FS is the file system; default: the operating system's.
	FS vfs.FS
	// InMemory replaces FS by 1 GiB of the process's memory.
	InMemory bool

	// CheckInvariants adds the checks that read the disk: each change is compared with the stored record and indexes.
	// The cheap checks always run. A violation fails the call with coord.ErrInvariant, and causes a warning.
	CheckInvariants bool

	// Warn receives one line for each problem of background work, from any goroutine. Warn must not call the node.
	Warn func(message string)
}

const defaultQueuedCalls = 16 << 10

// withDefaults returns the options with the default in place of each zero value.
func (o NodeOptions) withDefaults() NodeOptions {
	o.Supports = cmp.Or(o.Supports, coord.SupportedVersions())
	o.MemoryBytes = cmp.Or(o.MemoryBytes, DefaultMemoryBytes)
	// The disk's reserve must have room to flush the memtables, which grow with the memory only up to workingBytes.
	o.MinFreeBytes = cmp.Or(o.MinFreeBytes, 2*uint64(min(o.MemoryBytes, workingBytes)))
	o.MaxQueuedCalls = cmp.Or(o.MaxQueuedCalls, defaultQueuedCalls)
	o.MaxChangeBytes = cmp.Or(o.MaxChangeBytes, o.MemoryBytes)
	o.MaxClockOffset = cmp.Or(o.MaxClockOffset, coord.DefaultMaxClockOffset)
	o.ScrubPeriod = cmp.Or(o.ScrubPeriod, 7*24*time.Hour)

	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Clock == nil {
		opened := time.Now()
		o.Clock = func() time.Duration { return time.Since(opened) }
	}
	if o.InMemory {
		o.FS = memdisk.New(1 << 30)
	} else if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Warn == nil {
		o.Warn = func(string) {}
	}
	return o
}

func (o *NodeOptions) check() error {
	switch {
	case !validID(o.ID):
		return fmt.Errorf("the id has %d bytes, want 1 to %d", len(o.ID), maxIDBytes)
	case o.Dir == "":
		return errors.New("no data directory is given")
	case o.MemoryBytes < MinMemoryBytes:
		return fmt.Errorf("MemoryBytes is %d, want at least %d", o.MemoryBytes, MinMemoryBytes)
	case o.MaxQueuedCalls < 0, o.MaxClockOffset < 0:
		return errors.New("limits must not be negative")
	case o.ScrubPeriod < time.Second:
		return fmt.Errorf("ScrubPeriod is %v, want at least a second", o.ScrubPeriod)
	}
	return nil
}

const (
	// DefaultMemoryBytes is the default of NodeOptions.MemoryBytes.
	DefaultMemoryBytes = 64 << 20
	// MinMemoryBytes is the least that NodeOptions.MemoryBytes may be.
	MinMemoryBytes = 16 << 20
)

// memTables is the maximum number of memtables. One memtable is filled while the rest are flushed.
const memTables = 4

// workingBytes caps the part of NodeOptions.MemoryBytes from which memtables, queues and the hash tree get shares.
// Larger memtables would mainly need more disk space and a longer recovery.
const workingBytes = 512 << 20

// memory is the division of NodeOptions.MemoryBytes among the parts of a node.
type memory struct {
	memTable    uint64 // memTable is the size of one memtable. The block cache borrows the room of unused memtables.
	blockCache  int64
	keyCache    int64
	journal     int64
	gaps        int64
	recent      int64
	writeQueue  int64
	readQueue   int64
	treeEntries int
}

func divideMemory(total int64) memory {
	working := min(total, workingBytes)
	rest := total - working
	journal := total / 32
	gaps := total / 128 // The names and the secondary indexes each get this much.
	recent := total / 64
	return memory{
		memTable:    uint64(working / 4 / memTables),
		blockCache:  working/32 + rest/4,
		keyCache:    working/2 + rest/4*3 - journal - 2*gaps - 2*recent,
		journal:     journal,
		gaps:        gaps,
		recent:      recent,
		writeQueue:  max(working/8, MinMemoryBytes/4),
		readQueue:   working / 16,
		treeEntries: int(working / 32 / hashtree.EntryBytes),
	}
}

// treeLimits gives each leaf of the hash tree's grid room for about 16 keyspaces. To keep the ring's ranges apart,
// the tree may borrow half of the key cache: a range without its own leaf is read in every round of repair.
func (m memory) treeLimits() hashtree.Limits {
	return hashtree.Limits{
		Bits:        uint8(bits.Len(uint(m.treeEntries / 16))),
		GridEntries: m.treeEntries,
		MaxEntries:  m.treeEntries + int(m.keyCache/2/hashtree.EntryBytes),
	}
}

// randomMemTable returns 60 to 100 % of the memtable size. Replicas get the same writes,
// so replicas with equal memtables would all flush at the same moment.
func (m memory) randomMemTable() uint64 {
	return uint64((0.6 + 0.4*rand.Float64()) * float64(m.memTable))
}
