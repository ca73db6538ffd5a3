package scripts

import (
	"container/list"
	"sync"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/rpc/redis/internal/script"
)

// These constants limit the cache for one tenant, and for all tenants together.
const (
	tenantCacheBytes = 32 << 20
	cacheBytes       = 128 << 20
)

// cache holds compiled scripts by tenant and SHA. A tenant above tenantLimit loses the least recently used script.
// If the whole cache is above limit, the tenant with the most bytes loses a script.
type cache struct {
	tenantLimit, limit int

	mu      sync.Mutex
	tenants map[string]*tenantCache // tenants has no empty caches.
	bytes   int
}

type tenantCache struct {
	name   string
	byName map[string]*list.Element
	recent list.List // recent holds *script.Script values, most recently used first.
	bytes  int
	stores *rate.Limiter
}

// EVAL stores storeBurst new scripts of a tenant, and then one each second, so that generated scripts cause few writes.
const storeBurst = 500

func newCache(tenantLimit, limit int) *cache {
	return &cache{tenantLimit: tenantLimit, limit: limit, tenants: map[string]*tenantCache{}}
}

func (c *cache) get(tenant, sha string) *script.Script {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.tenants[tenant]
	if t == nil || t.byName[sha] == nil {
		return nil
	}
	element := t.byName[sha]
	t.recent.MoveToFront(element)
	return element.Value.(*script.Script)
}

func (c *cache) put(tenant string, s *script.Script) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.tenants[tenant]
	if t == nil {
		t = &tenantCache{name: tenant, byName: map[string]*list.Element{}, stores: rate.NewLimiter(1, storeBurst)}
		c.tenants[tenant] = t
	}
	if t.byName[s.SHA] != nil {
		return
	}
	t.byName[s.SHA] = t.recent.PushFront(s)
	t.bytes = t.bytes + s.Size
	c.bytes = c.bytes + s.Size
	for t.bytes > c.tenantLimit {
		c.evict(t)
	}
	for c.bytes > c.limit {
		for _, other := range c.tenants {
			if other.bytes > t.bytes {
				t = other
			}
		}
		c.evict(t)
	}
}

// mayStore reports whether EVAL may store a script that the tenant has just added to the cache.
func (c *cache) mayStore(tenant string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.tenants[tenant]
	return t != nil && t.stores.Allow()
}

func (c *cache) evict(t *tenantCache) {
	s := t.recent.Remove(t.recent.Back()).(*script.Script)
	delete(t.byName, s.SHA)
	t.bytes = t.bytes - s.Size
	c.bytes = c.bytes - s.Size
	if len(t.byName) == 0 {
		delete(c.tenants, t.name)
	}
}

func (c *cache) flush(tenant string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.tenants[tenant]; t != nil {
		c.bytes -= t.bytes
		delete(c.tenants, tenant)
	}
}
