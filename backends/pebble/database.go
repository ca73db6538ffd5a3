package pebble

import (
	"errors"
	"fmt"
	iofs "io/fs"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"github.com/pairdb/coordinator/backends/pebble/internal/compaction"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

// formatMajorVersion is the format of Pebble's files. Pebble converts a directory irreversibly while opening
// the directory, so a higher format needs a new cluster version, the format level that an upgrade finalizes.
const formatMajorVersion = pebble.FormatTableFormatV6

// options returns Pebble's options for the database of a node.
func options(fs *files, m memory, maxOpenFiles int, log *logger) *pebble.Options {
	o := &pebble.Options{
		FS:                          fs,
		FormatMajorVersion:          formatMajorVersion,
		MemTableSize:                m.randomMemTable(),
		MemTableStopWritesThreshold: memTables,
		L0StopWritesThreshold:       1000,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		MaxOpenFiles:                maxOpenFiles,
		Logger:                      log,
		// Pebble would read table statistics from a damaged table in a busy loop. The statistics only help
		// to free the space of deleted data, and the eraser frees that space instead.
		DisableTableStats: true,
		EventListener:     &pebble.EventListener{BackgroundError: log.background},
	}
	// Pebble counts memtables as part of the block cache.
	o.CacheSize = m.blockCache + memTables*int64(o.MemTableSize)
	o.Levels[0].FilterPolicy = bloom.FilterPolicy(10)
	return o
}

// openDatabase locks a directory, and opens or creates the database there.
func openDatabase(dir string, fs *files, o *pebble.Options, log *logger) (*database, error) {
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}
	if slices.Contains(names, "KEYREGISTRY") { // Only Badger writes this file, and its data cannot be read here.
		return nil, layout.ErrUnreleased
	}

	lock, err := lockDirectory(dir, fs)
	if err != nil {
		return nil, err
	}
	o.Lock = lock
	// Without a manifest, Pebble would create a new database and remove the existing tables.
	o.ErrorIfNotExists = slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, ".sst") })
	scheduler := compaction.NewScheduler(log.paused)
	o.Experimental.CompactionScheduler = scheduler

	db, err := pebble.Open(dir, o)
	if err != nil {
		scheduler.Unregister() // A failed pebble.Open leaves the scheduler running.
		_ = lock.Close()
		if failure := fs.failure(); failure != nil {
			return nil, failure // A failed write is hidden from Pebble, whose error is only the consequence.
		}
		return nil, layout.Explain(err)
	}

	opened := &database{DB: db, files: fs, lock: lock}
	opened.changed.Store(true) // The previous run may have written after the disk's generation last rose.
	return opened, nil
}

// lockDirectory locks a data directory, or fails with ErrInUse if another store has the lock.
func lockDirectory(dir string, fs *files) (*pebble.Lock, error) {
	lock, err := pebble.LockDirectory(dir, fs)
	if _, ok := errors.AsType[*iofs.PathError](err); ok {
		return nil, err // The lock file cannot be created, so the error does not mean that the directory is in use.
	}
	if err != nil {
		return nil, fmt.Errorf("%w (%w)", ErrInUse, err)
	}
	return lock, nil
}

const repairAdvice = "keep this directory, and start the node with another one and -join: " +
	"it is then rebuilt from the other replicas"

// logger turns Pebble's errors into warnings of the node.
type logger struct {
	files *files
	warn  func(error)

	// The times of the last background error and the last warning are in Unix nanoseconds.
	lastError, lastWarning atomic.Int64
}

func (*logger) Infof(string, ...any) {}

func (l *logger) Errorf(format string, args ...any) { l.background(fmt.Errorf(format, args...)) }

// Fatalf stops the node, because Pebble has found an inconsistency. Pebble requires that Fatalf does not return.
func (l *logger) Fatalf(format string, args ...any) {
	l.files.inconsistent.Store(true)
	l.files.freeze(fmt.Errorf("storage engine: "+format, args...))
	runtime.Goexit()
}

// warnEvery is the least time between two warnings, because Pebble retries failed work continuously.
const warnEvery = 10 * time.Second

// background records an error of Pebble's background work, and warns of it at most once in warnEvery.
func (l *logger) background(err error) {
	now := time.Now().UnixNano()
	lastWarning := l.lastWarning.Load()
	l.lastError.Store(now)

	// After the node has failed, Pebble's errors are only consequences of that failure.
	if now-lastWarning < int64(warnEvery) || l.files.failure() != nil {
		return
	}
	first := l.lastWarning.CompareAndSwap(lastWarning, now)
	if first {
		l.warn(layout.Explain(err))
	}
}

// paused reports whether compactions must wait: after a recent background error, or while the node is not running.
// A compaction that starts during a failing pebble.Open would crash the process.
func (l *logger) paused() bool {
	return !l.files.running.Load() || l.files.failure() != nil ||
		time.Now().UnixNano()-l.lastError.Load() < int64(retryAfter)
}

// database is the open Pebble database of a node.
type database struct {
	*pebble.DB
	files *files
	lock  *pebble.Lock
	// changed is set if data may have been committed since diskstate.State.Generation, the counter by which
	// coordinators detect a disk restored from an old copy, was last raised.
	changed atomic.Bool
	closing sync.RWMutex // closing keeps Close from running while the metrics are read.
}

func (db *database) newBatch() *layout.Batch { return layout.NewBatch(db.DB) }

// commit makes a batch durable. A failed commit stops the node, because reads might still see the batch's changes.
func (db *database) commit(b *layout.Batch) error {
	if b.Err == nil && !b.Empty() {
		db.files.forceSync.Store(b.Sync)
		b.Err = b.Commit(pebble.Sync)
		db.changed.Store(true)
	}
	if b.Err != nil {
		db.files.freeze(fmt.Errorf("commit: %w", b.Err))
	}
	return db.failure()
}

// failure returns an error once the node has failed.
func (db *database) failure() error {
	if err := db.files.failure(); err != nil {
		return fmt.Errorf("%w: storage node has failed: %w", coord.ErrReplicaUnavailable, err)
	}
	return nil
}

// Close closes the database and unlocks the directory.
func (db *database) Close() error {
	db.closing.Lock()
	defer db.closing.Unlock()
	if db.files.inconsistent.Load() {
		return nil // Pebble must not be closed after a fatal error. The end of the process frees the resources.
	}
	return errors.Join(layout.Explain(db.DB.Close()), db.lock.Close())
}
