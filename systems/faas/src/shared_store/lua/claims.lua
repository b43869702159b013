-- Leases ready tasks to a dispatcher, and finds the tasks that no worker can run.
--
--   seen_kinds   sorted set: the level and Python version of each kind of worker, by the time it was last seen

-- One run claims no more tasks once their calls have this many bytes.
local CLAIM_BYTES = 1024 * 1024
-- Tasks keep waiting for a kind of worker that was connected within this time.
local KIND_TTL = 24 * 3600 * SECOND
-- After a new kind of worker has appeared, other kinds get this long to connect before their tasks fail.
local KIND_WAIT = 3 * SECOND

local function has_python(kind, route)
  return route.python == '' or route.python == kind.python
end

-- Whether a kind of worker takes only the tasks of an application.
local function is_app(kind)
  return is_app_label(kind.labels[1])
end

local function can_run(kind, route)
  local has_label = route.label == '' and not is_app(kind)
  for _, label in ipairs(kind.labels) do
    has_label = has_label or label == route.label
  end
  return has_label and has_python(kind, route)
end

local function load_routes()
  local routes = call('SMEMBERS', 'routes')
  for index, name in ipairs(routes) do
    routes[index] = parse_route(name)
  end
  return routes
end

-- Returns the lane whose turn it is among those that a kind of worker can run, its route, the number of such lanes,
-- and the score of the lane that follows.
local function next_lane(kind, routes)
  local best, best_route, best_score, count, second_score = nil, nil, math.huge, 0, math.huge
  for _, route in ipairs(routes) do
    if not route.is_empty and can_run(kind, route) then
      local first = call('ZRANGE', 'route:' .. route.name, '0', '1', 'WITHSCORES')
      local lane, score = first[1], first[2] and tonumber(first[2])
      if lane then
        count = count + (first[3] and call('ZCARD', 'route:' .. route.name) or 1)
        second_score = math.min(second_score, math.max(score, best_score), first[4] and tonumber(first[4]) or math.huge)
        if score < best_score then
          best, best_route, best_score = lane, route, score
        end
      else
        route.is_empty = true
        write('SREM', 'routes', route.name)
      end
    end
  end
  return best, best_route, count, second_score
end

local function end_turn(route, lane, called)
  if call('EXISTS', 'lane:' .. lane) == 0 then
    close_lane(route, lane)
  else
    write('ZADD', 'route:' .. route.name, next_turn(lane, called), lane)
  end
end

-- Returns how many tasks of an application's lane precede the first task of the lane with this score.
local function count_before(lane, score)
  local _, _, priority = parse_lane(lane)
  return score == math.huge and score or call('ZCOUNT', 'lane:' .. lane, '-inf', digits(score + priority * TURNS))
end

-- Claims up to `count` tasks of a lane. The first `free` tasks get a slot, and their positions are added to
-- `claim.running`. The others are prefetched. Returns the number of tasks that it took.
local function claim_from(lane, called, count, free, claim)
  local key, read, taken = 'lane:' .. lane, 0, 0
  local has_rate_limit = called and called.interval
  for _, id in ipairs(prefetch_tasks(call('ZRANGE', key, '0', count - 1))) do
    local task = load_task(id)
    local is_queued = task and task.state == 'queued'
    if is_queued and cancel_if_unwanted(task) then
      -- The task has already left the lane.
      claim.cancelled = claim.cancelled + 1
    elseif is_queued then
      read = read + 1
      taken = taken + 1
      hold(task, task.attempts + 1, caller, taken > free)
      task.sent = now
      if has_rate_limit then
        rates.record_start(called, task)
      end
      claim.ids[#claim.ids + 1], claim.attempts[#claim.attempts + 1] = id, task.attempts
      claim.retried[#claim.ids] = task.extra.retried or 0
      claim.running[#claim.running + 1] = taken <= free and #claim.ids or nil
      claim.bytes = claim.bytes + task.call_bytes
      if claim.bytes >= CLAIM_BYTES then
        break
      end
    else
      read = read + 1
    end
  end
  if read > 0 then
    call('ZREMRANGEBYRANK', key, '0', read - 1)
  end
  return taken
end

-- Claims tasks for one kind of worker, which has room for `offer.free` tasks of any function, or `offer.reserve` tasks
-- of short functions. Returns whether more tasks may be ready for that kind.
local function claim_for(kind, offer, is_short, routes, claim)
  local taken = 0
  for _ = 1, STEP do
    local lane, route, lanes, second_score = next_lane(kind, routes)
    if not lane then
      return false
    end
    local function_id = parse_lane(lane)
    local called = load_function(function_id)
    local places = concurrency_left(function_id)
    local allowed = called and called.interval and math.min(places, rates.left(called)) or places
    -- A prefetched task would use up its function's concurrency limit without running.
    local may_prefetch = is_short[function_id] and places == math.huge
    local room = math.min((may_prefetch and offer.reserve or offer.free) - taken, STEP - #claim.ids)
    if places <= 0 then
      block_lane(route, lane, called.scope)
    elseif allowed <= 0 then
      rates.throttle_lane(route, lane, called)
    elseif room <= 0 or claim.bytes >= CLAIM_BYTES or claim.cancelled >= STEP then
      break
    else
      local share = is_app(kind) and count_before(lane, second_score) or math.ceil(room / lanes)
      -- The share is 0 if the lane's score is that of a task that has been cancelled.
      if share > 0 then
        taken = taken + claim_from(lane, called, math.min(share, room, allowed), offer.free - taken, claim)
      end
      end_turn(route, lane, called)
    end
  end
  return true
end

local function record_kinds(kinds)
  call('ZREMRANGEBYSCORE', 'seen_kinds', '-inf', now - KIND_TTL)
  for _, kind in ipairs(kinds) do
    if not is_app(kind) and call('ZADD', 'seen_kinds', now, cjson.encode({ kind.level, kind.python })) == 1 then
      totals.kind_added = now
    end
  end
end

-- Returns a route with tasks whose Python version no worker has had. Tasks that need a label keep waiting.
local function find_hopeless_route(routes)
  local seen
  for _, route in ipairs(routes) do
    local has_worker = route.is_empty
    if not has_worker then
      seen = seen or call('ZRANGE', 'seen_kinds', '0', '-1')
      for _, kind in ipairs(seen) do
        has_worker = has_worker or has_python(parse_route(kind), route)
      end
    end
    if not has_worker and route.label == '' then
      if totals.kind_added + KIND_WAIT <= now then
        return route
      end
      remind(totals.kind_added + KIND_WAIT)
    end
  end
end

-- Fails the next tasks of a route that no worker can run.
function operations.refuse()
  local route, result = parse_route(next_text()), next_result()
  ignore_memory_limit()
  local lane = lowest('route:' .. route.name)
  if not lane then
    call('SREM', 'routes', route.name)
  elseif find_hopeless_route({ route }) then
    local ids = prefetch_tasks(call('ZRANGE', 'lane:' .. lane, 0, STEP - 1))
    for _, id in ipairs(ids) do
      write('ZREM', 'lane:' .. lane, id)
      local task = load_task(id)
      if task and task.state == 'queued' then
        finish(task, 'failed', result)
      end
    end
    if #ids < STEP then
      close_lane(route, lane)
    end
  end
  remind(now)
  return {}
end
