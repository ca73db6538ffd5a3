package script

import (
	"errors"
	"runtime/metrics"
	"testing"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// allocated returns how many bytes the process has allocated so far, and how many its stacks have now.
func allocated() int {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return int(samples[0].Value.Uint64() + samples[1].Value.Uint64())
}

// checkBounds compiles and runs a script. It must allocate no more than it has paid for, apart from the
// garbage of single steps. If a step could take unbounded time, the fuzzer would report a hang.
func checkBounds(t *testing.T, source string, args ...string) {
	const garbagePerStep, noise = 32, 4 << 20
	budget := lua.Budget{Steps: 200_000, Bytes: 1 << 20}
	before := allocated()
	s, err := Compile([]byte(source), budget)
	if spent := allocated() - before; errors.Is(err, lua.ErrDefect) || spent > budget.Bytes+noise {
		t.Fatalf("the compilation has allocated %d bytes: %v", spent, err)
	} else if err != nil {
		return
	}
	account := lua.Account{Limit: budget}
	before = allocated()
	reply, err := s.Run(&Input{Keys: []string{"key"}, Args: args}, echo{}, &account)
	spent := allocated() - before
	used := account.Used
	if errors.Is(err, lua.ErrDefect) || used.Steps > budget.Steps || used.Bytes > budget.Bytes ||
		reply.Size() > used.Bytes+256 ||
		spent > used.Bytes+garbagePerStep*used.Steps+noise {
		t.Fatalf("the run has paid for %+v, allocated %d bytes, and replied with %d: %v",
			used, spent, reply.Size(), err)
	}
}

// FuzzScript mutates the source.
func FuzzScript(f *testing.F) {
	for _, sources := range greedy() {
		for _, source := range sources {
			f.Add(source)
		}
	}
	for _, source := range []string{
		"#!lua flags=no-writes\nreturn {1, 'a', {ok = 'b'}, {map = {a = 1}}, {set = {1}}, {double = 1 / 3}, " +
			"redis.error_reply('c')}",
		"local a, b = ... local function f(x, ...) a, b = b, x return select('#', ...), ... " +
			"end repeat local c = f(1, 2) until c return f(f())",
		"local m = {__index = function(t, k) return k end, __call = rawequal, __concat = rawget, " +
			"__lt = next} local t = setmetatable({}, m) return t.a .. t, t(1), t <= t",
		"local t = {3, 1, nil, [5] = 2, a = 1} for k, v in pairs(t) do t[k] = v * 2 % 3 end table.sort(t) " +
			"table.remove(t, 1) return unpack(t, 1, 5)",
		"local c = coroutine.wrap(function(...) while true do coroutine.yield(pcall(error, " +
			"...)) end end) return c(1), c(), xpcall(c, tostring)",
		"redis.setresp(3) return redis.pcall('echo', bit.tohex(bit.rol(7, 30), -2), math.random(5), math.fmod(7, 2), " +
			"redis.sha1hex(_G.KEYS[1]))",
	} {
		f.Add(source)
	}
	f.Fuzz(func(t *testing.T, source string) { checkBounds(t, source) })
}

// FuzzLibrary mutates the input of the functions that parse some.
func FuzzLibrary(f *testing.F) {
	const source = `local a, b, n = ARGV[1], ARGV[2], tonumber(ARGV[2])
		pcall(string.find, a, b) pcall(string.gsub, a, b, a) pcall(function() for _ in a:gmatch(b) do end end)
		pcall(string.format, a, b, b, 1.5) pcall(string.sub, a, n, -1) pcall(string.byte, a, 1, n) pcall(tonumber, a, n)
		pcall(struct.pack, a, b, b, 1) pcall(struct.unpack, a, b) pcall(struct.unpack, a, a, n) pcall(struct.size, a)
		pcall(function() return cmsgpack.pack(cjson.decode(a)) end) pcall(function() return cjson.encode((cmsgpack.unpack(a))) end)
		pcall(cmsgpack.unpack_limit, a, 2, n) pcall(unpack, {a}, n, 3) pcall(error, a, n) pcall(select, n, a)`
	f.Add("f(a) b=1", "(%w+)%b()%s-[^%d]?%f[=]()")
	f.Add("%5.2s %q %#x %g", "12")
	f.Add(">!4 bi3 Bc0 s d", "\x01\x00\x00\x02\x01ab\x00")
	f.Add(`{"a": [1.5e3, null, "\u00e9\n"], "b": {}}`, "-1")
	f.Add("\x82\xa1a\x92\x01\xcb\x3f\xf8\x00\x00\x00\x00\x00\x00\xd1\xff\x00\xc3", "0x1p2")
	f.Fuzz(func(t *testing.T, a, b string) { checkBounds(t, source, a, b) })
}
