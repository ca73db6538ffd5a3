package collection

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

// LargeMembers is the number of members from which a collection is reported as large.
const LargeMembers = 4096

const (
	// A Census lists at most maxLarge collections, and maxLargeOfTenant per tenant, so that no tenant hides the others.
	maxLarge, maxLargeOfTenant = 64, 8
	// largeLifetime is how long a collection stays listed after its last write, because a Census misses expiries and
	// some deletions.
	largeLifetime = time.Hour
	warnInterval  = time.Minute
)

// Large is a collection with at least LargeMembers members.
type Large struct {
	Tenant   string `json:"tenant"`
	Database int    `json:"database"` // Database is the number of the Redis database.
	Key      string `json:"key"`      // Key has escapes only for bytes that are not text (see package keyname).
	Members  int    `json:"members"`

	stored          string
	written, logged time.Time
}

// Census remembers the largest collections that were written through one coordinator within the last hour.
// The zero value is ready for use, and safe for concurrent use.
type Census struct {
	mu     sync.Mutex
	large  []Large // large is sorted, the largest first.
	warned time.Time
}

// Observe records the member count of a key that changes from the state found to next. The result warn asks the caller
// to log entry as a large collection: at most once a minute, and once an hour per key.
// A change of a string takes no lock.
func (c *Census) Observe(tenant, key string, found *coord.State, next *coord.Mutation) (entry Large, warn bool) {
	if next.Kind == coord.MutationNone || (found.Type == coord.TypeString && next.Type == coord.TypeString) {
		return Large{}, false
	}
	if next.Type != coord.TypeString && len(next.Value) > 0 {
		count, _ := binary.Uvarint(next.Value[1:])
		entry.Members = int(count)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	entry.written = time.Now()
	if i := slices.IndexFunc(c.large, func(l Large) bool { return l.stored == key && l.Tenant == tenant }); i >= 0 {
		entry.logged = c.large[i].logged
		c.large = slices.Delete(c.large, i, i+1)
	}
	if entry.Members < LargeMembers {
		return Large{}, false
	}
	warn = time.Since(c.warned) >= warnInterval && time.Since(entry.logged) >= largeLifetime
	if warn {
		c.warned = entry.written
		entry.logged = entry.written
	}
	entry.Tenant = strings.Clone(tenant)
	entry.stored = strings.Clone(key)
	database, name, _ := keyname.Parse(entry.stored)
	entry.Database = database
	entry.Key = keyname.Stored(0, name)
	c.large = append(c.large, entry)
	c.trim()
	return entry, warn
}

func (c *Census) trim() {
	slices.SortStableFunc(c.large, func(a, b Large) int { return cmp.Compare(b.Members, a.Members) })
	kept := c.large[:0]
	ofTenant := map[string]int{}
	for _, l := range c.large {
		if time.Since(l.written) < largeLifetime && len(kept) < maxLarge && ofTenant[l.Tenant] < maxLargeOfTenant {
			kept = append(kept, l)
			ofTenant[l.Tenant]++
		}
	}
	c.large = kept
}

// Large returns the large collections, the largest first.
func (c *Census) Large() []Large {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trim()
	return slices.Clone(c.large)
}

// Forget drops the collections of a tenant that no longer exists.
func (c *Census) Forget(tenant string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.large = slices.DeleteFunc(c.large, func(l Large) bool { return l.Tenant == tenant })
}
