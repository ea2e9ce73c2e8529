-- The requests of the benchmarks with `pages`, for wrk: puts or reads of random pages.

---@type string, integer, integer, string
local operation, first_key, last_key, body = "", 0, 0, ""

---@param args string[] `put`, `scribble` (a put of random letters) or `read`, the first and the last key, the length of a text, and a seed
function init(args)
  operation = args[1]
  first_key = tonumber(args[2])
  last_key = tonumber(args[3])
  body = '{"text":"' .. string.rep("t", tonumber(args[4])) .. '"}'
  math.randomseed(tonumber(args[5]))
end

---@return string
function request()
  local page = "/v1/groups/pages/keys/" .. math.random(first_key, last_key)
  if operation == "read" then
    return wrk.format("GET", page .. "/queries/text")
  end
  if operation == "scribble" then
    local letters = {}
    for place = 1, #body - #'{"text":""}' do letters[place] = math.random(97, 122) end
    body = '{"text":"' .. string.char(unpack(letters)) .. '"}'
  end
  return wrk.format("POST", page .. "/commands/put", nil, body)
end

---@param summary table
---@param latency table
function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  local calls = summary.requests - errors
  local rate = calls / summary.duration * 1e6
  print(string.format('{"calls":%d,"rate":%.1f,"errors":%d,"max":%.1f,"median":%.2f}',
    calls, rate, errors, latency.max / 1e3, latency:percentile(50) / 1e3))
end
