-- Each line is a script, which gets the keys a and b and the arguments 42 and text. ⏎ stands for a line break.

-- Variables, functions and control flow
local a, b = 1, 2 a, b = b, a return {a, b}
local n = 0 local function up() n = n + 1 end pcall(error, 'x') pcall(function() up() error('x') end) up() return n
local f = 1 local f = function() return f end return f()
local function f(n) if n == 0 then return 'end' end return f(n - 1) end return f(100000)
local function f(n) if n == 0 then return 0 end return 1 + f(n - 1) end return f(3000)
local t = {} for i = 1, 3 do t[i] = function() i = i + 1 return i end end return {t[1](), t[1](), t[2]()}
local a = 1 local function f() a = 2 return 1 end return a + f()
local i, t = 1, {} i, t[i] = i + 1, 20 return {i, t[1]}
local n = 0 repeat local done = n > 2 n = n + 1 until done return n
local t = {} for i = '1', '3' do t[#t + 1] = i end for i = 1, 0, -0.25 do t[#t + 1] = tostring(i) end return t
for i = 1, {} do end
for k in 5 do end
local function f(...) return select('#', ...), ... end return {f(nil, nil), (f(1)), f(1, 2)}
local function f(a, b, ...) local t = {...} return #t, a, b end return {f(1), f(1, 2, 3, 4)}
return {select(-1, 1, 2, 3), select(2, 1, 2, 3)}
return select(0)
return {#{1, nil, 3}, #{nil, nil, 3}, #{1, 2, nil}, #{n = 1}, #{[1] = 1, [2] = 2}, #{1, [2] = 2, [3] = 3}}
local t = {1, 2, 3, nil} return {table.remove(t), #t}
local t = {a = 1, b = 2, 1, 2} for k in pairs(t) do t[k] = nil end return next(t) == nil
local o = {n = 1} function o:add(k) self.n = self.n + k return self end return o:add(2):add(3).n
local t = setmetatable({}, {__call = function(self, a, b) return a + b end, __unm = function() return 'neg' end, __len = function() return 9 end}) return {t(1, 2), -t, #t}
local m = {__lt = function(a, b) return a.n < b.n end, __eq = function() return 1 end} local a, b = setmetatable({n = 1}, m), setmetatable({n = 2}, m) return {a < b, a <= b, a >= b, a == b}
local t = setmetatable({}, {__concat = function(a, b) return type(a) .. type(b) end, __tostring = function() return 'it' end}) return {1 .. 2 .. t, t .. 1 .. 2, tostring(t)}
local t = {} setmetatable(t, {__index = t}) return t.x
return setmetatable(setmetatable({}, {__metatable = 1}), {})
local c = coroutine.wrap(function(a) local b = coroutine.yield(a + 1) return b * 2 end) return {c(1), c(5), pcall(c)}
local c = coroutine.create(function() error('x') end) return {coroutine.status(c), select(2, coroutine.resume(c)), coroutine.status(c)}
local c = coroutine.create(function() return pcall(coroutine.yield) end) return {coroutine.resume(c)}
return coroutine.wrap(function() return redis.call('incr', KEYS[1]) end)()
return {loadstring('return ...')(1), select(2, pcall(loadstring('error("x")')))}
local parts, i = {'return ', '4', '2'}, 0 return load(function() i = i + 1 return parts[i] end)()
return [==[⏎a]]b]==] .. "\65\t\"\⏎" --[[ comment ]] .. 0x10 .. 1e2 .. .5

-- Errors
error('x')
⏎⏎error('x', 0)
local function f() error('x', 2) end⏎f()
error()
error(true)
error(12)
error({})
error({err = 'MY x'})
error(redis.error_reply('foo'))
assert(false)
assert(nil, 'why')
local t = {} return t.a.b
local t return t.a
local t = {} return t:missing()
local s = 'x' return (function() return s + 1 end)()
return 'a' .. {}
return #5
return 1 < '2'
return {} < {}
local t = {} t[nil] = 1
local t = {} t[0/0] = 1
return ('x'):rep({})
return {pcall(string.rep)}
return {pcall(error, {err = 'as text'})}
return {pcall(redis.call, 'nope')}
return {xpcall(function() redis.call('nope') end, function(e) return e.err end)}
return {xpcall(function() error('a') end, function() error('b') end)}
return unknown
return _G.unknown
return {_G.KEYS[1], _G._G.ARGV[2], rawget(_G, 'unknown') == nil, _VERSION}
x = 1
function f() end
redis = 1
string.x = 1
rawset(_G, 'a', 1)
setmetatable(string, {})
getmetatable('').__index = nil
table.insert(math, 1)
KEYS[1] = 'own' return KEYS
return print
return dofile
return loadfile
return require
return io
return debug
return unpack({}, 1, 8000)
return select('#', unpack({}, 1, 7997))

-- Numbers
return {tostring(1/3), 2^53 .. '', 1e14 .. '', 123456789012345 .. '', 1e100 .. '', 0.1 + 0.2 .. '', 1e-5 .. '', 10^-3 .. ''}
return {tostring(1/0), tostring(-1/0), tostring(0/0), tostring(cjson.null)}
local t = {} for _, s in ipairs{'1e+07', '1e-7', 'inf', '0042', '0x1F', '0x1p4', ' 5 ', '5.', '.5', '', '.', '1e', '0x', '1 2', '1_0', '+1', '--1', '1e999', '1\0'} do t[#t + 1] = tostring(tonumber(s)) end return t
return {tostring(tonumber('ff', 16)), tostring(tonumber('-ff', 16)), tostring(tonumber('8', 8)), tostring(tonumber('Z', 36)), tostring(tonumber(11, 2)), tostring(tonumber(('f'):rep(20), 16)), tostring(tonumber(('f'):rep(20) .. 'x', 16))}
return {'0042' + 0, '0x10' * 1, 5 % -3, -5 % 3, tostring(5.5 % 2), 2^3^2, -2^2}
return {2.9, -2.9, 1e19, 0/0, 1/0, 2^53}
return {math.floor(math.log10(1000)), math.floor(math.log10(1e15)), math.fmod(-7, 3), math.max(1, '5', 3), tostring(math.sqrt(2)), math.modf(-3.5)}
return {tostring(math.exp(1)), tostring(math.log(10)), tostring(math.sin(1)), tostring(math.deg(1)), math.ldexp(3, 4), select(2, math.frexp(48))}
local a, b = math.random(), math.random() return {a ~= b, a >= 0 and a < 1, math.random(1), math.random(7, 7)}
math.randomseed(1) local a = math.random() math.randomseed(1) return a == math.random()
return math.random(0)

-- Strings and tables
return {string.byte('abc'), string.rep('ab', '2'), string.byte('abc', -2, 9)}
return string.format('%x %.2f %5s|%-5d|%05d %+d %c %g %e %o %#x %i %5.2s', '255', '1.005', 'é', 3.7, -42, 1, 65, 1e20, 1234.5, 8, 255, 2^63, 'abc')
return string.format('%q %x %5.1f %G %%', 'a\n\0\r"', -1, 1/0, 1e-10)
return string.format('%d')
return string.format('%y', 1)
return string.format('%100d', 1)
return {string.gsub('THE (quick) fox', '%f[%a]%a+', '<%0>')}
return {string.find('a.b', '.', 1, true), string.find('abc', '(b)()'), string.find('abc', '', 10)}
return {string.match('f(a(b)c)d', '%b()'), string.match('aXa', '(a)X%1'), string.match(' x ', '^%s*(.-)%s*$')}
return {string.gsub('abc', '', '-'), string.gsub('abc', '%w', {a = 1, b = false}), string.gsub('aaa', '^a', 'b')}
local t = {} for k, v in string.gmatch('a=1, b=2', '(%w+)=(%w+)') do t[#t + 1] = k .. v end return t
return string.find('a', '[a')
return string.gsub('a', 'a', '%2')
return table.concat({1, {}})
local t = {} for i = 1, 40 do t[i] = {i % 3, i} end table.sort(t, function(a, b) return a[1] < b[1] end) return t
local t = {3, 1, 2, 5, 4} table.sort(t, function() return true end)
local t = {1, 2} table.insert(t, 1, 0) table.insert(t, 9) return {table.concat(t, ',', 2), table.maxn({[7.5] = 1}), table.getn(t), table.remove(t, 1)}

-- Replies
return {1, {err = 'foo'}, {ok = 'x'}, {ok = 1}, true, false, 'text', function() end, cjson.null, nil, 2}
return true
return false
return
return {err = 'foo\r\nbar'}
return {{double = 1.5}, {big_number = '123'}, {map = {a = 1}}, {set = {a = true}}, {verbatim_string = {format = 'txt', string = 'hi'}}}
return setmetatable({}, {__index = function() return 1 end})
return {redis.error_reply('foo'), redis.error_reply('foo bar'), redis.error_reply('-foo bar'), redis.error_reply(1), redis.status_reply('a\r\nb'), redis.status_reply()}

-- Commands
local t = {} for _, n in ipairs{1e17, 1e19, 0.1, 1/3, 2^53, 1e-7, 1/0, 1700000000123.5} do t[#t + 1] = redis.call('echo', n) end return t
return {redis.call('get', KEYS[1]) == false, redis.call('lpop', KEYS[1], 2) == false, redis.call('set', KEYS[1], 1).ok}
return redis.call('set', KEYS[1], true)
return redis.call('set', KEYS[1], nil)
return redis.call()
return redis.call('nope')
return redis.call('get')
return redis.call('multi')
return redis.call('eval', 'return 1', 0)
redis.call('set', KEYS[1], 'kept') redis.call('hget', KEYS[1], 'f')
redis.call('set', KEYS[1], 'kept') redis.call('set', KEYS[2], 'too') error('late')
redis.call('set', KEYS[1], 'x') return {type(redis.pcall('incr', KEYS[1])), redis.pcall('incr', KEYS[1]).err}
redis.call('set', KEYS[1], 1, 'px', 100000) for i = 1, 100000 do end return redis.call('pttl', KEYS[1])
redis.call('select', 1) redis.call('set', KEYS[1], 'in 1') return redis.call('getdel', KEYS[1])
redis.call('set', KEYS[1], ARGV[2]) redis.call('rename', KEYS[1], KEYS[2]) return redis.call('mget', KEYS[1], KEYS[2])
redis.setresp(3) redis.call('hset', KEYS[1], 'f', 'v') return {redis.call('hgetall', KEYS[1]), redis.call('hget', KEYS[1], 'g') == nil}
redis.setresp(3) redis.call('zadd', KEYS[1], 1.5, 'm') return {redis.call('zscore', KEYS[1], 'm'), redis.call('zrange', KEYS[1], 0, -1, 'withscores')}
redis.setresp(3) redis.call('sadd', KEYS[1], 'm') return redis.call('smembers', KEYS[1]).set.m == true and 1
return {redis.replicate_commands(), redis.sha1hex(''), redis.sha1hex(1), redis.acl_check_cmd('get', 'a'), redis.REPL_ALL, redis.LOG_WARNING}
redis.set_repl(redis.REPL_ALL) return redis.log(redis.LOG_DEBUG, 'a', 'b')
redis.log(1)
redis.log(9, 'a')
redis.setresp(4)
redis.set_repl(9)
redis.sha1hex()
#!lua⏎return 1
#!lua flags=allow-oom,no-cluster⏎error('line 2')
#!lua flags=no-writes⏎return redis.call('set', KEYS[1], 1)
#!lua flags=no-writes⏎return redis.call('get', KEYS[1])
#!lua
#!js⏎return 1
#!lua flags=x⏎return 1
#!lua name=x⏎return 1

-- cjson, cmsgpack, bit and struct
return {cjson.encode({}), cjson.null and 1, cjson.encode({1, nil, 3}), cjson.encode({[1.5] = '/\127\1é'}), cjson.encode(cjson.decode('[]')), cjson.encode(2^53)}
return cjson.encode({[20] = 1})
return cjson.encode(0/0)
return cjson.encode({[true] = 1})
return cjson.encode(type)
return cjson.encode()
local t = {} t[1] = t return cjson.encode(t)
local t = {} for _, s in ipairs{'{"a":}', '', '[1] x', '"\\x"', '"a', '[1,]', '{1:2}', '{"a" 1}', '[1 2]', '-', '+', '.5', 'nul', '"\\ud800"', '"\\u12"', 'a\0'} do t[#t + 1] = select(2, pcall(cjson.decode, s)) end return t
local t = {} for _, s in ipairs{'0x10', '-inf', 'nan', '+1', '01', '1e2', '"\\u00e9\\ud83d\\ude00\\n"', ' true ', 'null'} do t[#t + 1] = tostring(cjson.decode(s)) end return t
local c = cjson.new() c.encode_sparse_array(true) c.encode_number_precision(3) c.decode_array_with_array_mt(true) return {c.encode({[20] = 1/3}), c.encode(c.decode('[]')), c.encode_max_depth(), cjson.encode(1/3)}
local c = cjson.new() c.decode_max_depth(2) return c.decode('[[[1]]]')
return cmsgpack.pack(1, -1, -33, 300, -40000, 1.5, 0.1, 2^53, 1/0, 'a', ('x'):rep(40), {}, {a = 1}, {1, nil, 3}, type, nil, true)
local t = {} t[1] = t return cmsgpack.pack(t)
return cmsgpack.pack()
return cmsgpack.unpack('\193')
return cmsgpack.unpack('\146\1')
return {{cmsgpack.unpack('\1\146\2\161a')}, {cmsgpack.unpack_one('\1\2')}, {cmsgpack.unpack_limit('\1\2\3', 2, 1)}}
return {bit.tobit(2^32 + 1.5), bit.tohex(255, -4), bit.bswap(1), bit.arshift(-256, 4), bit.rshift(-1, 28), bit.bxor(1, 3, 7), bit.rol(1, 33)}
return {struct.pack('>hI3<ds', -2, 70000, 1.5, 'text'), struct.pack('!4bic2', 1, 2, 'abc'), struct.size('!bd')}
return {struct.unpack('>hBc0s', '\255\254\2abc\0')}
return struct.unpack('i', 'a')
return struct.pack('i')
return struct.pack('z', 1)

-- The table arg, and corners of the syntax. ␍, ␌ and ␋ stand for a carriage return, a form feed and a vertical tab.
local function f(a, ...) return {a, arg.n, #arg, unpack(arg)} end return {f(), f(1), f(1, 2, 3)}
local function f(...) return {arg.n, arg[1] or 'nil', arg[2]} end return f(nil, 5, nil)
local arg = 5 local function f(...) local a = ... return type(arg) end return {f(1), arg}
local function f(arg, ...) return function(...) return ... end, function() return arg[1] end end local _, g = f(1, 2) return g()
local t = {} function t:m(...) arg = arg.n return arg end return t:m(1, 2)
return arg
return 1 --[= short⏎+ 2 --[==⏎+ 4 --[=[ long⏎]] ]=] + 8 --[ ]⏎+ 16 --[=
return␌1␋+␌#'␌␋' + #[[␌]]␌
local goto, t = 1, {goto = 2} function t:goto() return 3 end return {goto, t:goto(), t['goto'](), 'goto', [[goto]], (next({goto = 1}))}
local function f(goto) return goto.goto end return f({['go' .. 'to'] = 7})
return goto
return {0x1p4, 0X10P1 .. '', 0xAp0, 0xep1, 0x1p9999 > 1e308, 0x1e+1, 0xA..'', 1e1..'', 3., .5e1, 1E+2, 007, 0e0, 0xffffffffff}
return {'--[=', "\"--\f", '\\', [==[]]--]=]]==], [[⏎a␍⏎b⏎␍c␍d]], 'a\⏎b', '\q\0651\9\255', [[a[[b]], #'\␍⏎'}
local a = 1; local t = {1; 2, x = 3;}; do end; for i = 1, 2 do break; end; return t[ [[x]] ] - -a;
local function f(...) return ... end return {f'a', f"b", f[[c]], (f{1})[1], ((f(1, 2))), (f)(3), ('x'):rep(2), -2^2, 2^-1 * 4, not 1 == 2}
return 1 --c␍+ 2
