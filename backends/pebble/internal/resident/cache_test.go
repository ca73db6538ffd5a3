package resident

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

func get(c *Cache, key string) (r Record, known bool, writes WriteCount) {
	writes = c.Get([]byte(key), func(found Record) {
		r = Record{bytes.Clone(found.Head), bytes.Clone(found.Value)}
		known = true
	})
	return r, known, writes
}

func noGuests([]byte) Rank { return 0 }

func byLastDigit(key []byte) Rank { return max(Rank(key[len(key)-1])-'4', 0) }

// exercise compares a cache with a map, through commits, late fills, and loads of outdated snapshots.
func exercise(seed uint64) error {
	random := rand.New(rand.NewPCG(seed, 0))
	limit := int64(1) << (9 + random.IntN(11))
	keys := 1 << random.IntN(12)
	c := New(limit, byLastDigit)
	database := map[string]Record{}
	var load Load
	var snapshot []func()
	var fills []func()
	for step := range 20_000 {
		key := fmt.Sprint("key", random.IntN(keys))
		switch n := random.IntN(1000); {
		case n < 400:
			r := Record{Head: fmt.Append(make([]byte, random.IntN(20)), step)}
			r.Value = bytes.Repeat(r.Head, random.IntN(1<<random.IntN(8)))
			if random.IntN(500) == 0 {
				r.Head = make([]byte, 20_000)
			}
			database[key] = r
			c.Commit([]byte(key), r)
		case n < 450:
			delete(database, key)
			c.Commit([]byte(key), Record{})
		case n < 451:
			if random.IntN(2) == 0 {
				c.Reset(false)
			}
			load = c.BeginLoad()
			snapshot = nil
			for key, r := range database {
				snapshot = append(snapshot, func() { load.Add([]byte(key), r) })
			}
			snapshot = append(snapshot, load.Finish)
		case n < 452:
			c.DropAbsent()
		case n < 600 && len(snapshot) > 0:
			part := min(1+keys/50, len(snapshot))
			for _, add := range snapshot[:part] {
				add()
			}
			snapshot = snapshot[part:]
		case n < 700 && len(fills) > 0:
			fills[0]()
			fills = fills[1:]
		default:
			want := database[key]
			got, known, writes := get(c, key)
			if known &&
				(!bytes.Equal(got.Head, want.Head) || (len(got.Value) > 0 && !bytes.Equal(got.Value, want.Value))) {
				return fmt.Errorf("step %d: %s has head %.40q, want %.40q", step, key, got.Head, want.Head)
			}
			if len(fills) < 4 {
				fills = append(fills, func() { c.Fill([]byte(key), want, writes) })
			}
		}
		if held := c.Stats().Bytes; held > limit+limit/64 {
			return fmt.Errorf("step %d: it has %d bytes, want at most %d", step, held, limit)
		}
	}
	return nil
}

func TestAgreesWithDatabase(t *testing.T) {
	for seed := range uint64(60) {
		if err := exercise(seed); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// As the records outgrow the cache, it loses values first and then heads, each a few at a time.
func TestDegradesGradually(t *testing.T) {
	const limit = 1 << 20
	record := Record{Head: make([]byte, 50), Value: make([]byte, 100)}
	for _, tc := range []struct {
		keys          int
		heads, values float64 // shares that are held at least
	}{{4000, 1, 1}, {7000, 1, 0.4}, {10_000, 1, 0.05}, {20_000, 0.5, 0}} {
		c := New(limit, noGuests)
		c.Reset(true)
		for i := range tc.keys {
			c.Commit(fmt.Append(nil, "key", i), record)
		}
		heads := 0
		values := 0
		for i := range tc.keys {
			r, _, _ := get(c, fmt.Sprint("key", i))
			heads = heads + len(r.Head)/len(record.Head)
			values = values + len(r.Value)/len(record.Value)
		}
		_, known, _ := get(c, "absent")
		if float64(heads) < tc.heads*float64(tc.keys) || float64(values) < tc.values*float64(tc.keys) ||
			known != (tc.heads == 1) {
			t.Errorf("%d keys: it has %d heads and %d values, and knows absent keys: %t", tc.keys, heads, values, known)
		}
	}
}

func TestKeepsWhatIsUsed(t *testing.T) {
	c := New(1<<20, noGuests)
	record := Record{Head: make([]byte, 50), Value: make([]byte, 100)}
	c.Commit([]byte("hot"), record)
	for i := range 50_000 {
		c.Commit(fmt.Append(nil, "key", i), record)
		if r, _, _ := get(c, "hot"); len(r.Value) == 0 {
			t.Fatalf("the value was evicted after %d other keys", i)
		}
	}
}
