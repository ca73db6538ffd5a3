package badger

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/pairdb/coordinator/coord"
)

// IdempotencyOptions are the options of OpenIdempotency. Zero values take the defaults.
type IdempotencyOptions struct {
	Dir string        // the data directory, created if needed
	TTL time.Duration // of records from RecordAssigned on; default coord.DefaultIdempotencyTTL
	// InMemory keeps the records in up to 1 GiB of memory instead of Dir, until Close.
	InMemory bool
	// Sync makes each change wait for the disk. Without it, a change survives a crash of the
	// process, but not of the machine.
	Sync bool
	// Wall is the clock by which leases and the TTL end; default time.Now.
	Wall func() time.Time
	// MinFreeBytes is the space on the file system below which changes and the opening
	// fail; default 128 MiB. Space returns the current space; default is that of Dir.
	MinFreeBytes uint64
	Space        func(dir string) (DiskSpace, error)
	// Checkpoints remembers the generation of the directory, so that an older copy of it
	// is recognised. Nil: that is not checked. With AcceptOlder, an older copy is used
	// like the newest one.
	Checkpoints coord.Checkpoints
	AcceptOlder bool
	// Warn is called with each failure in the background, from any goroutine.
	Warn func(message string)
}

const (
	idempotencyMemTable = 16 << 20
	// inMemoryDivisor makes both smaller for IdempotencyOptions.InMemory, which runs many times in a process.
	inMemoryDivisor = 8
	inMemoryBytes   = 1 << 30
	// closingBytes is the space for what Badger writes when it is closed: the memtable.
	closingBytes = 2 * idempotencyMemTable

	// idempotencyFormat is the version of what the directory contains. Badger does not open a
	// directory with another one.
	idempotencyFormat = 2
)

// newIdempotency returns a store without a database, and creates its directory.
func newIdempotency(opts IdempotencyOptions) (*Idempotency, error) {
	if opts.TTL == 0 {
		opts.TTL = coord.DefaultIdempotencyTTL
	}
	if opts.Wall == nil {
		opts.Wall = time.Now
	}
	if opts.MinFreeBytes == 0 {
		opts.MinFreeBytes = 128 << 20
	}
	if opts.Space == nil {
		opts.Space = diskSpace
	}
	if opts.Dir == "" && !opts.InMemory || opts.TTL < 0 {
		return nil, errors.New("want a data directory, and a TTL that is not negative")
	}
	c := &Idempotency{
		opts:     opts,
		maxBatch: maxCallBatch,
		deferred: deferred{map[recordKey]storedRecord{}, map[recordKey]storedRecord{}},
		disk:     &diskGuard{dir: opts.Dir, probe: opts.Space, minFree: opts.MinFreeBytes},
		calls:    make(chan *recordCall, maxWaitingCalls),
		ended:    make(chan error, 1),
	}
	if opts.InMemory {
		c.maxBatch, c.disk.probe = maxCallBatch/inMemoryDivisor, c.memorySpace
		return c, nil
	}
	return c, os.MkdirAll(opts.Dir, 0o700)
}

func (c *Idempotency) memorySpace(string) (DiskSpace, error) {
	used := int64(0)
	if c.db != nil {
		for _, level := range c.db.Levels() {
			used += level.Size
		}
	}
	return DiskSpace{Free: uint64(max(inMemoryBytes-used, 0)), Total: inMemoryBytes}, nil
}

// CheckSpace fails if the disk has too little space for OpenIdempotency.
func CheckSpace(opts IdempotencyOptions) error {
	c, err := newIdempotency(opts)
	if err == nil {
		err = c.checkSpace()
	}
	if err != nil {
		return fmt.Errorf("open idempotency records in %s: %w", opts.Dir, err)
	}
	return nil
}

// OpenIdempotency opens the idempotency records in a directory. It fails if another
// process, or this one, has the directory open.
func OpenIdempotency(opts IdempotencyOptions) (*Idempotency, error) {
	c, err := newIdempotency(opts)
	if err == nil {
		err = c.open()
	}
	if err == nil {
		err = c.recognise()
	}
	if err != nil {
		_ = c.closeDB() // err is the reason
		return nil, fmt.Errorf("open idempotency records in %s: %w", opts.Dir, err)
	}
	go c.run()
	return c, nil
}

func (c *Idempotency) checkSpace() error {
	if err := c.disk.poll(); err != nil {
		return err
	}
	return c.disk.want(c.disk.minFree)
}

// open opens the database unless it is open. After a failed commit, the end of Badger's
// log may be damaged. Opening the database again repairs it.
func (c *Idempotency) open() error {
	if c.db != nil && !c.broken {
		return nil
	}
	if err := c.checkSpace(); err != nil {
		return err
	}
	_ = c.closeDB()
	o := badger.DefaultOptions(c.opts.Dir).
		WithSyncWrites(c.opts.Sync).
		WithDetectConflicts(false). // there is one writer
		WithMemTableSize(idempotencyMemTable).
		WithValueLogFileSize(1 << 20). // unused: records are stored with their keys
		WithCompression(options.None).
		WithBlockCacheSize(0).
		WithMetricsEnabled(false).
		WithExternalMagic(idempotencyFormat).
		WithLogger(badgerLog{c.opts.Warn})
	if c.opts.InMemory {
		const small = idempotencyMemTable / inMemoryDivisor
		o = o.WithDir("").WithValueDir("").WithInMemory(true).WithMemTableSize(small).WithValueThreshold(small / 16)
	}
	db, err := badger.Open(o)
	if err != nil {
		return err
	}
	c.db, c.broken = db, false
	return nil
}

// end raises the generation and closes the database. If there is no space for what Badger
// writes then, the database is left as if the process had been killed, and the next opening
// recovers it.
func (c *Idempotency) end() error {
	c.warn(errors.Join(c.flush(c.deferred.completed), c.flush(c.deferred.reserved)))
	c.saving.Wait()
	c.raiseIfChanged()
	c.saving.Wait()
	err := c.disk.poll()
	if err == nil {
		err = c.disk.want(closingBytes)
	}
	if err != nil {
		if c.opts.Warn != nil {
			c.opts.Warn("idempotency records were not flushed from the log to tables: " + err.Error())
		}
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

// Close implements coord.Idempotency. It finishes waiting calls and rejects new ones.
// Further calls of Close do nothing.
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
