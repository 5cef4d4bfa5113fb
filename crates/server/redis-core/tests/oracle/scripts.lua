-- One script a line, in which \n before a space is a line break. KEYS is {'k'}, ARGV {'10', 'b'}.
return {KEYS[1], ARGV, 1.9, -1.9, true, false, {}, {{'x'}}, nil, 2}
return {0/0, 1/0, -1/0, 2^63, 2^53}
return {_G, type, cjson.null, _VERSION}
return 'x' --comment
return {{ok='a\r\nb'}, {err='X a\r\nb'}, {double=1.5}, {big_number='1\r\n2'}, {map={a=1}}, {set={a=1}}}
return {{double=0.1}, {double=1e300}, {double=1/0}, {verbatim_string={format='md', string='x'}}}
return setmetatable({}, {__index=function() error('x') end})
redis.setresp(3) return {true, false, redis.call('get', 'k') == nil}
redis.setresp(4)
redis.setresp()
return {redis.call('set', 'k', 0.1), redis.call('get', 'k'), redis.call('append', 'k', 1e17)}
redis.call('rpush', 'k', 1e17, 1e16, -0.0, 2^53, 1e-5, 1/0, 123.456) return redis.call('lrange', 'k', 0, -1)
redis.call('hset', 'k', 'a', 1) return redis.call('hgetall', 'k')
redis.setresp(3) redis.call('hset', 'k', 'a', 1) return redis.call('hgetall', 'k')
redis.setresp(3) redis.call('sadd', 'k', 'a') return redis.call('smembers', 'k')
redis.call('zadd', 'k', 0.1, 'a') return {redis.call('zscore', 'k', 'a'), redis.call('zrange', 'k', 0, -1, 'withscores')}
redis.setresp(3) redis.call('zadd', 'k', 0.1, 'a') return redis.call('zrange', 'k', 0, -1, 'withscores')
local t = {} for i = 1, 7900 do t[i] = 'a' .. i end return redis.call('rpush', 'k', unpack(t))
return redis.call('set', 'k', 'x')\n , redis.call('incr', 'k')
redis.call('set', 'k', 'x') return {redis.pcall('incr', 'k'), pcall(redis.call, 'lpop', 'k')}
return {xpcall(function() redis.call('nope') end, function(e) return type(e) .. e.err end)}
return {xpcall(function() return 1, 2 end, error)}
return {xpcall(error, error)}
return {pcall(error, {1, 2})}
return {pcall(function() return nope end)}
return redis.call()
return redis.call('get')
return redis.call('get', {})
return redis.call('eval', 'return 1', 0)
return redis.pcall('blpop', 'k', 0)
return {redis.call('ping'), redis.call('ping', 'a'), redis.call('echo', 'b'), #redis.call('time')}
return redis.pcall('ping', 1, 2)
return {redis.error_reply(''), redis.error_reply('a'), redis.error_reply('-A b'), redis.error_reply(1)}
return {redis.status_reply('a b'), redis.status_reply()}
return {redis.sha1hex(''), redis.sha1hex(1), redis.replicate_commands(), redis.REDIS_VERSION_NUM}
redis.sha1hex()
redis.log(redis.LOG_DEBUG, 'x') redis.set_repl(redis.REPL_ALL) return redis.REDIS_VERSION
redis.log(9, 'x')
redis.set_repl(9)
error('x')
error()
error({err='MY own'})
local function f()\n error('x', 2)\n end\n f()
assert(false, 'no')
return 1 +
return 'a' .. 
return x
x = 1
return {pcall(function() redis.call = 1 end)}
_G = {}
setmetatable(_G, {})
getmetatable(_G).__index = {}
return os
return {pcall(function() return print end)}
local a return 'x' .. a
local a = {} return a.b .. 'x' .. 'y'
return 'x' .. redis.call('get', 'k')
local a return a + 1
return 1 < 'x'
return {1 < 2, 'a' >= 'b', -1 <= -2 + 3, not 1 == 2, 'a' .. 1 + 2 .. 'b' < 'b', #'ab' .. 0x1..1e+1..'<'}
local t = {['a' .. 'b'] = [[..]] .. [=[]]<]=]; 'a\'..' .. "<"} --[[ .. ]] return {t.ab, t[1]} -- <
local function f(...) return ..., 'a' .. ... end for i = 1, 1 .. '' do return {f('b', 'c')} end
local t = setmetatable({}, {__concat = function(a, b) return 'c' end, __lt = rawequal}) return {t .. 'a', 'a' .. t, t < t}
return {loadstring('return ... .. "b"')('a'), select(2, loadstring('x x'))}
local parts = {'return ', '1'} return load(function() return table.remove(parts, 1) end)()
return {tonumber('0x10'), tonumber('z', 36), tostring(1e15), select('#', unpack({}, 1, 3))}
return {('ab'):rep(2), ('ab'):upper(), ('abc'):sub(-2), ('a'):byte(), string.char(65), ('ab'):reverse()}
return string.format('%5.2f %s %q %d', 1.234, 'a', 'b\n', 3)
return string.format('%d', 'x')
local s = string.rep() return s
local s = ('x'):rep({}) return s
return {string.find('a.b', '.', 1, true), string.find('abc', '(b)()'), string.find('abc', '', 10)}
return {string.gsub('abc', '%w', '%0%1%%'), string.gsub('abc', '', '-'), string.gsub('aaa', '^a', 1)}
return {string.gsub('a b', '%a', {a = 1}), string.gsub('abc', '.', string.upper, 2)}
local t = {} for k, v in ('a=1, b=2'):gmatch('(%w+)=(%w+)') do t[#t + 1] = v .. k end return t
local s = string.gsub('a', 'a', function() return {} end) return s
local s = string.gsub('a', 'a', function() redis.call('nope') end) return s
local s = string.match('a', '[a') return s
local t = {3, 1, 2} table.sort(t) table.insert(t, 1, 9) table.insert(t, 8) table.remove(t, 2) return t
local t = {'b', 'a', 'c'} table.sort(t, function(a, b) return a > b end) return table.concat(t, ',', 2)
table.sort({1, 'a'})
table.concat({{}})
return {table.getn({1}), table.maxn({[5] = 1}), math.floor(2.5), math.max(1, 2), math.random(3, 3)}
math.random(0)
math.randomseed(1) local a = math.random() math.randomseed(1) return a == math.random()
return {bit.tobit(2^32 + 1), bit.band(7, 3, 2), bit.bnot(0), bit.lshift(1, 31), bit.arshift(-8, 1), bit.rshift(-1, 28)}
return {bit.tohex(255), bit.tohex(-1, -4), bit.rol(1, 33), bit.bswap(1), bit.bxor(1.5, '2')}
return cjson.encode({1, 'a/\0\127\255\n"', {a = {}}, true, cjson.null, 0.1, 1e14, 1e100, -0.0, 2^53, 1e-7})
return {cjson.encode({[1] = 1, [3] = 3}), cjson.encode({[1.5] = 1}), cjson.encode(nil)}
cjson.encode({[20] = 1})
cjson.encode({[true] = 1})
cjson.encode(0/0)
cjson.encode(type)
cjson.encode()
cjson.encode_max_depth(9) local t = {} t[1] = t cjson.encode(t)
return cjson.encode(cjson.decode(' [1, -2.5e3, "\\u00e9\\ud83d\\ude00\\n\255", {"a": null}, [], false] '))
cjson.decode('')
cjson.decode('[1,]')
cjson.decode('{"a" 1}')
cjson.decode('{1}')
cjson.decode('[1 2]')
cjson.decode('"a')
cjson.decode('"\\x"')
cjson.decode('"\\ud83d"')
cjson.decode('1 x')
cjson.decode_max_depth(9) cjson.decode(('['):rep(2000))
return cmsgpack.pack(0, 127, 128, 256, 65536, 2^32, -1, -32, -33, -128, -129, -2^15 - 1, -2^40, 0.5, 0.1, 1/0)
return cmsgpack.pack({}, {1}, {a = true}, {[2] = 1}, nil, ('x'):rep(32), ('x'):rep(256), {('x'):rep(16):byte(1, -1)})
local a = {x = nil, y = 5} a.x = {x = a} return cmsgpack.pack(a)
return cjson.encode({cmsgpack.unpack(cmsgpack.pack(-129, 2^40, 0.1, 0.5, {a = {1, 'b'}}, {('x'):rep(16):byte(1, -1)}))})
return {{cmsgpack.unpack_one('\1\2', 0)}, {cmsgpack.unpack_limit('\1\2\3', 2, 1)}}
cmsgpack.unpack('\146\1')
cmsgpack.unpack('\193')
return {struct.pack('>bHi3<lfdxc2s', -1, 2, -3, 4, 0.5, 0.1, 'abc', 'd'), struct.pack('!4bi', 1, 2), struct.size('!bd')}
return {struct.unpack('>hBc0s<I2', '\255\254\2abc\0\1\2')}
return {struct.unpack('dLc0', struct.pack('dLc0', 7, 2, 'ab'))}
struct.unpack('i', 'a')
#!lua\n return 1
#!lua flags=no-writes,allow-stale\n redis.call('del', 'k')
#!lua flags=\n return redis.call('del', 'k')
#!lua flags=what\n return 1
#!lua a=b\n return 1
#!python\n return 1
#!lua
return ('x'):rep(100):byte(1, -1)
return select('#', pcall(string.byte, ('x'):rep(7000), 1, -1))
return {pcall(setmetatable({}, {__call = function(_, a) return a end}), 1)}
return {{pcall(nil)}, {pcall(error, 'x')}, {pcall(error, 5, 0)}, {pcall(function() local a = nil + 1 end)}}
error('x', 2)
local t = {1, 2, 3} table.insert(t, 1, 'a') table.insert(t, 3, 'b') table.insert(t, 6, 'c') table.insert(t, 'd') table.insert(t, 0, 'e') return {t[0], t[1] or 'nil', unpack(t, 2, 8)}
local t = {1, 2, 3, 4, 5} return {table.remove(t, 1), table.remove(t, 2), table.remove(t), select('#', table.remove(t, 3)), select('#', table.remove({})), t}
local t = setmetatable({1, 2, 3}, {__index = error, __newindex = error, __metatable = false}) table.insert(t, 1, 0) table.remove(t, 2) return {unpack(t)}
table.insert({}, nil, 1)
table.insert({})
return {math.max(1, '7', 3), math.min(4, -2, '3'), table.foreach({5}, math.max), table.foreachi({5}, type)}
math.max()
math.min(1, {})
return {select('#', unpack({}, 2, 1)), select('#', unpack({}, 1, 7990))}
unpack({}, 1, 8000)
redis.call('set', 'k', 1) redis.call('no-such-command')
