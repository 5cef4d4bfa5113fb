-- One script a line, each of which exceeds a limit.
while true do end
while true do pcall(function() while true do end end) end
local function spin() while true do end end while true do xpcall(spin, spin) end
while true do pcall(error) end
while true do redis.call('incr', 'k') end
while true do loadstring('return 1') end
load(function() return ' ' end)
while true do loadstring('return a' .. (' or a'):rep(1e4)) end
local t = {} while true do t[#t + 1] = {} end
local s = 'x' while true do pcall(function() s = s .. s end) end
local s = ('x'):rep(1e6) while true do local _ = s .. s end
local s = ('x'):rep(1e6) while s <= s do end
local s = ('\0'):rep(1e6) while s <= s do end
local s = (' '):rep(1e5) .. 1 while true do local _ = s + s end
local s = '1' for i = 1, 17 do s = s .. s end while true do math.floor(s) end
local s = ('x'):rep(1e6) while true do s:upper() end
local s = ('x'):rep(1e6) while true do pcall(error, s) end
local s = ('x'):rep(1e6) while true do redis.sha1hex(s) end
while true do string.rep('', 2^31 - 1) end
while true do string.format('%99.99f', 1e308) end
string.find(('a'):rep(1e4), '.-.-.-.-b')
string.find(('a'):rep(1e6), ('a'):rep(1e5) .. 'b', 1, true)
string.find(('('):rep(1e6), '%b()')
string.gsub(('a'):rep(1e5), '', ('b'):rep(1e5))
table.insert({}, -2^31 + 1, 1)
local t = {} while true do table.insert(t, 1, 1) end
local t = {('x'):rep(7000):byte(1, -1)} while true do table.sort(t) end
local t = {('x'):rep(7000):byte(1, -1)} while true do table.concat(t) end
local t = {('x'):rep(7000):byte(1, -1)} while true do unpack(t) end
local t = {('x'):rep(7000):byte(1, -1)} while true do table.foreach(t, getmetatable) end
local t = {} for i = 1, 2e4 do t[i] = 1 end for i = 1, 2e4 do t[i] = nil end while true do next(t) end
local t, s = {}, ('x'):rep(999) for i = 1e5, 1e6 do t[i] = s .. i .. 'x' end
while true do collectgarbage() end
local t = {} t[1], t[2] = t, t return t
local t = {('x'):rep(1e6)} for i = 1, 40 do t = {t, t} end return t
local t = {1.5} for i = 1, 40 do t = {t, t} end cjson.encode(t)
local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)
local s = '[' .. ('{},'):rep(1e4) .. '1]' while true do cjson.decode(s) end
while true do math.fmod(1e308, 3e-300) end
local function f(n) if n > 0 then return 1 + f(n - 1) end while true do pcall(error) end end f(15000)
local t = {} for i = 1, 2000 do t[i] = ('x'):rep(63 - #tostring(i)) .. i end while true do cjson.encode(t) end
local t = {} for i = 1, 4095 do t[-i] = i end for i = 1, 1e9 do t[i + 0.5] = 1 t[i + 0.5] = nil end
local s, t = (' '):rep(1e6) .. 1, {} for i = 1, 7000 do t[i] = s end math.max(unpack(t))
local s = '' for i = 0, 26 do s = s .. '[' .. 2^i .. '] = 1, ' end for i = 1, 4068 do s = s .. 'a' .. i .. ' = 1, ' end table.remove(loadstring('return {' .. s .. '}')(), 1)
local s = '' for i = 0, 29 do s = s .. '[' .. 2^i .. '] = 1, ' end table.foreachi(loadstring('return {' .. s .. '}')(), getmetatable)
local function f(...) return f(1, ...) end f()
