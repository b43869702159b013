-- Steps of the store's clock, which a failover to another machine can cause too.
--
--   totals.set_back     how far `now` is ahead of the store's clock
--   totals.resumed_at   the end of the last gap, at which all retention periods began again
--
-- When the clock is set back, `now` continues from the last event, so delays end on time and results keep their order.
-- A step forward looks like an outage: both leave a gap, during which no client could fetch a result and no dispatcher
-- could renew its lease. Only leases are stored by the store's own clock, as services of release 0.1.6 expect.

-- Corrects `now`. Returns whether it has found a step or a gap, which must then be stored.
local function follow_clock()
  -- A dispatcher runs an exchange every few seconds.
  local GAP_MIN = 60 * SECOND
  -- After a gap, dispatchers have up to this long to renew their leases.
  local RENEWAL_GRACE = 10 * SECOND

  local wall = now
  now = wall + totals.set_back
  local step = now - totals.last_time
  if totals.last_time == 0 or (step > -SECOND and step < GAP_MIN) then
    return false
  end
  totals.set_back = math.max(0, totals.set_back - step)
  now = wall + totals.set_back
  totals.last_time = now
  if step > 0 then
    totals.resumed_at = now
  end
  local leases = call('ZRANGE', 'leases', 0, -1, 'WITHSCORES')
  for index = 1, #leases, 2 do
    local expiry = tonumber(leases[index + 1])
    write('ZADD', 'leases', math.min(expiry + step, math.max(expiry, wall + RENEWAL_GRACE)), leases[index])
  end
  return true
end
