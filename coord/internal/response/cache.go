package response

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/idempotency"
)

const (
	// lookupPatience is how long a request waits for an entry that the storage nodes could replace.
	lookupPatience = 50 * time.Millisecond
	// neededPatience is how long it waits for one that they could not. That includes the opening of Badger.
	neededPatience = 5 * time.Second
	// patience limits all other calls.
	patience = time.Second
	// linger is how long an entry that no request waits for may wait for others.
	linger = 2 * time.Millisecond
	// pingPause is the time between two pings of a store that is down or slow.
	pingPause = 250 * time.Millisecond
)

// Options configures a Cache. All fields are required.
type Options struct {
	Store coord.Responses
	// Acquire is called before each use of Store, and returns once nothing else has the store's files open.
	Acquire func()
	// Report receives the failures of the store, and ignores nil.
	Report func(ctx context.Context, what string, err error)
}

// Cache keeps finished records in a store. It is safe for concurrent use, and needs a call of Close.
type Cache struct {
	options Options

	finds, gets, keeps, puts lane // Each method has its own lane.

	doubted atomic.Bool   // doubted is set from a failed lookup until a ping succeeds quickly.
	wake    chan struct{} // wake makes Run ping the store.
}

// New returns a Cache. It uses a store that has failed again only while Run is running.
func New(options Options) *Cache {
	c := &Cache{options: options, wake: make(chan struct{}, 1)}
	c.finds = lane{exec: c.read, patience: lookupPatience, failed: c.doubt}
	c.gets = lane{exec: c.read, patience: neededPatience, failed: c.doubt}
	c.keeps = lane{exec: c.write, patience: patience, failed: c.reportWrite, linger: linger}
	c.puts = lane{exec: c.write, patience: patience, failed: c.reportWrite}
	return c
}

// Find starts to look for an entry, and returns at once. found receives the zero record unless the store has the entry,
// and responds quickly. found must neither block nor panic, and may run before Find has returned.
func (c *Cache) Find(name string, found func(coord.IdempotencyRecord)) {
	if c.doubted.Load() {
		found(coord.IdempotencyRecord{})
		return
	}
	c.finds.add(call{coord.ResponseEntry{Name: name}, func(value []byte, _ error) { found(decode(value)) }})
}

// Get returns an entry, or the zero record. It asks even a store that has failed.
func (c *Cache) Get(ctx context.Context, name string) (coord.IdempotencyRecord, error) {
	value, err := await(ctx, &c.gets, coord.ResponseEntry{Name: name})
	return decode(value), err
}

// Keep stores an entry in the background, unless the store has failed.
func (c *Cache) Keep(name string, record *coord.IdempotencyRecord) {
	if !c.doubted.Load() {
		c.keeps.add(call{encode(name, record), func([]byte, error) {}})
	}
}

// Put returns once an entry is stored, or the attempt has failed.
func (c *Cache) Put(ctx context.Context, name string, record *coord.IdempotencyRecord) {
	_, _ = await(ctx, &c.puts, encode(name, record)) // The lane reports a failure, which must not fail the write.
}

func encode(name string, record *coord.IdempotencyRecord) coord.ResponseEntry {
	return coord.ResponseEntry{Name: name, Value: idempotency.Encode(record)}
}

// decode takes a damaged entry for a lost one.
func decode(value []byte) (record coord.IdempotencyRecord) {
	if value != nil {
		record, _ = idempotency.Decode(value)
	}
	return record
}

func await(ctx context.Context, l *lane, entry coord.ResponseEntry) ([]byte, error) {
	var value []byte
	done := make(chan error, 1)
	l.add(call{entry, func(found []byte, err error) {
		value = found
		done <- err
	}})

	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *Cache) read(ctx context.Context, batch []call) ([][]byte, error) {
	c.options.Acquire()
	names := make([]string, len(batch))
	for i := range batch {
		names[i] = batch[i].Name
	}
	return c.options.Store.Get(ctx, names)
}

func (c *Cache) write(ctx context.Context, batch []call) ([][]byte, error) {
	c.options.Acquire()
	entries := make([]coord.ResponseEntry, len(batch))
	for i := range batch {
		entries[i] = batch[i].ResponseEntry
	}
	return nil, c.options.Store.Put(ctx, entries)
}

// reportWrite does not doubt the store, because one that is full still has its entries.
func (c *Cache) reportWrite(err error) {
	c.options.Report(context.Background(), "keep responses in the idempotency store", err)
}

func (c *Cache) doubt(error) {
	c.doubted.Store(true)
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Run pings the store at first, which opens it, and from each failed lookup until it responds quickly again.
func (c *Cache) Run(ctx context.Context) {
	var failure error
	for ctx.Err() == nil {
		previous := failure
		failure = c.ping(ctx)
		if previous == nil {
			c.options.Report(ctx, "reach the idempotency store", failure)
		}

		if c.doubted.Load() {
			backoff.Sleep(ctx, pingPause)
		} else {
			c.awaitDoubt(ctx)
		}
	}
}

func (c *Cache) awaitDoubt(ctx context.Context) {
	select {
	case <-c.wake:
	case <-ctx.Done():
	}
}

// ping decides whether the store is used. One that is too slow for a lookup would only delay every write.
func (c *Cache) ping(ctx context.Context) error {
	c.options.Acquire()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	began := time.Now()
	err := c.options.Store.Ping(ctx)

	if err != nil || time.Since(began) < lookupPatience {
		c.doubted.Store(err != nil)
	}
	return err
}

// Close waits for the entries that are on their way. It leaves the store open.
func (c *Cache) Close() {
	for _, l := range []*lane{&c.finds, &c.gets, &c.keeps, &c.puts} {
		l.close()
	}
}
