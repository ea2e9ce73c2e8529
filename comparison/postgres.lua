-- The requests of `comparison/postgres` to the bank and the cashbook, for wrk. `comparison/ledger` uses them too.

---@type integer, integer, string, string, integer, integer
local seed, accounts, call, key_form, busy_percent, busy_accounts
local sent = 0

local REQUEST = "POST %s HTTP/1.1\r\nHost: localhost\r\n%sContent-Length: %d\r\n\r\n%s"
local CALL = '{"group":"bank","key":"%%d","call":"%s","arguments":{"cents":1}}'
local TRANSFER = '{%s"calls":[' .. CALL:format("withdraw") .. "," .. CALL:format("deposit") .. "]}"
local PROCEDURE = '{"id":"%08x-0000-4000-8000-%012x","transfer":{"from":"%d","to":"%d","cents":1}}'

---@param args string[] the values of the variables above, in their order
function init(args)
  seed = tonumber(args[1])
  accounts = tonumber(args[2])
  call = args[3]
  key_form = args[4]
  busy_percent = tonumber(args[5])
  busy_accounts = tonumber(args[6])
  math.randomseed(seed)
end

---@return string
function request()
  sent = sent + 1
  local is_busy = math.random(100) <= busy_percent
  local payee = math.random(is_busy and busy_accounts or accounts)
  if call == "read" then
    return "GET /v1/groups/bank/keys/" .. payee .. "/queries/balance HTTP/1.1\r\nHost: localhost\r\n\r\n"
  elseif call == "deposit" then
    local body = '{"cents":1}'
    return REQUEST:format("/v1/groups/bank/keys/" .. payee .. "/commands/deposit", "", #body, body)
  end
  local payer = math.random(busy_accounts + 1, accounts)
  if call == "procedure" then
    local body = PROCEDURE:format(seed, sent, payer, payee)
    return REQUEST:format("/v1/groups/ledger/keys/acme/commands/transfer", "", #body, body)
  end
  local scope = key_form == "scoped" and string.format('"scope":"bank/%d",', payer) or ""
  local body = TRANSFER:format(scope, payer, payee)
  local header = key_form ~= "none" and string.format("Idempotency-Key: %08x-0000-4000-8000-%012x\r\n", seed, sent) or ""
  return REQUEST:format("/v1/transactions", header, #body, body)
end
