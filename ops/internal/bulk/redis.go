package bulk

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/coord"
)

const (
	// redisBatch is how many keys are read in one round trip.
	redisBatch = 500
	// redisInline limits how much of a value is read together with others, in bytes. The
	// few that are larger are read again, one by one.
	redisInline = 16 << 10
)

// redisServer reads one database of one server.
type redisServer struct {
	client *driver.Client
	to     RedisSink
	old    bool // PEXPIRETIME is not permitted, or the server is older than Redis 7
}

// readAll passes on all strings.
func (r *redisServer) readAll(ctx context.Context) error {
	if err := r.otherDatabases(ctx); err != nil {
		return err
	}
	for cursor := uint64(0); ; {
		keys, next, err := r.client.Scan(ctx, cursor, "", redisBatch).Result()
		if err != nil {
			return fmt.Errorf("list the keys: %w", err)
		}
		// A server may return more keys than it was asked for.
		for len(keys) > 0 {
			n := min(len(keys), redisBatch)
			if err := r.read(ctx, keys[:n], false); err != nil {
				return err
			}
			keys = keys[n:]
		}
		if cursor = next; cursor == 0 {
			return nil
		}
	}
}

// otherDatabases counts the keys of other databases.
func (r *redisServer) otherDatabases(ctx context.Context) error {
	info, err := r.info(ctx)
	if err == nil && info == nil {
		r.to.Warn("keys of other databases are not counted, because the server rejects INFO")
	}
	for name, counts := range info {
		count, _, _ := strings.Cut(strings.TrimPrefix(counts, "keys="), ",")
		number, isDatabase := strings.CutPrefix(name, "db")
		n, err := strconv.ParseInt(count, 10, 64)
		if isDatabase && err == nil && number != strconv.Itoa(r.client.Options().DB) {
			r.to.Skipped("key of database "+number, "", n)
		}
	}
	return err
}

// redisKey contains the responses about one key.
type redisKey struct {
	kind    *driver.StatusCmd
	size    *driver.IntCmd
	value   *driver.StringCmd
	expires *driver.IntCmd // in milliseconds; the driver's own type overflows in the year 2262
}

// ask asks for a key and its whole value, or the beginning of it. The expiry comes last: it
// shows whether the key still exists.
func (r *redisServer) ask(ctx context.Context, p driver.Pipeliner, key string, whole bool) redisKey {
	expiry := "pexpiretime"
	if r.old {
		expiry = "pttl"
	}
	k := redisKey{kind: p.Type(ctx, key), size: p.StrLen(ctx, key), expires: driver.NewIntCmd(ctx, expiry, key)}
	if whole {
		k.value = p.Get(ctx, key)
	} else {
		k.value = p.GetRange(ctx, key, 0, redisInline-1)
	}
	_ = p.Process(ctx, k.expires) // it is only queued
	return k
}

// read passes on the strings among keys. Unless it asks for whole values, it reads those
// again that may be incomplete: long ones one by one, and empty ones together.
func (r *redisServer) read(ctx context.Context, keys []string, whole bool) error {
	found, now, err := r.fetch(ctx, keys, whole)
	if err != nil {
		return err
	}
	if !r.old && slices.ContainsFunc(found, func(k redisKey) bool { return rejected(k.expires.Err()) }) {
		r.old = true
		return r.read(ctx, keys, whole)
	}
	var empty []string
	for i, k := range found {
		// The size does not show whether a value is complete, because other clients can
		// change the key between two commands.
		switch partial := !whole && k.kind.Val() == "string" && k.size.Val() <= coord.MaxValueBytes; {
		case partial && len(k.value.Val()) == redisInline:
			err = r.read(ctx, keys[i:i+1], true)
		case partial && k.value.Val() == "": // GETRANGE says the same about a deleted key
			empty = append(empty, keys[i])
		default:
			err = r.pass(keys[i], k, now)
		}
		if err != nil {
			return err
		}
	}
	if len(empty) == 0 {
		return nil
	}
	return r.read(ctx, empty, true)
}

// fetch reads keys in one round trip. It returns the server's time if the server is old
// and permits TIME, and otherwise that of this machine.
func (r *redisServer) fetch(ctx context.Context, keys []string, whole bool) ([]redisKey, time.Time, error) {
	found := make([]redisKey, len(keys))
	var now *driver.TimeCmd
	began := time.Now()
	_, err := r.client.Pipelined(ctx, func(p driver.Pipeliner) error {
		if r.old {
			now = p.Time(ctx)
		}
		for i, key := range keys {
			found[i] = r.ask(ctx, p, key, whole)
		}
		return nil
	})
	// Errors of single commands are in their responses.
	if reply := driver.Error(nil); err != nil && !errors.As(err, &reply) {
		return nil, time.Time{}, fmt.Errorf("read from Redis: %w", err)
	}
	if now == nil || rejected(now.Err()) {
		return found, began, nil
	}
	return found, now.Val(), now.Err()
}

func (r *redisServer) pass(key string, k redisKey, now time.Time) error {
	switch kind := k.kind.Val(); {
	case k.kind.Err() != nil:
		return fmt.Errorf("read key %q: %w", key, k.kind.Err())
	case kind == "none", errors.Is(k.value.Err(), driver.Nil):
		return nil
	case kind != "string":
		r.to.Skipped(strings.Replace(kind, "zset", "sorted set", 1), key, 1)
		return nil
	}
	if err := errors.Join(k.size.Err(), k.value.Err(), k.expires.Err()); err != nil {
		r.to.Damaged(fmt.Sprintf("key %q", key), err)
		return nil
	}
	if size := max(k.size.Val(), int64(len(k.value.Val()))); size > coord.MaxValueBytes {
		r.to.Damaged(fmt.Sprintf("key %q", key), fmt.Errorf("%d bytes are too long, the limit is %d", size, coord.MaxValueBytes))
		return nil
	}
	e := Entry{Key: key, Value: []byte(k.value.Val())}
	switch expires := k.expires.Val(); {
	case expires == -2: // deleted since the key was listed
		return nil
	case expires == -1: // never
	case r.old:
		e.Expires = now.UnixMilli() + expires
	default:
		e.Expires = expires
	}
	return r.to.Add(e)
}
