-- One script a line, for the README's table of fixes. The comment is a part of its reply.
return {unpack({'a', 'b'}, 0, 2^31 - 1)} -- too many results to unpack
return {unpack({'a', 'b'}, -2^31, 2^31 - 1)} -- too many results to unpack
return {unpack({'a', 'b'}, -2^63, 2^63)} -- too many results to unpack
return unpack({[2^31 - 1] = 'last'}, 2^31 - 1, 2^31 - 1) -- last
local t = {1, [-2^31] = 'a'} return t[-2^31] .. unpack(t, -2^31, -2^31) .. table.concat(t, '', -2^31, -2^31) -- aaa
local n = 0 return type(load(function() collectgarbage() collectgarbage() n = n + 1 return n == 2 and 'x x' or nil end)) .. n -- function1
local n = 0 load(function() collectgarbage() n = n + 1 return ({'error', '("x")'})[n] end)() -- (load):1: x
loadstring('return a' .. (' or a'):rep(1e5)) -- the limit is 160 KiB
loadstring('return [' .. ('='):rep(1e6) .. '[') -- the limit is 160 KiB
local s = ('='):rep(5e4) return loadstring('return [' .. s .. '[long]' .. s .. ']')() -- long
local f = loadstring('return function(' .. ('p, '):rep(190) .. '...) return 1 end')() local function g(n) collectgarbage() return n == 0 and 0 or f() + g(n - 1) end return g(300) -- :300
return select(2, loadstring('\27LuaQ')) -- binary chunk
getmetatable('').__index = {} -- readonly table
rawset(getmetatable(''), 'len', 1) -- readonly table
setmetatable(redis, {}) -- readonly table
table.insert(_G, 1) -- readonly table
setmetatable(cjson.null, {}) -- table expected
return type(getmetatable(1) or getmetatable(nil) or getmetatable(true) or getmetatable(type)) -- nil
newproxy(true) -- nonexistent global
setfenv(0, {}) -- cannot change level 0
setfenv('0', {}) -- cannot change level 0
collectgarbage('stop') collectgarbage('setstepmul', 1) for i = 1, 80 do local _ = ('x'):rep(1e6 + i) end return 'collected' -- collected
return bit.tohex(65535, -2^31) -- 0000FFFF
struct.pack('>I2147483648', '10') -- integral size
struct.unpack('c4294967297', 'ab') -- too short
struct.unpack('bc0', '\127') -- too short
struct.unpack('b', 'a', -2^31) -- offset must be 1 or greater
struct.unpack('b', 'a', 2^63) -- too short
struct.unpack(('b'):rep(1e4), ('a'):rep(1e4)) -- too many results
return #cmsgpack.pack(unpack({}, 1, 7000)) -- :7000
cmsgpack.unpack(('\1'):rep(1e6)) -- too many results
cmsgpack.unpack('\219\255\255\255\255') -- Missing bytes
cmsgpack.unpack('\221\255\255\255\255') -- Missing bytes
cmsgpack.unpack_limit('a', 1, -2^63) -- Start offset
cjson.encode(('\0'):rep(3e7)) -- limit of memory
cjson.encode({[2^31] = 1}) -- excessively sparse
local t = {} for i = 1, 1e4 do t = {t} end return t -- reached lua stack limit
return redis.error_reply('ERR a\r\n+OK') -- -ERR a  +OK
error('a\r\n+OK', 0) -- -ERR a  +OK
return {ok = 'a\r\n+OK'} -- +a  +OK
error({}) -- unknown error
return math.random(-2^63, 2^63) and 'random' -- random
local s = '[9 * 2^27] = 1, ' for i = 0, 28 do s = s .. '[' .. 3 * 2^i .. '] = 1, ' end table.sort(loadstring('return {1, 1, ' .. s .. '}')()) -- array too big
local t, all = setmetatable({}, {}), {} for i = 1, 8000 do all[i] = t end for n = 7960, 8000 do pcall(function() rawset(unpack(all, 1, n)) end) end return 'no panic' -- no panic
local function f(n, ...) return n > 0 and f(n - 1, 1, ...) or table.foreach({}, type, ...) end for n = 1, 30 do pcall(function() f(n, unpack({}, 1, 7980)) end) end return 'no panic' -- no panic
