-- The requests of `comparison/workflows`, for wrk. Each starts a run with a new key, and waits for its end.

---@type string, string, string, integer
local system, job, prefix, count = "", "", "", 0

---@type table<string, string>
local inputs = { three_steps = '{"input":"three_steps"}', children = '{"input":{"children":100}}' }

---@param args string[] `ours` or `restate`, a key of `inputs`, and a prefix that no earlier key has
function init(args)
  system = args[1]
  job = args[2]
  prefix = args[3]
end

---@return string
function request()
  count = count + 1
  local key = prefix .. "-" .. count
  if system == "restate" then
    return wrk.format("POST", "/" .. job .. "/" .. key .. "/run")
  end
  local run = "/v1/groups/jobs/keys/" .. key
  local start = wrk.format("POST", run .. "/commands/start", nil, inputs[job])
  return start .. wrk.format("GET", run .. "/result")
end

---@param summary table
function done(summary)
  local errors = 0
  for _, number in pairs(summary.errors) do errors = errors + number end
  print(string.format('{"answers":%d,"errors":%d}', summary.requests, errors))
end
