package script

import (
	"bufio"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// The differential test in ops/test compares the language with Redis. These tests cover what is our own.

// echo is a host whose reply is the arguments. The command "stop" ends the run.
type echo struct{}

var errStop = errors.New("stopped by the host")

func (echo) Knows([]byte) bool { return true }

func (echo) Call(_ Meter, args [][]byte) (resp.Reply, error) {
	if string(args[0]) == "stop" {
		return resp.Reply{}, errStop
	}
	items := make([]resp.Reply, len(args))
	for i := range args {
		items[i] = resp.Bulk(args[i])
	}
	return resp.Array(items...), nil
}

func ample() lua.Budget { return lua.Budget{Steps: 20_000_000, Bytes: 128 << 20} }

// evaluate returns the reply in RESP2 with spaces for line breaks, or the error.
func evaluate(source string, budget lua.Budget, seed uint64) (string, error) {
	s, err := Compile([]byte(source), ample())
	if err != nil {
		return "", err
	}
	return run(s, budget, seed)
}

func run(s *Script, budget lua.Budget, seed uint64) (string, error) {
	reply, err := s.Run(&Input{Keys: []string{"key"}, Args: []string{"argument"}, Seed: seed}, echo{},
		&lua.Account{Limit: budget})
	var text strings.Builder
	w := bufio.NewWriter(&text)
	reply.Encode(w, false)
	_ = w.Flush() // a Builder does not fail
	return strings.TrimSpace(strings.ReplaceAll(text.String(), "\r\n", " ")), err
}

// greedy returns scripts that want more than a budget of 200,000 steps and 1 MiB, by the bound that ends them.
func greedy() map[string][]string {
	const text = "local s = ('a'):rep(10000) "
	return map[string][]string{
		"steps": {
			"for i = 1, 1e6 do end",
			"local function f(n) if n > 0 then return f(n - 1) end end f(1e6)",
			"pcall(function() for i = 1, 1e6 do end end) return 1",
			"xpcall(function() for i = 1, 1e6 do end end, function() end) return 1",
			"coroutine.resume(coroutine.create(function() for i = 1, 1e6 do end end)) return 1",
			"load(function() for i = 1, 1e6 do end end) return 1",
			"table.insert({}, -1e6, 1)",
			"for i = 1, 1e4 do redis.call('ping') end",
			text + "s:find('a*b')",
			text + "for i = 1, 1000 do s:find('b', 1, true) end",
			text + "for i = 1, 1000 do tonumber(s) end",
			text + "for i = 1, 10000 do local _ = s < s end",
			text + "local t = {[s] = 1} for i = 1, 10000 do local _ = t[s] end",
		},
		"bytes of memory": {
			"return ('a'):rep(2e6)",
			"return pcall(string.rep, 'a', 2e6)",
			"local s = 'a' for i = 1, 21 do s = s .. s end",
			"local t = {} for i = 1, 2e4 do t[i] = {} end",
			"local t = {} for i = 1, 2e4 do t[-i] = i end",
			"local f for i = 1, 2e4 do local g = f f = function() return g end end",
			"for i = 1, 100 do coroutine.create(function() end) end",
			"local function f(n) if n > 0 then f(n - 1) end end f(4000)",
			text + "s:gsub('a', s, 200)",
			text + "local t = {} for i = 1, 200 do t[i] = s end table.concat(t)",
			text + "local t = {} for i = 1, 200 do t[i] = s end cjson.encode(t)",
			text + "local t = {} for i = 1, 200 do t[i] = s end cmsgpack.pack(t)",
			text + "local t = {} for i = 1, 200 do t[i] = s end struct.pack(('s'):rep(200), unpack(t))",
			text + "local t = {} for i = 1, 200 do t[i] = s end string.format(('%s'):rep(200), unpack(t))",
			text + "local t = {} for i = 1, 200 do t[i] = s end redis.call(unpack(t))",
			text + "local t = {} for i = 1, 200 do t[i] = s end return t",
			"cjson.decode('[' .. ('[],'):rep(12000) .. '1]')",
			"loadstring('return ' .. ('1, '):rep(1000) .. '1')",
		},
	}
}

func TestBudget(t *testing.T) {
	for unit, sources := range greedy() {
		for _, source := range sources {
			_, err := evaluate(source, lua.Budget{Steps: 200_000, Bytes: 1 << 20}, 0)
			if bound, _ := errors.AsType[*lua.BoundError](err); bound == nil || bound.Unit != unit {
				t.Errorf("%s: got %v, want the bound of %s", source, err, unit)
			}
		}
	}
}

func TestFixedBounds(t *testing.T) {
	for source, want := range map[string]string{
		"local function f(n) if n > 0 then f(n - 1) end end pcall(f, 5000)": "5000 nested calls",
		"return 1" + strings.Repeat(" + 1", lua.MaxNesting):                 "1000 levels of syntax",
		"return 1" + strings.Repeat(" ", MaxSourceBytes):                    "1048576 bytes of source",
		"local t = {} for i = 1, 200 do t = {t} end return t":               "200 levels in its reply",
		"local s = ('a'):rep(2^22) return {s, s, s, s, s, s, s, s}":         "33554432 bytes in its reply",
	} {
		_, err := evaluate(source, ample(), 0)
		if err == nil || err.Error() != "the script exceeds its bound of "+want {
			t.Errorf("%.70s: got %v, want the bound of %s", source, err, want)
		}
	}
	slow := ample()
	slow.Time = time.Millisecond
	_, err := evaluate("for i = 1, 1e9 do end", slow, 0)
	if err == nil || !strings.HasSuffix(err.Error(), " 1 milliseconds") {
		t.Errorf("got %v, want the bound of time", err)
	}
}

func TestNoScriptCatchesTheHost(t *testing.T) {
	for _, source := range []string{
		"redis.pcall('stop')", "pcall(redis.call, 'stop')",
		"coroutine.resume(coroutine.create(function() redis.call('stop') end))",
	} {
		if _, err := evaluate(source, ample(), 0); !errors.Is(err, errStop) {
			t.Errorf("%s: got %v", source, err)
		}
	}
}

func TestRunsShareNothing(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	s, err := Compile([]byte(`
		local seen = {KEYS[1], #ARGV, cjson.encode(1/3), math.random(1e9), tostring({}), redis.call('echo', 1)[2], false}
		KEYS[1], ARGV[2] = 'changed', 1
		cjson.encode_number_precision(2)
		math.randomseed(1)
		coroutine.wrap(function() coroutine.wrap(function() coroutine.yield() end)() coroutine.yield() end)()
		local function attack(t, visited)
			if type(t) ~= 'table' or visited[t] or t == KEYS or t == ARGV then return end
			visited[t] = true
			for _, change in ipairs{rawset, function(t, k, v) t[k] = v end, table.insert, function(t) setmetatable(t, {}) end} do
				assert(not pcall(change, t, 1, 'changed'))
			end
			attack(getmetatable(t), visited)
			for _, v in pairs(t) do attack(v, visited) end
		end
		attack(_G, {})
		attack(getmetatable(''), {})
		return seen`), ample())
	if err != nil {
		t.Fatal(err)
	}
	first, err := run(s, ample(), 7)
	if err != nil || !strings.HasPrefix(first, "*7 $3 key :1 $16 0.33333333333333 :") {
		t.Fatalf("got %s, %v", first, err)
	}
	var runs sync.WaitGroup
	for range 4 {
		runs.Go(func() {
			if again, err := run(s, ample(), 7); again != first {
				t.Errorf("got %s, %v, want %s", again, err, first)
			}
		})
	}
	runs.Wait()
	if other, _ := run(s, ample(), 8); other == first {
		t.Errorf("another seed gives the same random number: %s", other)
	}
}

func TestDifferencesFromRedis(t *testing.T) {
	for source, want := range map[string]string{
		"return server == redis":                    ":1",
		"#!lua flags=allow-key-locking\nreturn 1":   ":1",
		"return cjson.encode({b = 1, a = 2})":       `$13 {"b":1,"a":2}`,
		"return {string.dump, rawget(_G, 'os'), 1}": "*0",
		"return\n1 +": "Error compiling script (new function): user_script:2: syntax error near '<eof>'",
		"::next::":    "Error compiling script (new function): user_script:1: Lua 5.1 has no goto and no labels",
	} {
		got, err := evaluate(source, ample(), 0)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func BenchmarkRateLimiter(b *testing.B) {
	s, err := Compile([]byte("local n = redis.call('incrby', KEYS[1], ARGV[1]) if n ~= 1 then redis.call('expire', "+
		"KEYS[1], 60) end return n"), ample())
	if err != nil {
		b.Fatal(err)
	}
	in := &Input{Keys: []string{"key"}, Args: []string{"1"}}
	for b.Loop() {
		if _, err := s.Run(in, echo{}, &lua.Account{Limit: ample()}); err != nil {
			b.Fatal(err)
		}
	}
}
