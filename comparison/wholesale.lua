-- The requests of `comparison/wholesale` to the shop, for wrk.

---@type integer, integer, integer, integer
local warehouses, customers, items, busy_percent

local REQUEST = "POST /warehouses/%d/%s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n" ..
  "Content-Length: %d\r\n\r\n%s"

---@param args string[] a seed, and then the values of the variables above
function init(args)
  math.randomseed(tonumber(args[1]))
  warehouses = tonumber(args[2])
  customers = tonumber(args[3])
  items = tonumber(args[4])
  busy_percent = tonumber(args[5])
end

---Returns another warehouse in so many percent of the calls, and otherwise `home`.
---@param home integer
---@param percent integer
---@return integer
local function maybe_other(home, percent)
  if warehouses == 1 or math.random(100) > percent then return home end
  return (home + math.random(warehouses - 1) - 1) % warehouses + 1
end

---@param home integer
---@return string
local function order(home)
  local has_unknown_item = math.random(100) == 1
  local lines = {}
  for number = 1, math.random(5, 15) do
    local item = has_unknown_item and number == 5 and items + 1 or math.random(items)
    lines[number] = string.format('{"item":%d,"supplier":%d,"quantity":%d}', item, maybe_other(home, 1), math.random(10))
  end
  return string.format('{"district":%d,"customer":%d,"lines":[%s]}',
    math.random(10), math.random(customers), table.concat(lines, ","))
end

---@param home integer
---@return string
local function payment(home)
  return string.format('{"district":%d,"customer_warehouse":%d,"customer_district":%d,"customer":%d,"cents":%d}',
    math.random(10), maybe_other(home, 15), math.random(10), math.random(customers), math.random(100, 500000))
end

---@return string
function request()
  local home = math.random(100) <= busy_percent and 1 or math.random(warehouses)
  local is_order = math.random(2) == 1
  local body = is_order and order(home) or payment(home)
  return REQUEST:format(home, is_order and "orders" or "payments", #body, body)
end
