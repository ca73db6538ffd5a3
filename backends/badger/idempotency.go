package badger

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4/options"

	"github.com/dgraph-io/badger/v4"

	"github.com/pairdb/coordinator/backends/internal/idempotency"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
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
	Checkpoints Checkpoints
	AcceptOlder bool
	// Warn is called with each failure in the background, from any goroutine.
	Warn func(message string)
}

// Idempotency stores idempotency records in a Badger database. It implements
// coord.Idempotency for the one coordinator that has the directory open, and is safe
// for concurrent use.
//
// One goroutine uses the database. It commits all waiting calls in one transaction,
// with one sync, so each call is atomic without locks. Only the assignment of a version and its
// retraction wait for a commit (see deferred).
type Idempotency struct {
	opts   IdempotencyOptions
	db     *badger.DB
	broken bool // a commit has failed; the database must be opened again
	disk   *diskGuard
	failed func() error // replaces commits in tests

	deferred deferred
	maxBatch int // calls in a transaction

	directory directory
	changed   bool           // a record has changed since the generation was raised
	saving    sync.WaitGroup // of the generation

	mu     sync.RWMutex // held shared to send to calls, exclusively to close it
	closed bool
	calls  chan *recordCall
	ended  chan error // of capacity 1: the result of closing the database

	closeOnce sync.Once
	closeErr  error
}

var _ coord.Idempotency = (*Idempotency)(nil)

const (
	maxWaitingCalls = 4096
	// maxCallBatch bounds the calls in a transaction, so that it is never too big for
	// Badger, which permits a fraction of the memtable.
	maxCallBatch        = 256
	idempotencyMemTable = 16 << 20
	// inMemoryDivisor makes both smaller for IdempotencyOptions.InMemory, which runs many times in a process.
	inMemoryDivisor = 8
	inMemoryBytes   = 1 << 30
	// closingBytes is the space for what Badger writes when it is closed: the memtable.
	closingBytes = 2 * idempotencyMemTable

	// idempotencyFormat is the version of what the directory contains. Badger does not open a
	// directory with another one.
	idempotencyFormat = 2

	diskCheckEvery = time.Second
	// expirySlack is how much longer Badger keeps an expired record. Badger's expiry
	// has a resolution of seconds and ignores IdempotencyOptions.Wall.
	expirySlack = time.Minute
)

var (
	errIdempotencyClosed = errors.New("the store is closed")
	errTooManyCalls      = errors.New("too many calls are waiting")
)

// storedRecord is an idempotency record and its end. The zero storedRecord stands for
// none.
type storedRecord struct {
	coord.IdempotencyRecord
	ends time.Time
}

// recordCall is a call that waits for the goroutine.
type recordCall struct {
	ctx    context.Context
	key    recordKey
	change func(r *storedRecord, now time.Time) // changes nothing if it is too late
	result coord.IdempotencyRecord
	err    error
	done   chan struct{} // closed when the call is committed or has failed
}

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

// Reserve implements coord.Idempotency.
func (c *Idempotency) Reserve(ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID, lease time.Duration) (coord.IdempotencyRecord, error) {
	return c.do(ctx, "reserve", &key, func(r *storedRecord, now time.Time) {
		if r.State == 0 {
			*r = storedRecord{coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: fp, Attempt: attempt}, now.Add(lease)}
		}
	})
}

// AssignVersion implements coord.Idempotency.
func (c *Idempotency) AssignVersion(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head, response []byte) (coord.IdempotencyRecord, error) {
	if _, err := idempotency.EncodeAssigned(&version, response); err != nil {
		return coord.IdempotencyRecord{}, err
	}
	return c.do(ctx, "assign version in", &key, func(r *storedRecord, now time.Time) {
		if r.State == coord.RecordReserved && (r.Attempt == attempt || mutant.Planted == mutant.AssignByAnyone) {
			r.State, r.Version, r.Response, r.ends = coord.RecordAssigned, version, response, now.Add(c.opts.TTL)
		}
	})
}

// Complete implements coord.Idempotency.
func (c *Idempotency) Complete(ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level) error {
	if err := idempotency.CheckLevel(level); err != nil {
		return err
	}
	_, err := c.do(ctx, "complete", &key, func(r *storedRecord, _ time.Time) {
		if r.State >= coord.RecordAssigned && r.Level < level && r.Version.Compare(&version) == 0 {
			r.State, r.Level = coord.RecordDone, level
		}
	})
	return err
}

// Release implements coord.Idempotency.
func (c *Idempotency) Release(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID) error {
	_, err := c.do(ctx, "release", &key, func(r *storedRecord, _ time.Time) {
		if r.State == coord.RecordReserved && r.Attempt == attempt {
			*r = storedRecord{}
		}
	})
	return err
}

// Retract implements coord.Idempotency.
func (c *Idempotency) Retract(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head) error {
	_, err := c.do(ctx, "retract", &key, func(r *storedRecord, _ time.Time) {
		if r.State == coord.RecordAssigned && r.Attempt == attempt && r.Version.Compare(&version) == 0 {
			*r = storedRecord{}
		}
	})
	return err
}

// Ping implements coord.Idempotency. It reads from the database, and fails if the
// disk is full.
func (c *Idempotency) Ping(ctx context.Context) error {
	_, err := c.do(ctx, "ping", &coord.IdempotentRequest{}, func(*storedRecord, time.Time) {})
	if err == nil {
		err = c.diskFull()
	}
	return err
}

func (c *Idempotency) diskFull() error {
	if err := c.disk.want(c.disk.minFree); err != nil {
		return fmt.Errorf("%w: %w", coord.ErrIdempotencyUnavailable, err)
	}
	return nil
}

// do has the goroutine change a record, and returns the record after that.
func (c *Idempotency) do(ctx context.Context, doing string, key *coord.IdempotentRequest, change func(*storedRecord, time.Time)) (coord.IdempotencyRecord, error) {
	call := &recordCall{ctx: ctx, key: idempotency.Hash(key), change: change, done: make(chan struct{})}
	err := ctx.Err()
	if err == nil {
		err = c.send(call)
	}
	if err == nil {
		select {
		case <-call.done:
			err = call.err
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err != nil {
		return coord.IdempotencyRecord{}, fmt.Errorf("%w: %s idempotency record: %w", coord.ErrIdempotencyUnavailable, doing, err)
	}
	return call.result, nil
}

func (c *Idempotency) send(call *recordCall) error {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.closed {
		return errIdempotencyClosed
	}
	select {
	case c.calls <- call:
		return nil
	default:
		return errTooManyCalls
	}
}

// run handles calls until the store is closed.
func (c *Idempotency) run() {
	check, raise := time.NewTicker(diskCheckEvery), time.NewTicker(raiseEvery)
	defer check.Stop()
	defer raise.Stop()
	for {
		select {
		case call, ok := <-c.calls:
			if !ok {
				c.ended <- c.end()
				return
			}
			batch := []*recordCall{call}
			for range min(len(c.calls), c.maxBatch-1) {
				batch = append(batch, <-c.calls)
			}
			c.handle(batch)
		case <-check.C:
			c.warn(c.disk.poll())
			c.deferred.expire(c.opts.Wall())
			c.warn(c.flush(c.deferred.completed))
		case <-raise.C:
			c.raiseIfChanged()
		}
	}
}

func (c *Idempotency) warn(err error) {
	if err != nil && c.opts.Warn != nil {
		c.opts.Warn(err.Error())
	}
}

// handle applies calls in order and commits them together.
func (c *Idempotency) handle(batch []*recordCall) {
	err := c.open()
	if err == nil {
		txn := c.db.NewTransaction(true)
		changed := false
		for _, call := range batch {
			if call.err = call.ctx.Err(); call.err == nil {
				var changes bool
				changes, call.err = c.apply(txn, call)
				changed = changed || changes
			}
		}
		if changed || len(c.deferred.completed) >= c.maxBatch {
			err = c.commitWith(txn, c.deferred.completed)
		}
		txn.Discard()
	}
	c.broken = c.broken || err != nil
	for _, call := range batch {
		if call.err == nil {
			call.err = err
		}
		close(call.done)
	}
}

func (c *Idempotency) commit(txn *badger.Txn) error {
	c.changed = true
	if c.failed != nil {
		if err := c.failed(); err != nil {
			return err
		}
	}
	return txn.Commit()
}

// apply applies a call in a transaction, and reports whether it has changed the
// record.
func (c *Idempotency) apply(txn *badger.Txn, call *recordCall) (changed bool, err error) {
	now := c.opts.Wall()
	if err := c.older(now); err != nil {
		return false, err
	}
	before, isDeferred := c.deferred.get(call.key)
	if !isDeferred {
		if before, err = getRecord(txn, call.key[:]); err != nil {
			return false, err
		}
	}
	if !now.Before(before.ends) {
		before = storedRecord{}
	}
	after := before
	call.change(&after, now)
	call.result = after.IdempotencyRecord
	if after.State == before.State && after.Level == before.Level {
		return false, nil
	}
	if after.State == 0 && isDeferred {
		c.deferred.remove(call.key)
		return false, nil
	}
	if after.State == 0 {
		if err := c.disk.want(c.disk.minFree / 2); err != nil {
			return false, err
		}
		return true, txn.Delete(call.key[:])
	}
	if err := c.diskFull(); err != nil {
		return false, err
	}
	if c.deferred.put(call.key, after) {
		return false, nil
	}
	return true, c.setRecord(txn, call.key, &after, now)
}

func (c *Idempotency) setRecord(txn *badger.Txn, key recordKey, r *storedRecord, now time.Time) error {
	value := binary.BigEndian.AppendUint64(make([]byte, 0, 128), uint64(r.ends.UnixNano()))
	value = idempotency.Append(value, &r.IdempotencyRecord)
	c.disk.spend(len(key) + len(value))
	return txn.SetEntry(badger.NewEntry(key[:], value).WithTTL(max(r.ends.Sub(now), 0) + expirySlack))
}

// getRecord reads a record. Its value is the end in Unix nanoseconds (8 bytes,
// big-endian) and the record in binary form.
func getRecord(txn *badger.Txn, key []byte) (storedRecord, error) {
	item, err := txn.Get(key)
	if errors.Is(err, badger.ErrKeyNotFound) {
		return storedRecord{}, nil
	}
	if err != nil {
		return storedRecord{}, err
	}
	var r storedRecord
	err = item.Value(func(value []byte) (err error) {
		if len(value) < 8 {
			return fmt.Errorf("%w: %d bytes", coord.ErrCorrupt, len(value))
		}
		r.ends = time.Unix(0, int64(binary.BigEndian.Uint64(value)))
		r.IdempotencyRecord, err = idempotency.Decode(value[8:])
		return err
	})
	return r, err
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
