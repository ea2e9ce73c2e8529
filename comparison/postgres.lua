-- The requests of `comparison/postgres` to the bank, for wrk.

---@type integer, integer, boolean, boolean, integer, integer
local seed, accounts, is_transfer, has_key, busy_percent, busy_accounts
local sent = 0

local REQUEST = "POST %s HTTP/1.1\r\nHost: localhost\r\n%sContent-Length: %d\r\n\r\n%s"
local CALL = '{"group":"bank","key":"%%d","call":"%s","arguments":{"cents":1}}'
local TRANSFER = '{"calls":[' .. CALL:format("withdraw") .. "," .. CALL:format("deposit") .. "]}"

---@param args string[] the values of the variables above, in their order
function init(args)
  seed = tonumber(args[1])
  accounts = tonumber(args[2])
  is_transfer = args[3] == "True"
  has_key = args[4] == "True"
  busy_percent = tonumber(args[5])
  busy_accounts = tonumber(args[6])
  math.randomseed(seed)
end

---@return string
function request()
  sent = sent + 1
  local is_busy = math.random(100) <= busy_percent
  local payee = math.random(is_busy and busy_accounts or accounts)
  if not is_transfer then
    local body = '{"cents":1}'
    return REQUEST:format("/v1/groups/bank/keys/" .. payee .. "/commands/deposit", "", #body, body)
  end
  local payer = math.random(busy_accounts + 1, accounts)
  local body = TRANSFER:format(payer, payee)
  local header = has_key and string.format("Idempotency-Key: %08x-0000-4000-8000-%012x\r\n", seed, sent) or ""
  return REQUEST:format("/v1/transactions", header, #body, body)
end

---@param summary table
---@param latency table
function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  print(string.format('{"rate":%.0f,"p99":%.3f,"errors":%d}',
    summary.requests / summary.duration * 1e6, latency:percentile(99) / 1e3, errors))
end
