-- One script a line, each of which goes too deep.
local function f() return 1 + f() end f()
local function f() assert(pcall(f)) end f()
local function f() string.gsub('a', 'a', f) end f()
local function f() table.sort({1, 2}, f) end f()
local function f() load(f) end f()
local t = setmetatable({}, {__index = function(t, k) return (string.gsub('a', 'a', t)) end}) return t.a
local function f(n) if n > 0 then string.gsub('a', 'a', function() f(n - 1) end) end cjson.decode(('['):rep(2000)) end f(30)
local t = {} t.a = t cjson.encode(t)
cmsgpack.unpack(('\145'):rep(1e5))
string.find(('a'):rep(1e5), ('a?'):rep(1e5))
assert(loadstring('return ' .. ('('):rep(1e4)))
local t = {} t[1] = t return t
cmsgpack.unpack(('\161a'):rep(2e4))
local function f(n, ...) if n == 0 then return ... end return f(n - 1, 'a', {}, 1, ...) end assert(pcall(f, 3000)) error()
local t = {} for i = 1, 7999 do t[i] = {} end while true do pcall(pcall, pcall, type, unpack(t)) end
local t = {} t.a = t local function f() pcall(cjson.encode, t) string.gsub('a', 'a', f) end f()
local s = ('\145'):rep(999) local function f() pcall(cmsgpack.unpack, s) table.sort({1, 2}, f) end f()
local s = ('a?'):rep(999) local function f() pcall(s.find, ('a'):rep(999), s) load(f) end f()
local t = setmetatable({}, {__tostring = tostring}) tostring(t)
local s = ('function f() '):rep(300) local t = setmetatable({}, {__index = function(t) loadstring(s) return t.a end}) return t.a
local s = ('['):rep(200) local t = setmetatable({}, {__index = function(t) pcall(cjson.decode, s) return t.a end}) local function f(n) if n == 0 then return t.a end table.foreach({1}, function() f(n - 1) end) end f(29)
