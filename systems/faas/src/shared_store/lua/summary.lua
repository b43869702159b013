-- The summary that one service logs once a minute. See summary.rs.
--
--   totals.summarized_at   the time of the last summary
--   totals.evicted         the number of results that were evicted since then, before the end of their TTL

local SUMMARY_INTERVAL = 60 * SECOND

-- If a summary is due, returns the number of evicted results, the kinds of all workers, and each route with the number
-- of its ready tasks. The service decides which routes have no worker. After an outage, workers get a whole interval
-- to reconnect.
local function take_summary()
  if totals.summarized_at == 0 then
    totals.summarized_at = now
  end
  if kept_until(totals.summarized_at, SUMMARY_INTERVAL) > now then
    return
  end
  local evicted, routes = totals.evicted, {}
  totals.summarized_at, totals.evicted = now, 0
  for index, route in ipairs(call('SRANDMEMBER', 'routes', STEP)) do
    local count = 0
    for _, lane in ipairs(call('ZRANGE', 'route:' .. route, 0, STEP - 1)) do
      count = count + call('ZCARD', 'lane:' .. lane)
    end
    routes[index] = { route, count }
  end
  return { evicted, live_kinds(), routes }
end
