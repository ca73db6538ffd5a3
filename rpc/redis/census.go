package redis

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// These constants keep the count of keys cheap, because clients send INFO whenever they connect.
const (
	censusPages    = 10
	censusTimeout  = time.Second
	censusLifetime = 10 * time.Second // A count of keys that failed or needed several pages is cached this long.
	maxCensuses    = 4096
	// censusMargin is how many operations the tenant's rate must have left for a count to list another page.
	censusMargin = 2 * check.MaxPageSize / limit.NamesPerOperation
)

// census counts a tenant's keys at the beginning of the ring. The keys are a random sample, because tokens are hashes.
// If the count ends within a partition, that partition's keys are a sample of only the partition.
type census struct {
	databases [keyname.Databases]struct{ keys, expiring tally }
	share     float64 // share is the fraction of the token ring whose keys were counted.

	partition      ring.Token // partition has the leading bits of the token at which the count has ended.
	partitionShare float64    // partitionShare is the fraction of the tokens with those bits that were counted.
}

// tally is a count of keys, and how many of those are in census.partition.
type tally struct{ all, inPartition int }

func (t *tally) add(inPartition bool) {
	t.all++
	if inPartition {
		t.inPartition++
	}
}

// partitionTokens is the number of tokens in a partition's span.
const partitionTokens = 1 << (64 - ring.PartitionBits)

func (s *census) add(tenant string, page *coord.KeysPage) {
	end := ring.Everything().Last
	if page.Next != nil {
		end = page.Next.Token
	}
	s.share = (float64(end) + 1) / (1 << 64)
	s.partitionShare = float64(end%partitionTokens+1) / partitionTokens
	if s.partition != end/partitionTokens {
		s.partition = end / partitionTokens
		for i := range s.databases {
			s.databases[i].keys.inPartition = 0
			s.databases[i].expiring.inPartition = 0
		}
	}

	partitioner := ring.Partitioner{Tenant: tenant, Rule: page.PartitionBy}
	for i, key := range page.Keys {
		span, partitioned := partitioner.Span(key)
		inPartition := partitioned && span.First/partitionTokens == s.partition
		db := &s.databases[keyname.Database(key)]
		db.keys.add(inPartition)
		if page.Expiring[i] {
			db.expiring.add(inPartition)
		}
	}
}

// estimate extrapolates n, a count of keys in the sampled part of the token ring, to the whole ring.
func (s *census) estimate(n tally) int64 {
	elsewhere := float64(n.all-n.inPartition) / s.share
	return int64(math.Round(elsewhere + float64(n.inPartition)/s.partitionShare))
}

// censuses caches each tenant's count of keys, if counting was expensive. The methods are safe for concurrent use.
type censuses struct {
	mu     sync.Mutex
	recent map[string]recentCensus
}

type recentCensus struct {
	census
	until time.Time
}

// get returns a tenant's cached count of keys. After the count expires, one caller gets valid == false,
// and must recount.
func (m *censuses) get(tenant string) (last census, valid bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, found := m.recent[tenant]
	valid = time.Now().Before(r.until)
	if found && !valid {
		m.recent[tenant] = recentCensus{r.census, time.Now().Add(censusLifetime)}
	}
	return r.census, valid
}

func (m *censuses) put(tenant string, s census) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.recent == nil || len(m.recent) >= maxCensuses {
		m.recent = map[string]recentCensus{}
	}
	m.recent[tenant] = recentCensus{s, time.Now().Add(censusLifetime)}
}

func (m *censuses) forget(tenant string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.recent, tenant)
}

// countKeys returns a count of the tenant's keys, which may come from the cache unless fresh is set.
// If the keys cannot be listed, the result is the last cached count, or empty.
func (s *session) countKeys(fresh bool) census {
	known := s.censuses
	last, valid := known.get(s.tenant)
	if valid && !fresh {
		return last
	}
	var counted census
	pages := 0
	began := time.Now()
	failed := s.serveCall(&entry.Call{Method: entry.ListKeys},
		censusTimeout, func(ctx context.Context) error {
			return s.eachPage(ctx, coord.AllDatabases, "", false, func(page *coord.KeysPage) (bool, error) {
				counted.add(s.tenant, page)
				pages++
				if pages == 1 && page.Next == nil {
					known.forget(s.tenant)
				} else {
					known.put(s.tenant, counted)
				}
				// A larger sample must not use up the rate that the client needs for its commands.
				affordable := s.gate.Limiter().Delay(s.tenant, censusMargin) == 0
				return affordable && pages < censusPages && time.Since(began) < censusTimeout/2, nil
			})
		})
	if failed != nil && pages == 0 {
		known.put(s.tenant, last)
		return last
	}
	return counted
}
