// Package sample estimates which keys of a tenant are the busiest.
//
// Each window of time keeps a uniform sample of its operations in a reservoir (Vitter, "Random Sampling with a
// Reservoir", 1985). So counts are exact under a light load, and no load needs more memory. Tenants are spread over
// shards, so that a busy tenant thins out the samples of few others.
package sample

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
	"unique"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

const (
	shards        = 31
	reservoirSize = 512
	windowSeconds = 30
	maxHotKeys    = 100
)

// Keys samples operations on keys. Keys is safe for concurrent use.
type Keys struct {
	// Keyspace returns the keyspace of a tenant, or "", without blocking. A new tenant with an old id has another
	// keyspace, and so does not see the names of its predecessor.
	Keyspace func(tenant string) string

	shards [shards]shard
}

type shard struct {
	mu      sync.Mutex
	windows [2]window // The current and the previous window swap places.
}

type window struct {
	number    int64 // number counts windows since 1970.
	seen      int64
	reservoir []operation
}

type operation struct {
	keyspace string
	key      unique.Handle[string]
	write    bool
}

func (k *Keys) shard(tenant string) *shard {
	var hash uint
	for i := range len(tenant) {
		hash = 33*hash + uint(tenant[i])
	}
	return &k.shards[hash%shards]
}

// Add counts an operation on a key, which has its stored name.
func (k *Keys) Add(tenant, key string, write bool, at time.Time) {
	if key == "" || coord.IsInternalKey(key) {
		return
	}
	s := k.shard(tenant)
	number := at.Unix() / windowSeconds
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &s.windows[number&1]
	if w.number != number {
		*w = window{number: number}
	}
	w.seen++
	slot := w.seen - 1
	if slot < reservoirSize {
		w.reservoir = append(w.reservoir, operation{})
	} else {
		slot = rand.Int64N(w.seen)
	}
	if slot < reservoirSize {
		// Interning copies each distinct key once, so that no key keeps a large request in memory.
		w.reservoir[slot] = operation{k.Keyspace(tenant), unique.Make(key), write}
	}
}

// Hot returns the busiest keys of a tenant that have a prefix. The error reports an invalid prefix.
func (k *Keys) Hot(tenant *coord.Tenant, prefix string, now time.Time) (*pb.ListHotKeysResponse, error) {
	if err := check.Text("prefix", prefix, 0, coord.MaxKeyBytes); err != nil {
		return nil, err
	}
	var found []*pb.HotKey
	s := k.shard(tenant.ID)
	s.mu.Lock()
	for _, w := range s.windows {
		if w.number < now.Unix()/windowSeconds-1 {
			continue
		}
		for i, o := range w.reservoir {
			db, key, _ := keyname.Parse(o.key.Value())
			if o.keyspace != tenant.Keyspace || !strings.HasPrefix(key, prefix) {
				continue
			}
			hot := &pb.HotKey{Key: keyname.Stored(0, key), Database: int32(db)}
			weight := (w.seen + int64(i)) / int64(len(w.reservoir)) // The weights add up to w.seen.
			if o.write {
				hot.Writes = weight
			} else {
				hot.Reads = weight
			}
			found = append(found, hot)
		}
	}
	s.mu.Unlock()
	return &pb.ListHotKeysResponse{
		Keys: Rank(found, maxHotKeys), Seconds: windowSeconds + now.Unix()%windowSeconds,
	}, nil
}

// Rank adds up the counts of equal keys in place, and returns at most limit keys, the busiest first.
func Rank(counts []*pb.HotKey, limit int) []*pb.HotKey {
	sums := map[string]*pb.HotKey{}
	for _, c := range counts {
		name := keyname.Stored(int(c.Database), c.Key)
		if sum := sums[name]; sum != nil {
			c.Reads += sum.Reads
			c.Writes += sum.Writes
		}
		sums[name] = c
	}
	ranked := slices.SortedFunc(maps.Values(sums), func(a, b *pb.HotKey) int {
		return cmp.Or(cmp.Compare(b.Reads+b.Writes, a.Reads+a.Writes), cmp.Compare(a.Key, b.Key))
	})
	return ranked[:min(len(ranked), limit)]
}
