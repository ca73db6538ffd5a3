package badger

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/pairdb/coordinator/coord"
)

// IdempotencyOptions are the options of NewResponses and OpenIdempotency. Zero values take the defaults.
type IdempotencyOptions struct {
	Dir string // Dir is the data directory, which is created if needed.
	// TTL is how long a record is kept once the request's write has a version.
	// The default is coord.DefaultIdempotencyTTL.
	TTL time.Duration
	// InMemory keeps the records in up to 1 GiB of memory instead of Dir, until Close.
	InMemory bool
	// Sync makes each commit wait for the disk. Without Sync, a commit survives only a crash of the process.
	Sync bool
	// Wall is the clock by which reservations and records expire. The default is time.Now.
	Wall func() time.Time
	// MinFreeBytes (default 128 MiB) is the free space below which changes and OpenIdempotency fail.
	// Space returns the free bytes, by default those of the file system.
	MinFreeBytes uint64
	Space        func(dir string) (uint64, error)
	// Checkpoints keeps a counter outside the directory, which exposes a directory restored from an outdated copy.
	// Nil disables the check. With AcceptOlder, an outdated copy is used as if nothing were missing.
	Checkpoints coord.Checkpoints
	AcceptOlder bool
	// Warn is called with each failure in the background, from any goroutine.
	Warn func(message string)
}

const (
	idempotencyMemTable = 16 << 20
	// inMemoryDivisor divides the memtable size and the calls per transaction of in-memory stores, which may be many.
	inMemoryDivisor = 8
	inMemoryBytes   = 1 << 30
	// closingBytes is the free space that Badger needs to flush the memtable when closing.
	closingBytes = 2 * idempotencyMemTable

	// idempotencyFormat is the version of the stored format. Badger refuses a directory with another format.
	idempotencyFormat = 2
)

// prepare sets the defaults, and checks the options.
func (o *IdempotencyOptions) prepare() error {
	o.TTL = cmp.Or(o.TTL, coord.DefaultIdempotencyTTL)
	o.MinFreeBytes = cmp.Or(o.MinFreeBytes, 128<<20)
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Space == nil {
		o.Space = freeBytes
	}

	if (o.Dir == "" && !o.InMemory) || o.TTL < 0 {
		return errors.New("want a data directory, and a TTL that is not negative")
	}
	return nil
}

func (o *IdempotencyOptions) makeDir() error {
	if o.InMemory {
		return nil
	}
	return os.MkdirAll(o.Dir, 0o700)
}

// guard returns the guard of the disk, or of the memory. database returns nil while the database is not open.
func (o *IdempotencyOptions) guard(database func() *badger.DB) *diskGuard {
	g := &diskGuard{dir: o.Dir, probe: o.Space, minFree: o.MinFreeBytes}
	if o.InMemory {
		g.probe = func(string) (uint64, error) { return memorySpace(database()), nil }
	}
	return g
}

func memorySpace(db *badger.DB) uint64 {
	used := int64(0)
	if db != nil {
		for _, level := range db.Levels() {
			used += level.Size
		}
	}
	return uint64(max(inMemoryBytes-used, 0))
}

func (o *IdempotencyOptions) openDB() (*badger.DB, error) {
	settings := badger.DefaultOptions(o.Dir).
		WithSyncWrites(o.Sync).
		WithDetectConflicts(false). // No write depends on a read of another goroutine.
		WithMemTableSize(idempotencyMemTable).
		WithValueLogFileSize(1 << 20). // The value log is unused, because records fit into the LSM tree.
		WithCompression(options.None).
		WithBlockCacheSize(0).
		WithMetricsEnabled(false).
		WithExternalMagic(idempotencyFormat).
		WithLogger(badgerLog{o.Warn})
	if o.InMemory {
		const small = idempotencyMemTable / inMemoryDivisor
		settings = settings.WithDir("").WithValueDir("").WithInMemory(true).
			WithMemTableSize(small).WithValueThreshold(small / 16)
	} else if err := checkTables(&settings); err != nil {
		return nil, err
	}
	db, err := badger.Open(settings)
	if err != nil {
		return nil, err // Badger may also return a database, whose calls would hang.
	}
	return db, nil
}

// newIdempotency creates the data directory and returns a store whose database is not open yet, also with an error.
func newIdempotency(opts IdempotencyOptions) (*Idempotency, error) {
	err := opts.prepare()
	if err == nil {
		err = opts.makeDir()
	}
	c := &Idempotency{
		opts:     opts,
		maxBatch: maxCallBatch,
		deferred: deferred{map[recordKey]storedRecord{}, map[recordKey]storedRecord{}},
		calls:    make(chan *recordCall, maxWaitingCalls),
		ended:    make(chan error, 1),
	}
	c.disk = opts.guard(func() *badger.DB { return c.db })
	if opts.InMemory {
		c.maxBatch = maxCallBatch / inMemoryDivisor
	}
	return c, err
}

// OpenIdempotency opens the idempotency records in a directory, and fails if any process has the directory open.
func OpenIdempotency(opts IdempotencyOptions) (*Idempotency, error) {
	c, err := newIdempotency(opts)
	if err == nil {
		err = c.open()
	}
	if err == nil {
		err = c.recognise()
	}
	if err != nil {
		_ = c.closeDB() // The error that made the opening fail is returned instead.
		return nil, fmt.Errorf("open idempotency records in %s: %w", opts.Dir, err)
	}
	go c.run()
	return c, nil
}

// open opens the database if necessary. After a failed commit, the end of Badger's log may be damaged, and
// open reopens the database to repair the log.
func (c *Idempotency) open() error {
	if c.db != nil && !c.broken {
		return nil
	}
	if err := c.disk.checkNow(c.disk.minFree); err != nil {
		return err
	}
	_ = c.closeDB()
	db, err := c.opts.openDB()
	if err != nil {
		return err
	}
	c.db = db
	c.broken = false
	return nil
}

// end raises directory.Generation, which exposes outdated copies, and closes the database. Without the disk space for
// closing, end leaves the database as if the process had been killed, and the next opening recovers the log.
func (c *Idempotency) end() error {
	c.warn(errors.Join(c.flush(c.deferred.completed), c.flush(c.deferred.reserved)))
	c.saving.Wait()
	c.raiseIfChanged()
	c.saving.Wait()
	if err := c.disk.checkNow(closingBytes); err != nil {
		c.warn(fmt.Errorf("idempotency records were not flushed from the log to tables: %w", err))
		return nil
	}
	return c.closeDB()
}

func (c *Idempotency) closeDB() error {
	if c.db == nil {
		return nil
	}
	err := c.db.Close()
	c.db = nil
	return err
}

// Close implements coord.Idempotency. Close finishes waiting calls and rejects new calls, and may be repeated.
func (c *Idempotency) Close() error {
	c.closeOnce.Do(func() {
		c.mu.Lock()
		c.closed = true
		close(c.calls)
		c.mu.Unlock()
		if err := <-c.ended; err != nil {
			c.closeErr = fmt.Errorf("close idempotency records: %w", err)
		}
	})
	return c.closeErr
}
