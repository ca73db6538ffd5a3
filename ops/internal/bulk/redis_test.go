package bulk

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	driver "github.com/redis/go-redis/v9"

	"github.com/pairdb/coordinator/backends/redistest"
)

// fill stores values of all types, both small and large, because servers store them in
// different ways.
const fill = `
for n, size in pairs({small = 3, large = 600}) do
	for i = 1, size do
		redis.call('SET', n .. i, string.rep('v', i * 20))
		redis.call('RPUSH', n .. '-list', 'element' .. i)
		redis.call('SADD', n .. '-set', 'member' .. i)
		redis.call('SADD', n .. '-numbers', i * 100000)
		redis.call('ZADD', n .. '-sorted', i / 3, 'member' .. i)
		redis.call('HSET', n .. '-hash', 'field' .. i, 'value' .. i)
		redis.call('XADD', n .. '-stream', i .. '-1', 'field', 'value')
	end
	redis.call('XGROUP', 'CREATE', n .. '-stream', 'group', 0)
	redis.call('XREADGROUP', 'GROUP', 'group', 'consumer', 'COUNT', 2, 'STREAMS', n .. '-stream', '>')
end
redis.call('SETRANGE', 'huge', 10 * 1024 * 1024 - 1, 'x')
redis.call('SETRANGE', 'too long', 10 * 1024 * 1024, 'x')
for _, v in ipairs({0, 127, 128, -1, 4095, -4097, 32768, -8388609, '2147483648', '-9223372036854775808', '007', '', '\255'}) do
	redis.call('RPUSH', 'odd\0list', v)
end
for _, size in ipairs({63, 64, 125, 126, 4095, 4096, 16377, 16378, 16379}) do
	redis.call('RPUSH', 'odd\0list', string.rep('v', size))
end
redis.call('PEXPIREAT', 'odd\0list', 4102444800123)
redis.call('ZADD', 'small-sorted', '-inf', 'lowest', 1e300, 'high')
redis.call('RPUSH', 'too large', string.rep('v', 10 * 1024 * 1024))
redis.call('SET', 'empty', '')
redis.call('SET', 'expires', 'v', 'PXAT', 4102444800123)
redis.call('SET', 'expires in 3000', 'v', 'PXAT', 32503680000000)
redis.call('SELECT', 5)
redis.call('SET', 'k', 'v')
return 'done'`

// A running server and its RDB file have the same content.
func TestReadRedis(t *testing.T) {
	for name, settings := range map[string][]string{
		"current": nil, "without PEXPIRETIME": {`rename-command PEXPIRETIME ""`},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			server := redistest.Start(t, redistest.Options{Dir: dir, Password: "secret", Settings: settings})
			for _, command := range [][]any{
				{"EVAL", fill, 0},
				{"FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)"},
				{"SAVE"},
			} {
				if _, err := server.Do(t.Context(), command...); err != nil {
					t.Fatal(err)
				}
			}
			live := newFound()
			err := ReadRedis(t.Context(), RedisSource{Location: server.Addr(), Password: "secret"}, live)
			if err != nil {
				t.Fatal(err)
			}
			skipped := map[string]int64{"stream": 2, "list that is too large": 1}
			if len(live.entries) != 619 || !maps.Equal(live.skipped, skipped) ||
				live.damaged[`key "too long"`] == nil || len(live.damaged) != 1 {
				t.Errorf("%d entries, skipped %v, damaged %v", len(live.entries), live.skipped, live.damaged)
			}
			file, err := os.Open(filepath.Join(dir, "dump.rdb"))
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			saved := newFound()
			if err := ReadRDB(file, nil, saved); err != nil {
				t.Fatal(err)
			}
			if saved.damaged[`key "too long"`] == nil || len(saved.damaged) != 1 {
				t.Errorf("damaged %v", saved.damaged)
			}
			want := map[string]string{}
			for key, e := range saved.entries {
				want[key] = content(e)
				// An old server only says how long a value still exists.
				got := live.entries[key].Expires
				if got != e.Expires && (settings == nil || max(got-e.Expires, e.Expires-got) > 1000) {
					t.Errorf("%s expires at %d, want %d", key, got, e.Expires)
				}
				e := live.entries[key]
				e.Expires = 0
				live.entries[key] = e
			}
			live.expect(t, want, saved.skipped)
			if e := saved.entries[":expires in 3000"]; e.Expires != 32503680000000 {
				t.Errorf("expires at %d", e.Expires)
			}
			other := newFound()
			err = ReadRedis(t.Context(), RedisSource{Location: "redis://:secret@" + server.Addr() + "/5"}, other)
			if err != nil {
				t.Fatal(err)
			}
			other.expect(t, map[string]string{":k": "v"}, map[string]int64{"key of database 0": int64(len(want)) + 3})
		})
	}
}

func TestReadRedisFails(t *testing.T) {
	server := redistest.Start(t, redistest.Options{Password: "secret"})
	err := ReadRedis(t.Context(), RedisSource{Location: server.Addr(), Password: "wrong"}, newFound())
	if err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
		t.Error(err)
	}
	for i := range 3 {
		if _, err := server.Do(t.Context(), "SET", "k"+strconv.Itoa(i), "v"); err != nil {
			t.Fatal(err)
		}
	}
	f := newFound()
	f.fail = errors.New("full")
	err = ReadRedis(t.Context(), RedisSource{Location: server.Addr(), Password: "secret"}, f)
	if !errors.Is(err, f.fail) || len(f.entries) != 1 {
		t.Errorf("%d entries, error %v", len(f.entries), err)
	}
}

// interleaving runs commands of another client within the first pipeline, each before the
// command of the given name. Redis does that if a pipeline arrives in pieces.
type interleaving struct {
	server *redistest.Server
	before map[string][]any
}

func (interleaving) DialHook(next driver.DialHook) driver.DialHook          { return next }
func (interleaving) ProcessHook(next driver.ProcessHook) driver.ProcessHook { return next }

func (i interleaving) ProcessPipelineHook(next driver.ProcessPipelineHook) driver.ProcessPipelineHook {
	return func(ctx context.Context, commands []driver.Cmder) (failed error) {
		for _, c := range commands {
			if other := i.before[c.Name()]; other != nil {
				delete(i.before, c.Name())
				if _, err := i.server.Do(ctx, other...); err != nil {
					return err
				}
			}
			failed = errors.Join(failed, next(ctx, []driver.Cmder{c}))
		}
		return failed
	}
}

func TestReadRedisWhileAValueChanges(t *testing.T) {
	server := redistest.Start(t, redistest.Options{})
	long := strings.Repeat("v", redisInline+1)
	for name, c := range map[string]struct {
		before map[string][]any
		want   map[string]string
	}{
		"grows": {map[string][]any{"getrange": {"SET", "k", long}}, map[string]string{":k": long}},
		"is replaced": {
			map[string][]any{"getrange": {"DEL", "k"}, "pexpiretime": {"SET", "k", "new"}},
			map[string]string{":k": "new"},
		},
		"is deleted": {map[string][]any{"getrange": {"SET", "k", long}, "get": {"DEL", "k"}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFound()
			r := &redisServer{client: driver.NewClient(&driver.Options{Addr: server.Addr()}), to: f}
			defer r.client.Close()
			if err := r.client.Set(t.Context(), "k", "old", 0).Err(); err != nil {
				t.Fatal(err)
			}
			r.client.AddHook(interleaving{server, c.before})
			if err := r.read(t.Context(), []string{"k"}, false); err != nil || len(f.damaged) > 0 {
				t.Fatalf("damaged %v, error %v", f.damaged, err)
			}
			f.expect(t, c.want, nil)
		})
	}
}
