package pebble

import (
	"encoding/binary"
	"errors"
	"fmt"
	iofs "io/fs"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"github.com/pairdb/coordinator/backends/pebble/internal/compaction"
	"github.com/pairdb/coordinator/coord"
)

// formatMajorVersion is the format of Pebble's files. Pebble converts a directory when it opens
// it, so a higher one needs a new cluster version.
const formatMajorVersion = pebble.FormatTableFormatV6

// options are Pebble's, for the database of a node.
func options(fs *files, m memory, maxOpenFiles int, log logger) *pebble.Options {
	o := &pebble.Options{
		FS:                          fs,
		FormatMajorVersion:          formatMajorVersion,
		MemTableSize:                m.randomMemTable(),
		MemTableStopWritesThreshold: memTables,
		L0StopWritesThreshold:       1000,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		MaxOpenFiles:                maxOpenFiles,
		Logger:                      log,
		// The statistics help to free the space of deletions, which Node.reclaim does. Pebble
		// would read them from a damaged table in a busy loop.
		DisableTableStats: true,
		EventListener:     &pebble.EventListener{BackgroundError: log.background},
	}
	// Pebble counts memtables as part of the block cache.
	o.CacheSize = m.blockCache + memTables*int64(o.MemTableSize)
	o.Levels[0].FilterPolicy = bloom.FilterPolicy(10)
	return o
}

// openDatabase locks a directory, and opens the database in it or creates one.
func openDatabase(dir string, fs *files, o *pebble.Options, log logger) (*pebble.DB, *pebble.Lock, error) {
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return nil, nil, err
	}
	names, err := fs.List(dir)
	if err != nil {
		return nil, nil, err
	}
	if slices.Contains(names, "KEYREGISTRY") { // a file of Badger
		return nil, nil, errUnreleased
	}
	lock, err := pebble.LockDirectory(dir, fs)
	if path := (*iofs.PathError)(nil); errors.As(err, &path) {
		return nil, nil, err // the lock file cannot be created
	} else if err != nil {
		return nil, nil, fmt.Errorf("%w (%w)", ErrInUse, err)
	}
	o.Lock = lock
	// Pebble would create a new database if it does not find the manifest, and remove the tables.
	o.ErrorIfNotExists = slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, ".sst") })
	scheduler := compaction.NewScheduler(log.paused)
	o.Experimental.CompactionScheduler = scheduler
	db, err := pebble.Open(dir, o)
	if err != nil {
		scheduler.Unregister() // which Pebble forgets
		_ = lock.Close()
		if failure := fs.failure(); failure != nil {
			return nil, nil, failure
		}
		return nil, nil, explain(err)
	}
	return db, lock, nil
}

var errUnreleased = errors.New("it was written by a build before 0.1.0, or by another program: start with an empty data directory")

// explain makes one line of an error that Pebble returned about damaged or missing files. It
// wraps coord.ErrCorrupt. Other errors stay as they are.
func explain(err error) error {
	missing := errors.Is(err, iofs.ErrNotExist) || errors.Is(err, pebble.ErrDBDoesNotExist) || errors.Is(err, pebble.ErrDBNotPristine)
	if !missing && !pebble.IsCorruptionError(err) {
		return err
	}
	reason, _, _ := strings.Cut(err.Error(), "\n")
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		reason = info.Path + ": " + reason
	}
	return fmt.Errorf("%w: %s", coord.ErrCorrupt, reason)
}

const repairAdvice = "keep this directory, and start the node with another one and -join: it is then rebuilt from the other replicas"

// logger passes on what Pebble reports.
type logger struct {
	files *files
	warn  func(error)
	*backgroundErrors
}

// backgroundErrors are times of errors of flushes and compactions, in Unix nanoseconds.
type backgroundErrors struct{ failed, warned atomic.Int64 }

func (logger) Infof(string, ...any) {}

func (l logger) Errorf(format string, args ...any) { l.background(fmt.Errorf(format, args...)) }

// Fatalf is called when Pebble finds its own state inconsistent. It must not return.
func (l logger) Fatalf(format string, args ...any) {
	l.files.inconsistent.Store(true)
	l.files.freeze(fmt.Errorf("storage engine: "+format, args...))
	runtime.Goexit()
}

// warnEvery is the least time between two warnings, because Pebble repeats what failed.
const warnEvery = 10 * time.Second

func (l logger) background(err error) {
	now, warned := time.Now().UnixNano(), l.warned.Load()
	l.failed.Store(now)
	if now-warned >= int64(warnEvery) && l.files.failure() == nil && l.warned.CompareAndSwap(warned, now) {
		l.warn(explain(err))
	}
}

// paused reports whether compactions should wait, because one has just failed or the node is
// not running. If Pebble cannot be opened, it crashes in a compaction that it has started.
func (l logger) paused() bool {
	return !l.files.running.Load() || l.files.failure() != nil || time.Now().UnixNano()-l.failed.Load() < int64(retryAfter)
}

// batch is a Pebble batch that keeps its first error until it is committed.
type batch struct {
	*pebble.Batch
	node *Node
	sync bool // wait for the disk even if the node does not
	err  error
}

func (n *Node) newBatch() *batch { return &batch{Batch: n.db.NewBatch(), node: n} }

func (b *batch) set(key, value []byte) { b.keep(b.Set(key, value, nil)) }

func (b *batch) setNumber(key string, value uint64) {
	b.set([]byte(key), binary.BigEndian.AppendUint64(nil, value))
}

func (b *batch) remove(key []byte) { b.keep(b.Delete(key, nil)) }

func (b *batch) keep(err error) {
	if b.err == nil {
		b.err = err
	}
}

// commit makes the changes durable. If that fails, the node has failed: Pebble may show
// the changes, but the node must not.
func (b *batch) commit() error {
	if b.err == nil && !b.Empty() {
		b.node.files.must.Store(b.sync)
		b.err = b.Commit(pebble.Sync)
		b.node.generation.changed.Store(true)
	}
	if b.err != nil {
		b.node.files.freeze(fmt.Errorf("commit: %w", b.err))
	}
	return b.node.failure()
}
