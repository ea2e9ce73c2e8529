-- Ends a script for wrk: prints the result as JSON, for `program_cluster.py`.

---@param summary table
---@param latency table
function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do errors = errors + count end
  print(string.format('{"rate":%.0f,"p99":%.3f,"errors":%d}',
    summary.requests / summary.duration * 1e6, latency:percentile(99) / 1e3, errors))
end
