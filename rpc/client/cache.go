package client

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

// cachedWeight is the memory in bytes that a key in a Cache is counted with in addition to
// its name and value.
const cachedWeight = 256

// CacheOptions configure a Cache. A zero field takes the default in brackets.
type CacheOptions struct {
	Prefix string // of the keys to keep
	// MaxAge is how old cached values may be [30 s]. Changes usually arrive within
	// milliseconds. But the watch confirms only every 15 s that none is missing, and that
	// confirmation lags by ten seconds. So a Cache with a limit below 25 s often has to read.
	MaxAge time.Duration
	// MaxBytes limits the memory of keys and values [64 MiB]. If they need more, those that
	// were used last are kept. A value that needs more than a quarter of it is always read.
	MaxBytes int
	Tenant   string // [Options.Tenant]
}

// Cache keeps keys with a prefix in memory and watches their changes. Its methods are safe
// for concurrent use.
type Cache struct {
	client *Client
	opts   CacheOptions
	cancel context.CancelFunc

	mu       sync.Mutex
	syncedAt time.Time                // all changes until then have arrived
	listed   bool                     // all existing keys have arrived
	evicted  bool                     // some of them are not in entries
	entries  map[string]*list.Element // of *cached
	recent   list.List                // the entries, last used first, and then those that were never used
	bytes    int
	reads    map[string]*cached // results of reads in progress, unless the key has changed since they began
}

// cached is the entry of a key. If there is no value and the key is not absent, it must be
// read.
type cached struct {
	key     string
	value   []byte
	absent  bool
	expires time.Time // zero: never
	version coord.ChangeID
	written bool // by this client, and the watch has not reported it yet
	// unversioned is set after a transaction, whose response has no versions. Until a read finds
	// one, no report of the watch is known to be newer.
	unversioned bool
}

func (e *cached) weight() int { return cachedWeight + len(e.key) + len(e.value) }

// Cache returns a Cache, which fills in the background. Close must be called when it is no
// longer needed.
func (c *Client) Cache(opts CacheOptions) *Cache {
	opts.Tenant = either(opts.Tenant, c.opts.Tenant)
	opts.MaxAge, opts.MaxBytes = cmp.Or(opts.MaxAge, 30*time.Second), cmp.Or(opts.MaxBytes, 64<<20)
	cache := &Cache{client: c, opts: opts, entries: map[string]*list.Element{}, reads: map[string]*cached{}}
	ctx, cancel := context.WithCancel(c.ctx)
	cache.cancel = cancel
	c.mu.Lock()
	defer c.mu.Unlock()
	c.caches.Store(new(append(slices.Clone(*c.caches.Load()), cache)))
	c.background.Go(func() { cache.run(ctx) })
	return cache
}

// Close ends the watch. Get must not be called afterwards.
func (c *Cache) Close() {
	c.cancel()
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	c.client.caches.Store(new(slices.DeleteFunc(slices.Clone(*c.client.caches.Load()), func(x *Cache) bool { return x == c })))
}

// Age returns how old cached values may be at most: all changes that were committed before that
// time are known. Until the existing keys have arrived, the age is more than a century.
func (c *Cache) Age() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.syncedAt)
}

// Get returns the value of a key, as Client.Get does. The caller must not change it. Get fails with
// ErrKeyNotFound if the key is absent. A missing or stale entry is read from a quorum. Get never
// returns an older value than one that the same Client has written before.
func (c *Cache) Get(ctx context.Context, key string) ([]byte, error) {
	value, read := c.lookup(key)
	if read == nil {
		if value == nil {
			return nil, errNotFound
		}
		return value, nil
	}
	found, err := c.client.Read(ctx, ReadRequest{Key: key, Tenant: c.opts.Tenant, Level: Quorum})
	read.value, read.expires, read.version = found.Value, found.ExpiresAt, changeOf(found.Version)
	read.absent = errors.Is(err, ErrKeyNotFound)
	c.learn(read)
	return found.Value, err
}

// lookup returns the value of a key, or nil if it is absent. If the key must be read, lookup
// returns the place for the result.
func (c *Cache) lookup(key string) (value []byte, read *cached) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.syncedAt) <= c.opts.MaxAge && strings.HasPrefix(key, c.opts.Prefix) {
		at := c.entries[key]
		if at == nil && c.listed && !c.evicted {
			return nil, nil
		}
		if at != nil {
			c.recent.MoveToFront(at)
			e := at.Value.(*cached)
			if (e.value != nil || e.absent) && (e.expires.IsZero() || time.Now().Before(e.expires)) {
				return e.value, nil
			}
		}
	}
	read = &cached{key: key}
	c.reads[key] = read
	return nil, read
}

// learn stores the result of a read. The watch has reported no change since it began, but may still
// report an earlier one.
func (c *Cache) learn(read *cached) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reads[read.key] != read {
		return
	}
	delete(c.reads, read.key)
	if at := c.entries[read.key]; at != nil {
		known := at.Value.(*cached)
		read.written = known.written
		if read.absent {
			read.version, read.unversioned = known.version, known.unversioned
		}
	} else if read.absent {
		return
	}
	if (read.value != nil || read.absent) && strings.HasPrefix(read.key, c.opts.Prefix) {
		c.recent.MoveToFront(c.store(read))
		c.evict()
	}
}

// run watches the keys until ctx ends.
func (c *Cache) run(ctx context.Context) {
	for ctx.Err() == nil {
		for u, err := range c.client.Watch(ctx, WatchRequest{Prefix: c.opts.Prefix, Tenant: c.opts.Tenant, Values: true}) {
			if err == nil {
				c.update(&u)
			}
		}
		backoff.Sleep(ctx, reopenMax) // Get returns the errors of its reads
	}
}

func (c *Cache) update(u *WatchUpdate) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u.Reset {
		c.reset()
	}
	for i := range u.Changes {
		c.change(&u.Changes[i])
	}
	c.evict()
	c.listed = !u.Resync
	if len(u.Changes) == 0 && !u.Resync { // nothing is missing
		c.syncedAt = time.Now().Add(-coord.WatchLag)
	}
}

// reset forgets all keys, except that those that this client has just written must be read.
func (c *Cache) reset() {
	for _, at := range c.entries {
		if e := at.Value.(*cached); e.written {
			c.store(&cached{key: e.key, version: e.version, written: true, unversioned: e.unversioned})
		} else {
			c.remove(at)
		}
	}
	clear(c.reads)
	c.evicted = false
}

// change stores what the watch has reported.
func (c *Cache) change(k *Change) {
	delete(c.reads, k.Key)
	e := &cached{key: k.Key, value: k.Value, expires: k.ExpiresAt, version: changeOf(k.Version)}
	at := c.entries[k.Key]
	switch {
	case at != nil && (k.Version == "" || at.Value.(*cached).unversioned): // this may be from before the key was written
		known := at.Value.(*cached)
		c.store(&cached{key: k.Key, version: known.version, written: known.written, unversioned: known.unversioned})
	case at != nil && older(e.version, at.Value.(*cached).version):
	case !k.Deleted:
		c.store(e)
	case at != nil:
		c.remove(at)
	}
}

// wrote makes Get read a key that this client has written, until the watch reports it.
func (c *Cache) wrote(key, version string) {
	if !strings.HasPrefix(key, c.opts.Prefix) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.reads, key)
	e := &cached{key: clone(key), version: changeOf(version), written: true, unversioned: version == ""}
	if at := c.entries[key]; at != nil && version != "" && !older(at.Value.(*cached).version, e.version) {
		return // the watch was faster
	}
	c.recent.MoveToFront(c.store(e))
	c.evict()
}

// store replaces the entry of a key.
func (c *Cache) store(e *cached) *list.Element {
	if e.weight() > c.opts.MaxBytes/4 {
		e.value = nil
	}
	at := c.entries[e.key]
	if at == nil {
		at = c.recent.PushBack(e)
		c.entries[e.key] = at
	} else {
		c.bytes -= at.Value.(*cached).weight()
		at.Value = e
	}
	c.bytes += e.weight()
	return at
}

func (c *Cache) remove(at *list.Element) {
	e := c.recent.Remove(at).(*cached)
	delete(c.entries, e.key)
	c.bytes -= e.weight()
}

func (c *Cache) evict() {
	for c.bytes > c.opts.MaxBytes {
		c.remove(c.recent.Back())
		c.evicted = true
	}
}

// changeOf returns the change that a version stands for, and the zero ChangeID if it is unknown.
func changeOf(version string) coord.ChangeID {
	change, _ := coord.ParseChangeID(version)
	return change
}

// older reports whether the change b of a key came after a.
func older(a, b coord.ChangeID) bool {
	return a.Timestamp < b.Timestamp || a.Timestamp == b.Timestamp && a.Part < b.Part
}
