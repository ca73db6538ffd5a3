package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
)

const (
	// maxRedisMemory is the most memory that an importable collection can take in Redis. The same limit applies
	// to all collections that are read in one round trip.
	maxRedisMemory = 2*coord.MaxValueBytes + collection.MaxMembers*memberOverhead
	// memberOverhead is an upper bound for the memory that Redis needs for a member, besides the content.
	memberOverhead = 128
	// guessedMemberBytes is the assumed size of a member if the server rejects MEMORY USAGE.
	guessedMemberBytes = 1 << 10
)

// redisCollection holds the Redis server's responses about one hash, set, sorted set or list.
type redisCollection struct {
	key      string
	kind     coord.ValueType
	count    *driver.Cmd
	memory   *driver.IntCmd
	elements *driver.Cmd
	expires  *driver.IntCmd
	fields   *driver.Cmd // fields is the response to HTTL for a hash, or nil.
}

// commands returns the commands that count and read the members.
func (c *redisCollection) commands() (count, read []any) {
	switch c.kind {
	case coord.TypeHash:
		return []any{"hlen", c.key}, []any{"hgetall", c.key}
	case coord.TypeSet:
		return []any{"scard", c.key}, []any{"smembers", c.key}
	case coord.TypeSortedSet:
		return []any{"zcard", c.key}, []any{"zrange", c.key, 0, -1, "withscores"}
	}
	return []any{"llen", c.key}, []any{"lrange", c.key, 0, -1}
}

// readCollections passes collections to the sink. One command reads all members, which gives a consistent
// snapshot. A huge collection would stall the server, so each collection is measured first.
func (r *redisServer) readCollections(ctx context.Context, all []redisCollection) error {
	if len(all) == 0 {
		return nil
	}
	_, err := r.fetch(ctx, len(all), func(p driver.Pipeliner, i int) {
		count, _ := all[i].commands()
		all[i].count = p.Do(ctx, count...)
		all[i].memory = p.MemoryUsage(ctx, all[i].key)
	})
	if err != nil {
		return err
	}
	var batch []redisCollection
	bytes := int64(0)
	for _, c := range all {
		// An error of the count is ignored, because the later read of the members reports any failure.
		count, _ := c.count.Int64()
		if count > collection.MaxMembers || c.memory.Val() > maxRedisMemory {
			r.to.Skipped(tooLarge(c.kind), c.key, 1)
			continue
		}
		batch = append(batch, c)
		bytes += cmp.Or(c.memory.Val(), count*guessedMemberBytes)
		if bytes > maxRedisMemory {
			if err := r.readMembers(ctx, batch); err != nil {
				return err
			}
			batch = nil
			bytes = 0
		}
	}
	return r.readMembers(ctx, batch)
}

func (r *redisServer) readMembers(ctx context.Context, batch []redisCollection) error {
	now, err := r.fetch(ctx, len(batch), func(p driver.Pipeliner, i int) {
		_, read := batch[i].commands()
		batch[i].elements = p.Do(ctx, read...)
		batch[i].expires = r.askExpiry(ctx, p, batch[i].key)
	})
	if err == nil && !r.lastingFields {
		_, err = r.fetch(ctx, len(batch), func(p driver.Pipeliner, i int) { batch[i].askFields(ctx, p) })
	}
	for i := 0; i < len(batch) && err == nil; i++ {
		err = r.passCollection(&batch[i], now)
	}
	return err
}

// askFields asks when the fields of a hash expire.
func (c *redisCollection) askFields(ctx context.Context, p driver.Pipeliner) {
	elements, _ := c.elements.Slice()
	if c.kind != coord.TypeHash || len(elements) == 0 {
		return
	}
	command := []any{"httl", c.key, "fields", len(elements) / 2}
	for i := 0; i < len(elements); i += 2 {
		command = append(command, elements[i])
	}
	c.fields = p.Do(ctx, command...)
}

func (r *redisServer) passCollection(c *redisCollection, now time.Time) error {
	elements, err := c.elements.StringSlice()
	if err := errors.Join(err, c.expires.Err()); err != nil {
		r.to.Damaged(fmt.Sprintf("key %q", c.key), err)
		return nil
	}
	if c.fields != nil {
		left, err := c.fields.Int64Slice()
		r.lastingFields = rejected(err)
		if slices.ContainsFunc(left, func(seconds int64) bool { return seconds >= 0 }) {
			r.to.Skipped(expiringFields, c.key, 1)
			return nil
		}
	}
	e, exists := r.entry(c.key, c.expires.Val(), now)
	if !exists {
		return nil
	}
	b := builder{kind: c.kind}
	for _, element := range elements {
		b.add([]byte(element))
	}
	return b.pass(e, r.to)
}
