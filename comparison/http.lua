-- The requests of `comparison/http`, for wrk: 10,000 keys of 16 bytes.

---@type string[], integer, string?
local requests, sent, key_format = {}, 0, nil

---@param args string[] the call, the number of the run, and the length of a value
function init(args)
  local call, headers = args[1], { ["Content-Type"] = "application/json" }
  for number = 1, 10000 do
    local key, value = string.format("%016d", number), string.rep("v", tonumber(args[3]))
    local path = "/v1/groups/kv/commands/put"
    if call ~= "read" then
      requests[number] = wrk.format("POST", path, headers, '{"key":"' .. key .. '","value":"' .. value .. '"}')
    else
      requests[number] = wrk.format("GET", "/v1/groups/kv/queries/get?key=" .. key)
    end
  end
  if call == "keyed" then
    local first_line = requests[1]:match("^.-\r\n")
    key_format = first_line .. string.format("Idempotency-Key: %08d", args[2]) .. "-0000-4000-8000-%012x\r\n%s"
    for number, text in ipairs(requests) do requests[number] = text:sub(#first_line + 1) end
  end
end

---@return string
function request()
  sent = sent + 1
  local text = requests[sent * 7919 % #requests + 1]
  return key_format and key_format:format(sent, text) or text
end

---@param summary table
---@param latency table
function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  print(string.format('{"rate":%.0f,"p99":%.3f,"max":%.1f,"errors":%d}',
    summary.requests / summary.duration * 1e6, latency:percentile(99) / 1e3, latency.max / 1e3, errors))
end
