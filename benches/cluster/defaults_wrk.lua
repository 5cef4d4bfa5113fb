-- Lets wrk replace KEY in its URL by a random key, and print its result as a last line of JSON.
-- The arguments after the URL are the method, the number of keys, and the bytes of a value.

local prepared = {}

function init(arguments)
  wrk.method = arguments[1]
  if wrk.method == "PUT" then
    wrk.body = ("v"):rep(tonumber(arguments[3]))
  end

  for key = 0, tonumber(arguments[2]) - 1 do
    table.insert(prepared, wrk.format(nil, (wrk.path:gsub("KEY", key))))
  end
  math.randomseed(os.time())
end

function request()
  return prepared[math.random(#prepared)]
end

function done(summary)
  local failed = 0
  for _, count in pairs(summary.errors) do
    failed = failed + count
  end

  local throughput = summary.requests / summary.duration * 1e6
  local form = '{"requests": %d, "throughput": %f, "failed": %d}'
  print(form:format(summary.requests, throughput, failed))
end
