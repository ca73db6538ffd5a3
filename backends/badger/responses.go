package badger

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// Responses implements coord.Responses in a Badger database, for the one coordinator that has the directory open.
//
// It opens the database at the first call, and again after a failure. So a full or damaged disk fails only those calls.
// A value is stored behind its expiry, in Unix nanoseconds (8 bytes, big-endian).
type Responses struct {
	opts IdempotencyOptions
	disk *diskGuard

	mu     sync.RWMutex // mu is read-locked to use db, and locked to open or close it.
	db     *badger.DB
	closed bool
	// Badger leaves goroutines behind when it fails to open. So its last error stands for some time, ever longer.
	failure error
	retryAt time.Time
	pauses  backoff.Backoff
}

// NewResponses returns a store whose database is not open yet. Sync, Checkpoints and AcceptOlder do not apply.
func NewResponses(opts IdempotencyOptions) (*Responses, error) {
	opts.Sync = false
	if err := opts.prepare(); err != nil {
		return nil, fmt.Errorf("open the idempotency store in %s: %w", opts.Dir, err)
	}
	r := &Responses{opts: opts, pauses: backoff.Backoff{First: 100 * time.Millisecond, Limit: time.Minute}}
	r.disk = opts.guard(func() *badger.DB { return r.db })
	return r, nil
}

// Get implements coord.Responses.
func (r *Responses) Get(_ context.Context, names []string) ([][]byte, error) {
	values := make([][]byte, len(names))
	now := r.opts.Wall()
	err := r.use("get a response", func(db *badger.DB) (err error) {
		txn := db.NewTransaction(false)
		defer txn.Discard()
		for i, name := range names {
			if values[i], err = getLive(txn, name, now); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return values, nil
}

// getLive returns a value that has not expired, or nil.
func getLive(txn *badger.Txn, name string, now time.Time) ([]byte, error) {
	item, err := txn.Get([]byte(name))
	if errors.Is(err, badger.ErrKeyNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	stored, err := item.ValueCopy(nil)
	if err != nil || len(stored) <= 8 || int64(binary.BigEndian.Uint64(stored)) <= now.UnixNano() {
		return nil, err
	}
	return stored[8:], nil
}

// Put implements coord.Responses.
func (r *Responses) Put(_ context.Context, entries []coord.ResponseEntry) error {
	var broken *badger.DB
	err := r.use("put a response", func(db *badger.DB) error {
		if err := r.disk.check(); err != nil {
			return err
		}
		err := r.write(db, entries)
		if err != nil {
			broken = db
		}
		return err
	})

	if broken != nil { // The end of Badger's log may be damaged, and the next opening repairs it.
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.db == broken {
			err = errors.Join(err, r.closeDB())
		}
	}
	return err
}

func (r *Responses) write(db *badger.DB, entries []coord.ResponseEntry) error {
	batch := db.NewWriteBatch()
	defer batch.Cancel()
	ends := uint64(r.opts.Wall().Add(r.opts.TTL).UnixNano())
	for _, entry := range entries {
		value := binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(entry.Value)), ends)
		value = append(value, entry.Value...)
		r.disk.spend(len(entry.Name) + len(value))
		err := batch.SetEntry(badger.NewEntry([]byte(entry.Name), value).WithTTL(r.opts.TTL + expirySlack))
		if err != nil {
			return err
		}
	}
	return batch.Flush()
}

// Ping implements coord.Responses. It fails with coord.ErrWritesRefused if the disk is full.
func (r *Responses) Ping(context.Context) error {
	return r.use("ping", func(*badger.DB) error {
		if err := r.disk.check(); err != nil {
			return fmt.Errorf("%w: %w", coord.ErrWritesRefused, err)
		}
		return nil
	})
}

// use calls work with the open database.
func (r *Responses) use(what string, work func(*badger.DB) error) (err error) {
	r.mu.RLock()
	for r.db == nil && err == nil {
		r.mu.RUnlock()
		err = r.open()
		r.mu.RLock()
	}
	defer r.mu.RUnlock()

	if err == nil {
		err = work(r.db)
	}
	if err != nil {
		return fmt.Errorf("%w: %s (Badger in %s): %w", coord.ErrIdempotencyUnavailable, what, r.opts.Dir, err)
	}
	return nil
}

func (r *Responses) open() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return errIdempotencyClosed
	case r.db != nil:
		return nil
	case r.failure != nil && r.opts.Wall().Before(r.retryAt):
		return r.failure
	}
	if err := r.opts.makeDir(); err != nil {
		return err
	}
	if err := r.disk.checkNow(r.disk.minFree); err != nil {
		return err
	}
	r.db, r.failure = r.opts.openDB()
	if r.failure != nil {
		r.retryAt = r.opts.Wall().Add(r.pauses.Next())
	}
	return r.failure
}

// closeDB closes the database. Without the disk space for that, it stays open, as if the process were killed later.
// The caller holds mu.
func (r *Responses) closeDB() error {
	if r.db == nil || r.disk.checkNow(closingBytes) != nil {
		return nil
	}
	db := r.db
	r.db = nil
	if err := db.Close(); err != nil {
		return fmt.Errorf("close the idempotency store: %w", err)
	}
	return nil
}

// Close implements coord.Responses, and may be repeated.
func (r *Responses) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.closeDB()
	r.db = nil
	r.closed = true
	return err
}
