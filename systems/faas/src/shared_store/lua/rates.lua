-- Rate limits, which follow the rules of persistence/semaphore.rs. A task is due one interval after the previous start
-- of a function with the same name and qualifier. Until then, its lane is off its route, so claims do not see it.
--
--   last_starts              sorted set: each `rates.key` by the time of its latest start under a rate limit
--   throttled                sorted set: lanes by the time at which their next task is due
--   totals.throttled_until   no lane in `throttled` is due before this time; 0 if there is no such lane

local rates = { LATENESS_MAX = 0.1 * SECOND, IDLE = SECOND, INTERVAL_MAX = 24 * 3600 * SECOND }

function rates.key(called)
  return called.scope .. qualifier(called)
end

-- Returns the nominal time of a function's next start, and the time of the previous start.
function rates.next_start(called)
  local last = tonumber(call('ZSCORE', 'last_starts', rates.key(called)) or 0)
  local at = last + called.interval
  if now - at > rates.IDLE then
    at = now
  elseif now - at > rates.LATENESS_MAX then
    -- A high rate must still allow several starts in each exchange, or a slow round trip would reduce it to one.
    at = now - math.max(0, rates.LATENESS_MAX - called.interval)
  end
  return at, last
end

-- Returns how many tasks of a function with a rate limit may start now.
function rates.left(called)
  return math.floor((now - rates.next_start(called)) / called.interval) + 1
end

function rates.record_start(called, task)
  local at, last = rates.next_start(called)
  if last == 0 then
    call('ZREMRANGEBYSCORE', 'last_starts', '-inf', digits(now - rates.INTERVAL_MAX))
  end
  write('ZADD', 'last_starts', digits(at), rates.key(called))
  task.extra.start = { at = digits(at), previous = digits(last) }
  -- If the clock is set back, `now` must not continue from a time before this start.
  next_time()
end

-- Takes back the start of a task that has not run, unless another start has followed.
function rates.undo_start(task)
  local start, key = task.extra.start, rates.key(load_function(task.function_id))
  if tonumber(call('ZSCORE', 'last_starts', key) or 0) == tonumber(start.at) then
    write('ZADD', 'last_starts', start.previous, key)
  end
end

function rates.set_timer()
  local _, at = lowest('throttled')
  totals.throttled_until = at or 0
  remind(at or math.huge)
end

function rates.throttle_lane(route, lane, called)
  close_lane(route, lane)
  write('ZADD', 'throttled', digits((rates.next_start(called))), lane)
  rates.set_timer()
end

function rates.open_due_lanes()
  if totals.throttled_until > now then
    remind(totals.throttled_until)
  elseif totals.throttled_until > 0 then
    local lanes = call('ZRANGEBYSCORE', 'throttled', '-inf', digits(now), 'LIMIT', 0, STEP)
    for _, lane in ipairs(lanes) do
      write('ZREM', 'throttled', lane)
    end
    open_oldest_first(lanes)
    rates.set_timer()
  end
end
