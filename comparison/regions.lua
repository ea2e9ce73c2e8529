-- The requests of `comparison/regions`, for wrk: puts to random pages.

---@type integer, string
local keys, body = 0, ""

---@param args string[] the number of keys, the length of a text, and a seed
function init(args)
  keys, body = tonumber(args[1]), '{"text":"' .. string.rep("t", tonumber(args[2])) .. '"}'
  math.randomseed(tonumber(args[3]))
end

---@return string
function request()
  return wrk.format("POST", "/v1/groups/pages/keys/" .. math.random(keys) .. "/commands/put", nil, body)
end

---@param summary table
---@param latency table
function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  print(string.format('{"puts":%d,"errors":%d,"max":%.1f}', summary.requests - errors, errors, latency.max / 1e3))
end
