package collection

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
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
	Tenant  string `json:"tenant"`
	Key     string `json:"key"` // Key includes the prefix of its Redis database (see package keyname).
	Members int    `json:"members"`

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
// to log the collection as large: at most once a minute, and once an hour per key. A change of a string takes no lock.
func (c *Census) Observe(tenant, key string, found *coord.State, next *coord.Mutation) (members int, warn bool) {
	if next.Kind == coord.MutationNone || found.Type == coord.TypeString && next.Type == coord.TypeString {
		return 0, false
	}
	if next.Type != coord.TypeString && len(next.Value) > 0 {
		count, _ := binary.Uvarint(next.Value[1:])
		members = int(count)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	entry := Large{Members: members, written: time.Now()}
	if i := slices.IndexFunc(c.large, func(l Large) bool { return l.Key == key && l.Tenant == tenant }); i >= 0 {
		entry.logged = c.large[i].logged
		c.large = slices.Delete(c.large, i, i+1)
	}
	if members < LargeMembers {
		return members, false
	}
	if warn = time.Since(c.warned) >= warnInterval && time.Since(entry.logged) >= largeLifetime; warn {
		c.warned, entry.logged = entry.written, entry.written
	}
	entry.Tenant, entry.Key = strings.Clone(tenant), strings.Clone(key)
	c.large = append(c.large, entry)
	c.prune()
	return members, warn
}

func (c *Census) prune() {
	slices.SortStableFunc(c.large, func(a, b Large) int { return cmp.Compare(b.Members, a.Members) })
	kept, ofTenant := c.large[:0], map[string]int{}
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
	c.prune()
	return slices.Clone(c.large)
}
