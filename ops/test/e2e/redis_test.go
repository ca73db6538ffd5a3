//go:build ci || soak

package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

var (
	redisCommands = flag.Int("redis.commands", 20_000, "how many random commands TestLikeRedis sends")
	redisSeed     = flag.Uint64("redis.seed", 1, "the seed of TestLikeRedis")
)

// TestLikeRedis sends the same random commands to a coordinator and to Redis. The answers
// must be the same, except for what the page about the Redis protocol lists.
func TestLikeRedis(t *testing.T) {
	t.Parallel()
	redis := redistest.Start(t, redistest.Options{})
	ours := harness.StartDev(t)
	ctx := t.Context()
	pair := [2]*driver.Client{}
	for i, address := range []string{ours.RedisAddress(), redis.Addr()} {
		pair[i] = driver.NewClient(&driver.Options{Addr: address, Protocol: 2 + int(*redisSeed%2), MaxRetries: -1, PoolSize: 1, ReadTimeout: time.Minute})
		t.Cleanup(func() { pair[i].Close() })
	}
	rng := rand.New(rand.NewPCG(*redisSeed, 0))
	for sent, differences := 0, 0; sent < *redisCommands && differences < 10; {
		batch := randomBatch(rng)
		var answers [2][]driver.Cmder
		for i, c := range pair {
			answers[i], _ = c.Pipelined(ctx, func(p driver.Pipeliner) error { // each command has its own error
				for _, args := range batch {
					p.Do(ctx, args...)
				}
				return nil
			})
		}
		for i, args := range batch {
			got, want := answerOf(answers[0][i]), answerOf(answers[1][i])
			if !sameAnswer(got, want) {
				t.Errorf("command %d, %q: got %#v, Redis says %#v; the commands before: %q", sent+i, args, got, want, batch[max(0, i-6):i])
				differences++
				for _, c := range pair {
					c.Do(ctx, "RESET")
					c.Del(ctx, "absent", "k0", "k1", "k2", "k3", "k4", "k5", "k6", "k7")
				}
				break
			}
		}
		sent += len(batch)
	}
}

func answerOf(c driver.Cmder) any {
	answer, err := c.(*driver.Cmd).Result()
	if errors.Is(err, driver.Nil) {
		return nil
	}
	if err != nil {
		return errors.New(err.Error())
	}
	return answer
}

// sameAnswer compares answers. Times that are left may differ by what passes between the
// commands.
func sameAnswer(got, want any) bool {
	a, isNumber := got.(int64)
	b, isToo := want.(int64)
	if isNumber && isToo && min(a, b) > 1500 { // all times are longer
		return max(a, b)-min(a, b) < 60_000
	}
	x, isArray := got.([]any)
	y, isArrayToo := want.([]any)
	if isArray && isArrayToo {
		return slices.EqualFunc(x, y, sameAnswer)
	}
	return reflect.DeepEqual(got, want)
}

// randomBatch returns commands that are sent together, some of them in a transaction.
func randomBatch(rng *rand.Rand) (batch [][]any) {
	for range 1 + rng.IntN(50) {
		if rng.IntN(20) > 0 {
			batch = append(batch, randomCommand(rng, fmt.Sprint("k", rng.IntN(8))))
			continue
		}
		key, watched := fmt.Sprint("k", rng.IntN(8)), rng.IntN(4) == 0
		if watched {
			batch = append(batch, []any{"WATCH", key})
		}
		batch = append(batch, []any{"MULTI"})
		for range rng.IntN(5) {
			next := randomCommand(rng, key)
			if watched && slices.Contains(next, any("absent")) {
				continue // a difference: WATCH permits only the watched key
			}
			batch = append(batch, next)
		}
		batch = append(batch, []any{[]string{"EXEC", "EXEC", "EXEC", "DISCARD"}[rng.IntN(4)]})
	}
	return batch
}

func randomCommand(rng *rand.Rand, key string) []any {
	pick := func(texts ...string) string { return texts[rng.IntN(len(texts))] }
	value := func() string {
		return pick("", "0", "1", "-5", "17", "word", "9223372036854775807", "-9223372036854775808", "007", " 1", "1.5", "\x00\xff\r\n", strings.Repeat("long", 300))
	}
	number := func() string {
		return pick("1", "0", "-1", "5", "100", "9223372036854775807", "-9223372036854775808", "x", "", "01")
	}
	seconds := func() string { return pick("2000", "5000", "0", "-1", "x", "9223372036854775807") }
	millis := func() string { return pick("2000000", "5000000", "0", "-20", "1.5", "9223372036854775807") }
	soon, past := fmt.Sprint(time.Now().Unix()+3000), "1000"
	later := fmt.Sprint(10_000 + rng.IntN(1e9)) // two equal ones would compare by the milliseconds between them
	end := func() []any {
		switch rng.IntN(5) {
		case 0:
			return []any{pick("EX", "ex"), seconds()}
		case 1:
			return []any{"PX", millis()}
		case 2:
			return []any{"EXAT", pick(soon, past, "0", "-1")}
		case 3:
			return []any{"PXAT", pick(soon+"000", past, "0", "-1")}
		}
		return nil
	}
	args := func(name string, more ...any) []any { return append([]any{name, key}, more...) }
	switch rng.IntN(32) {
	case 0, 1, 2:
		return args("SET", value())
	case 3, 4, 5:
		set := append(args("SET", value()), end()...)
		for _, option := range []string{"NX", "XX", "GET", "KEEPTTL", "nonsense"} {
			if rng.IntN(6) == 0 {
				set = append(set, option)
			}
		}
		return set
	case 6, 7:
		return args("GET")
	case 8:
		return args("SETNX", value())
	case 9:
		return args(pick("SETEX", "setex"), seconds(), value())
	case 10:
		return args("PSETEX", millis(), value())
	case 11:
		return args("GETSET", value())
	case 12:
		return args("GETDEL")
	case 13:
		return append(args("GETEX"), append(end(), pick("PERSIST", "x"))[:rng.IntN(2)*2]...)
	case 14:
		return append(args("GETEX"), end()...)
	case 15:
		return args("STRLEN")
	case 16:
		return args("APPEND", value())
	case 17:
		return args(pick("INCR", "DECR"))
	case 18, 19:
		return args(pick("INCRBY", "DECRBY"), number())
	case 20:
		return args(pick("DEL", "UNLINK"), pick(key, "absent"))
	case 21:
		return args(pick("EXISTS", "TOUCH"), pick(key, "absent"))
	case 22:
		return args("TYPE")
	case 23:
		return append(args("EXPIRE", pick(later, "-1", "x")), []any{pick("NX", "XX", "GT", "LT", "lt", "x"), pick("XX", "GT")}[:rng.IntN(3)]...)
	case 24:
		return append(args("PEXPIRE", pick(later+"000", "-1")), []any{pick("NX", "XX", "GT", "LT")}[:rng.IntN(2)]...)
	case 25:
		return args(pick("EXPIREAT", "expireat"), pick(soon, past, "-1"))
	case 26:
		return args("PEXPIREAT", pick(soon+"000", past))
	case 27:
		return args("PERSIST")
	case 28:
		return args(pick("TTL", "PTTL", "EXPIRETIME"))
	case 29:
		return args("MGET", pick(key, "absent"))
	case 30:
		return args("MSET", value())
	}
	return []any{pick("GET", "SET", "EXPIRE", "INCRBY", "MSET", "PING", "ECHO", "MULTI", "EXEC", "DISCARD", "UNWATCH")}
}

// TestRedisScan checks that SCAN returns every key once, whatever the size of the pages.
func TestRedisScan(t *testing.T) {
	t.Parallel()
	c := driver.NewClient(&driver.Options{Addr: harness.StartDev(t).RedisAddress()})
	t.Cleanup(func() { c.Close() })
	const keys = 500
	if _, err := c.Pipelined(t.Context(), func(p driver.Pipeliner) error {
		for i := range keys {
			p.Set(t.Context(), fmt.Sprint("key:", i), i, 0)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for _, count := range []int64{1, 7, 100, 5000} {
		seen := map[string]int{}
		for key := range c.Scan(context.Background(), 0, "key:*", count).Iterator().Vals(t.Context()) {
			seen[key]++
		}
		if len(seen) != keys {
			t.Errorf("COUNT %d: %d keys of %d", count, len(seen), keys)
		}
		for key, times := range seen {
			if times > 1 {
				t.Errorf("COUNT %d returned %s %d times", count, key, times)
			}
		}
	}
	if n, err := c.DBSize(t.Context()).Result(); err != nil || n != keys {
		t.Errorf("DBSIZE: %d, %v", n, err)
	}
	if page, _, err := c.Scan(t.Context(), 0, "key:1[0-2]", 1000).Result(); err != nil || len(page) != 3 {
		t.Errorf("a pattern found %q, %v", page, err)
	}
}

// TestRedisDifferences sends the commands in the table of ops/docs/redis.md.
func TestRedisDifferences(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/redis.md")
	must(t, err)
	_, table, found := strings.Cut(string(page), "| you send | the response |")
	table, _, _ = strings.Cut(table, "\n\n")
	if rows := strings.Count(table, "\n| `"); !found || rows < 5 {
		t.Fatalf("the table has %d rows", rows)
	}
	address := harness.StartDev(t).RedisAddress()
	quoted := regexp.MustCompile("`([^`]*)`")
	for line := range strings.Lines(table) {
		cells := strings.Split(line, "|")
		if len(cells) < 4 || !strings.Contains(cells[1], "`") {
			continue
		}
		conn := driver.NewClient(&driver.Options{Addr: address, PoolSize: 1})
		answer := ""
		for _, command := range quoted.FindAllStringSubmatch(cells[1], -1) {
			var args []any
			for _, word := range regexp.MustCompile(`"[^"]*"|\S+`).FindAllString(command[1], -1) {
				args = append(args, strings.Trim(word, `"`))
			}
			result, err := conn.Do(t.Context(), args...).Result()
			if answer = fmt.Sprint(result); err != nil {
				answer = err.Error()
			}
		}
		must(t, conn.Close())
		if want := quoted.FindStringSubmatch(cells[2])[1]; !strings.HasPrefix(answer, want) {
			t.Errorf("%s: got %q, want %q", cells[1], answer, want)
		}
	}
}
