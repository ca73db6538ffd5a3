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
func openDatabase(dir string, fs *files, o *pebble.Options, log logger) (*database, error) {
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}
	if slices.Contains(names, "KEYREGISTRY") { // a file of Badger
		return nil, layout.ErrUnreleased
	}
	lock, err := pebble.LockDirectory(dir, fs)
	if path := (*iofs.PathError)(nil); errors.As(err, &path) {
		return nil, err // the lock file cannot be created
	} else if err != nil {
		return nil, fmt.Errorf("%w (%w)", ErrInUse, err)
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
			return nil, failure
		}
		return nil, layout.Explain(err)
	}
	opened := &database{DB: db, files: fs, lock: lock}
	opened.changed.Store(true)
	return opened, nil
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
		l.warn(layout.Explain(err))
	}
}

// paused reports whether compactions should wait, because one has just failed or the node is
// not running. If Pebble cannot be opened, it crashes in a compaction that it has started.
func (l logger) paused() bool {
	return !l.files.running.Load() || l.files.failure() != nil || time.Now().UnixNano()-l.failed.Load() < int64(retryAfter)
}

// database is the open Pebble database of a node.
type database struct {
	*pebble.DB
	files   *files
	lock    *pebble.Lock
	changed atomic.Bool  // changed is set if a commit may have happened since the generation was last raised.
	closing sync.RWMutex // closing keeps Close from running while the metrics are read.
}

func (db *database) newBatch() *layout.Batch { return layout.NewBatch(db.DB) }

// commit makes a batch durable. A failed commit stops the node, because Pebble may show the changes of the batch.
func (db *database) commit(b *layout.Batch) error {
	if b.Err == nil && !b.Empty() {
		db.files.must.Store(b.Sync)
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
		return nil // Pebble must not be closed in this state. The end of the process frees the resources.
	}
	return errors.Join(layout.Explain(db.DB.Close()), db.lock.Close())
}
