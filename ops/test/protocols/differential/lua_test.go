//go:build ci || soak

package differential

import (
	"fmt"
	"regexp"
	"strings"
)

// prelude is the start of every random script. Its function out records values without what Lua leaves
// open: addresses, the order of keys, and the sign of NaN.
const prelude = `local log = {}
local function show(v, depth)
  if type(v) == 'number' then return v ~= v and 'nan' or string.format('%.17g', v) end
  if type(v) == 'function' then return 'function' end
  if type(v) ~= 'table' then return (string.gsub(tostring(v), '%-nan', 'nan')) end
  local items = {}
  for key, item in pairs(depth < 4 and v or {}) do
    if key ~= 'ignore_error_stats_update' then items[#items + 1] = show(key, 9) .. '=' .. show(item, depth + 1) end
  end
  table.sort(items)
  return '{' .. table.concat(items, ',') .. '}'
end
local function out(...) for i = 1, select('#', ...) do log[#log + 1] = show((select(i, ...)), 0) end end
local function id(...) return ... end
local function short(s) return string.sub(s, 1, 60) end
local function list(...) local t = {...} return {unpack(t, 1, math.min(#t, 12))} end
local meta = {}
local function object(n) return setmetatable({n = n}, meta) end
local function plain(v) return type(v) == 'table' and rawget(v, 'n') or v end
meta.__add = function(a, b) return object(plain(a) + plain(b)) end
meta.__mul = function(a, b) return object(plain(a) * plain(b)) end
meta.__unm = function(a) return object(-a.n) end
meta.__concat = function(a, b) return plain(a) .. '&' .. plain(b) end
meta.__eq = function(a, b) return a.n == b.n end
meta.__lt = function(a, b) return a.n < b.n end
meta.__call = function(self, ...) return self.n, ... end
meta.__index = function(self, key) return key end
meta.__newindex = function(self, key, v) out('set', key, v) end
meta.__tostring = function(self) return 'object ' .. self.n end
local n1, n2, s1, s2, t1, t2, f1 = 1, 2.5, 'one', ARGV[1], {3, 1, 2}, {}, id
`

// grammar has the alternatives of each kind of Lua code. In them, <kind> stands for random code of a kind.
// Those of the kind with "0" at its end do not recurse. randomCommand is in expand.
//
// Every loop is finite, and lists have no holes. Calls of id keep Redis from folding constants, which
// loses the sign of 0, and from blaming a variable for the result of `or`.
// Commands get no arbitrary fractions, because Redis prints a few with another last digit.
func grammar() map[string][]string {
	split := func(s string) []string { return regexp.MustCompile(`\s*¦\s*`).Split(s, -1) }
	return map[string][]string{
		"int": split(`1 ¦ 2 ¦ 3 ¦ 0 ¦ -1 ¦ -2 ¦ 5 ¦ 9 ¦ '2' ¦ 1.5`),
		"num0": split(`<int> ¦ n1 ¦ n2 ¦ n1 ¦ 0.1 ¦ 255 ¦ -129 ¦ 65536 ¦ 1e15 ¦ 2^31 ¦ 2^53 ¦ 1e-7 ¦ 123456.789 ¦ ` +
			`0xff ¦ 1700000000123 ¦ #t1 ¦ #s1 ¦ ARGV[2]`),
		"num": split(
			`(<num> + <num>) ¦ (<num> - <num>) ¦ (id(<num>) * <num>) ¦ (id(<num>) / <num>) ¦ (id(<num>) % <num>) ¦ (- id(<num>)) ¦ n1 + n2 * <num> ¦
			(id(2) ^ math.floor(<int>)) ¦ math.floor(<num>) ¦ math.ceil(<num>) ¦ math.abs(<num>) ¦ math.sqrt(math.abs(<num>)) ¦ math.max(<num>, <num>) ¦
			math.min(<num>, <num>, <num>) ¦ math.fmod(<num0>, 7) ¦ (math.modf(<num>)) ¦ #(<str>) ¦ #<list> ¦ (tonumber(<str>) or 4) ¦ (tonumber(<str>, 16) or 5) ¦
			id(<bool> and <num> or <num>) ¦ select('#', <values>) ¦ (string.byte(<str>, <int>) or 0) ¦ (<object>).n ¦ (<list>)[1] ¦
			bit.<bitwise>(<num0>, <num0>) ¦ bit.bnot(<num0>) ¦ bit.bswap(<num0>) ¦ bit.tobit(<num0>) ¦ struct.size(<layout>)`),
		"bitwise": split(`band ¦ bor ¦ bxor ¦ lshift ¦ rshift ¦ arshift ¦ rol ¦ ror`),
		"str0": split(`s1 ¦ s2 ¦ KEYS[1] ¦ '' ¦ 'hello world' ¦ '12' ¦ ' 0x1A ' ¦ '1e2' ¦ 'a,b;;c' ¦ 'f(a(b)c) ` +
			`[x]' ¦ 'Key_1=Val-2' ¦ "q\"\n\0\200/" ¦ 'aaab' ¦ '3.50'`),
		"str": split(
			`(<str> .. <str>) ¦ (<str> .. <num> .. <str>) ¦ tostring(<num>) ¦ tostring(<bool>) ¦ type(<any>) ¦ string.sub(<str>, <int>, <int>) ¦ (<str>):sub(<int>) ¦
			(<str>):upper() ¦ string.lower(<str>) ¦ string.reverse(<str>) ¦ string.rep(<str0>, <int>) ¦ string.char(65, <int>) ¦ table.concat(<list>, <str0>) ¦
			string.format('%<flags><width><numeric>|', <num>) ¦ string.format('%<width>s %q', <str>, <str>) ¦ (string.gsub(<str>, <pattern>, <replacement>)) ¦
			(string.match(<str>, <pattern>) or 'none') ¦ (<object> .. <str>) ¦ tostring(<object>) ¦ cjson.encode(<data>) ¦ cmsgpack.pack(<data>) ¦
			struct.pack(<layout>, <num0>, <num0>, <num0>) ¦ bit.tohex(<num0>, <int>) ¦ redis.sha1hex(<str>)`),
		"flags": split(` ¦ ¦ - ¦ 0 ¦ + ¦ # ¦ +0`), "width": split(` ¦ ¦ 8 ¦ .3 ¦ 12.5 ¦ .0`),
		"numeric": split(`d ¦ i ¦ x ¦ X ¦ o ¦ u ¦ f ¦ e ¦ E ¦ g ¦ g ¦ G`),
		"pattern": split(`'<item>' ¦ '<item><item>' ¦ '<item><item><item>' ¦ '^<item><item>' ¦ '<item>$' ¦ ` +
			`'(<item>)<item>' ¦ '(<item>)(<item><item>)' ¦ '(<item>)%1'`),
		"item": split(
			`<class> ¦ <class>* ¦ <class>+ ¦ <class>- ¦ <class>? ¦ <class>+ ¦ () ¦ %b() ¦ %f[%w] ¦ <class><class>`),
		"class": split(`. ¦ a ¦ l ¦ %a ¦ %d ¦ %s ¦ %w ¦ %W ¦ %p ¦ %u ¦ %l ¦ %x ¦ %c ¦ %z ¦ %( ¦ [a-f] ¦ [^,;] ` +
			`¦ [%d_-] ¦ []x] ¦ [^%s] ¦ %S`),
		"replacement": split(`'' ¦ '<%0>' ¦ '%1%1' ¦ '%%' ¦ '%2' ¦ 7 ¦ string.upper ¦ {a = 'A', l = false, ` +
			`[1] = 2} ¦ function(a, b) return b or #tostring(a) end`),
		"layout": split(`'<field><field>' ¦ '><field><field><field>' ¦ '!4<field><field>' ¦ '!<field>x<field>'`),
		"field":  split(`b ¦ B ¦ h ¦ H ¦ i ¦ I3 ¦ i2 ¦ l ¦ L ¦ d ¦ f ¦ s ¦ c1`),
		"bool0":  split(`true ¦ false ¦ nil ¦ (n1 < n2)`),
		"bool": split(
			`(<num> < <num>) ¦ (<num> >= <num>) ¦ (<str> <= <str>) ¦ (<str> > <str>) ¦ (<any> == <any>) ¦ (<num> ~= <num>) ¦ (not <any>) ¦ id(<bool> and <bool>) ¦
			id(<bool> or <bool>) ¦ (<object> <= <object>) ¦ (<object> == <object>) ¦ rawequal(<any>, <any>)`),
		"list0": split(`t1 ¦ t2 ¦ ({}) ¦ ({5, 3, 8, 1, 3})`),
		"list": split(`({<num0>, <num0>, <num0>}) ¦ list(string.byte(<str>, 1, ` +
			`-1)) ¦ list(unpack(<list>)) ¦ list(<num0>, unpack(<list>))`),
		"object0": split(`object(1) ¦ object(n2)`),
		"object":  split(`object(<num0>) ¦ (<object> + <num0>) ¦ (<num0> * <object>) ¦ (- <object>)`),
		"data0":   split(`<num0> ¦ <str0> ¦ true ¦ false ¦ cjson.null ¦ {}`),
		"data":    split(`<num> ¦ <str> ¦ <list> ¦ {<data>, <data>} ¦ {key = <data>} ¦ {[<int>] = <data>}`),
		"json": split(`1.5e3 ¦ -0.25 ¦ "a\\u00e9\\n" ¦ null ¦ true ¦ [] ¦ {} ¦ [1, "x", [null]] ¦ {"a": {"b": ` +
			`[false]}, "c": 2} ¦ [1, ¦ {"a" ¦ x ¦ 1 2`),
		"any0": split(`<num0> ¦ <str0> ¦ <bool0>`), "any": split(`<num> ¦ <str> ¦ <bool> ¦ <num> ¦ <str>`),
		"stored":  split(`<str> ¦ <bool> ¦ <int> ¦ 0.1 ¦ 1e15 ¦ 2^53 ¦ 2^70 ¦ 1e-7 ¦ 1/3 ¦ math.floor(n1 % 1e15)`),
		"values0": split(`<any0> ¦ ... ¦ <any0>, <any0>`),
		"values": split(
			`<any> ¦ <any>, <values> ¦ f1(<values>) ¦ (f1(<values>)) ¦ select(<int>, 1, <values>) ¦ unpack(<list>) ¦ unpack(<list>, <int>, <int>) ¦ (<object>)(<values>) ¦
			string.find(<str>, <pattern>, <int>) ¦ string.find(<str>, <str0>, 1, true) ¦ string.match(<str>, <pattern>) ¦ string.gsub(<str>, <pattern>, <replacement>, <int>) ¦
			cjson.decode(cjson.encode(<data>)) ¦ cjson.decode('[<json>, <json>]') ¦ cmsgpack.unpack(cmsgpack.pack(<data>, <data>)) ¦ cmsgpack.unpack_one(<str0>) ¦
			struct.unpack(<layout>, 'some bytes to read\0 and some more\0 of them') ¦ math.frexp(<num0>) ¦ (<object>).field ¦ pcall(function(...) return <values> end, ...)`),
		"statement0": split(
			`out(<values>) ¦ out(<values>) ¦ out(<any>) ¦ n1 = <num> ¦ n1, n2 = n2, n1 ¦ s1 = short(<str>) ¦ s1, s2 = s2, short(<str>) ¦ local n2, s2 = <num>, short(<str>) ¦
			t2 = list(unpack(<list>)) ¦ table.insert(t1, <num0>) ¦ table.insert(t1, 1, #t1) ¦ out(table.remove(t1)) ¦ out(table.remove(t1, <int>)) ¦ t1[#t1 + 1] = n1 ¦
			table.sort(t2) ¦ table.sort(t1, function(a, b) return a % 3 > b % 3 end) ¦ object(1).other = <any> ¦ out(redis.pcall(<randomCommand>)) ¦ out(redis.call(<randomCommand>)) ¦
			out(redis.pcall('incrbyfloat', KEYS[1], <int>)) ¦ out(redis.pcall('set', KEYS[1], <stored>, 'get')) ¦ out(redis.pcall('zincrby', KEYS[2], <int>, <str0>))`),
		"statement": split(
			`if <bool> then <block> elseif <bool> then <block> else <block> end ¦ if <bool> then <block> end ¦ do <block> end ¦
			for n1 = <int>, 3 do <block> end ¦ for i = 2, <int>, -1.5 do out(i) <block> if <bool> then break end end ¦ for i, n2 in ipairs(list(unpack(t1, 1, 2))) do <block> end ¦
			for a, b in string.gmatch(<str>, <pattern>) do out(a, b) end ¦ do local i = 0 while i < 2 do i = i + 1; <block> end end ¦
			do local i = 0 repeat local j = i; i = i + 1; <block> until j > 0 end ¦ out(pcall(function(...) <block> return <values> end, <values>)) ¦
			out(pcall(function(...) <block> error(<any>) end)) ¦ out(xpcall(function(...) <block> end, id)) ¦
			local f1 = function(a, ...) n1 = n1 + 1 return <values> end ¦ local function f2(n, ...) if n > 0 then return f2(n - 1, n, ...) end <block> return ... end out(f2(2)) ¦
			do local fs = {} for i = 1, 2 do local n2 = i fs[i] = function(...) n2 = n2 + <num> return n2 end end out(fs[1](), fs[2](), fs[1]()) end ¦
			for v in coroutine.wrap(function(...) coroutine.yield(<num>) <block> coroutine.yield(<str>) end) do out(v) end`),
		"block": split(`<statement>; ¦ <statement>; <statement>;`),
		"guarded": split(`out(pcall(function(...) <block> end, 7, 'x')) ¦ out(pcall(function(...) <block> end)) ¦ ` +
			`out(pcall(function(...) <block> end))`),
		"script": split(
			`<guarded><newline><guarded><newline><guarded><newline><guarded><newline><guarded><newline><last>`),
		"last": split(`out(n1, n2, s1, s2, t1, t2) return log ¦ out(t1, t2) return {log, <data>} ¦ <statement0>; ` +
			`return {log, <bool>}`),
		"newline": {"\n"},
	}
}

// writer makes random Lua code.
type writer struct {
	*random
	grammar map[string][]string
	hole    *regexp.Regexp
}

func newWriter(r *random) *writer { return &writer{r, grammar(), regexp.MustCompile(`<[a-zA-Z]+0?>`)} }

// script returns an EVAL.
func (w *writer) script() command {
	return cmd("EVAL", prelude+w.expand("script", 5), "2", w.keyOf("string"), w.keyOf("zset"), w.value(),
		w.pick("7", "-1.5", "0042"))
}

// expand returns code of a kind. Depth limits the recursion.
func (w *writer) expand(kind string, depth int) string {
	switch {
	case kind == "randomCommand":
		var quoted []string
		for _, argument := range plainCommand(w.random).args {
			quoted = append(quoted, luaString(argument))
		}
		return strings.Join(quoted, ", ")
	case (kind == "num" || kind == "str") && w.oneIn(60): // the wrong type
		kind = "any0"
	case w.grammar[kind+"0"] == nil:
	case depth <= 0 || w.oneIn(4):
		kind += "0"
	}
	if w.grammar[kind+"0"] != nil {
		depth--
	}
	if kind == "statement0" {
		depth = 3
	}
	return w.hole.ReplaceAllStringFunc(w.pick(w.grammar[kind]...), func(hole string) string {
		if strings.HasPrefix(kind, "statement") && hole == "<block>" {
			return w.expand("block", depth-1)
		}
		return w.expand(strings.Trim(hole, "<>"), depth)
	})
}

func luaString(s string) string {
	quoted := "'"
	for _, b := range []byte(s) {
		if b >= ' ' && b <= '~' && b != '\'' && b != '\\' {
			quoted += string(b)
		} else {
			quoted += fmt.Sprintf(`\%03d`, b)
		}
	}
	return quoted + "'"
}

// plainCommand returns a command on keys whose reply and effect must be exactly those of Redis.
func plainCommand(r *random) command {
	generators := []generator{stringCommand, hashCommand, listCommand, setCommand, sortedSetCommand}
	for {
		c := generators[r.IntN(len(generators))](r)
		if c.same == nil && c.next == nil && len(c.args) < 100 {
			return c
		}
	}
}
