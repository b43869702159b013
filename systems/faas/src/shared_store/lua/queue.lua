-- The queue of tasks that are ready or delayed, and the tasks that dispatchers hold.
--
-- A *route* is what a task needs from a worker: a Python version and a label. A *lane* holds the ready tasks with the
-- same function and priority. Lanes of equal priority take turns, except that those of applications go by the age of
-- their first task. Claiming never scans past tasks that cannot run, because they are on another route or in a blocked
-- lane. The stored names of routes and lanes also contain a *level*, which is a protocol version that every supported
-- worker has.
--
--   lane:LANE       sorted set: task IDs by sequence number
--   route:ROUTE     sorted set: lanes by priority, and then by turn or by the sequence number of the first task
--   routes          set: the routes that may have lanes
--   blocked:SCOPE   set: the lanes that were taken off their route by a concurrency limit
--   delayed         sorted set: task IDs by the end of their delay
--   held:CORE       set: the IDs of the tasks that are leased to a dispatcher

-- The distance between the scores of two priorities, which is larger than any turn.
local TURNS = 2 ^ 48

local function lane_of(task)
  return task.function_id .. (task.extra.level or '0') .. (task.extra.priority or '0')
end

-- Returns a lane's function ID, level and priority.
local function parse_lane(lane)
  local level_at = ID_LENGTH + 1
  return string.sub(lane, 1, ID_LENGTH), string.sub(lane, level_at, level_at), string.sub(lane, level_at + 1)
end

local function route_of(called, level)
  return cjson.encode({ math.max(level, called.level), called.python, called.label })
end

local function parse_route(route)
  local fields = cjson.decode(route)
  return { name = route, level = fields[1], python = fields[2], label = fields[3] }
end

-- Whether a label belongs to an application. See apps.rs.
local function is_app_label(label)
  return string.sub(label or '', 1, 4) == 'app '
end

-- Returns the score of a lane that joins its route or ends its turn.
local function next_turn(lane, called)
  local _, _, priority = parse_lane(lane)
  if called and is_app_label(called.label) then
    return digits((select(2, lowest('lane:' .. lane)) or 0) - priority * TURNS)
  end
  add(totals, 'turn', 1)
  return digits(totals.turn - priority * TURNS)
end

-- The lanes that this run knows to be on their route.
local open_lanes = {}

local function open_lane(lane)
  if open_lanes[lane] then
    return
  end
  local function_id, level = parse_lane(lane)
  local called = load_function(function_id)
  if not called then
    return
  end
  local route, score, added = route_of(called, level), next_turn(lane, called), nil
  if is_app_label(called.label) then
    -- A requeued task may have become the first of a lane that is already open.
    added = call('ZADD', 'route:' .. route, score, lane)
  else
    added, open_lanes[lane] = call('ZADD', 'route:' .. route, 'NX', score, lane), true
  end
  if added == 1 then
    write('SADD', 'routes', route)
    notify('work')
  end
end

-- Opens lanes that have waited for a limit. The lane with the oldest task gets the first turn, so that none starves.
local function open_oldest_first(lanes)
  if #lanes > 1 then
    local oldest = {}
    for _, lane in ipairs(lanes) do
      oldest[lane] = select(2, lowest('lane:' .. lane)) or 0
    end
    table.sort(lanes, function(first, second) return oldest[first] < oldest[second] end)
  end
  for _, lane in ipairs(lanes) do
    open_lane(lane)
  end
end

local function close_lane(route, lane)
  open_lanes[lane] = nil
  call('ZREM', 'route:' .. route.name, lane)
end

-- Returns how many more tasks of a function may run, or a positive lower bound of that number. The scope's count also
-- includes the tasks of unrelated functions with the same name, so it is exact only if no other function has tasks.
local function concurrency_left(function_id)
  local called = load_function(function_id)
  if not called or called.concurrency == 0 then
    return math.huge
  end
  local counts = scope_counts[called.scope]
  local left = called.concurrency - counts.running
  local unfinished = counts.queued + counts.delayed + counts.waiting + counts.running + counts.dead
  if left > 0 or unfinished == function_uses[function_id].tasks then
    return left
  end
  flush_key('scope:' .. called.scope)
  flush_key('state:running')
  local own = qualifier(called)
  local running = redis.call('ZINTER', 2, prefix .. 'state:running', prefix .. 'scope:' .. called.scope)
  for _, id in ipairs(prefetch_tasks(running)) do
    local task = load_task(id)
    local other = task and load_function(task.function_id)
    if other and qualifier(other) ~= own then
      left = left + 1
    end
  end
  return left
end

local function block_lane(route, lane, scope)
  close_lane(route, lane)
  write('SADD', 'blocked:' .. scope, lane)
  scope_counts[scope].is_blocked = 1
end

local function unblock_lanes(scope)
  local counts = scope_counts[scope]
  if counts.is_blocked == 1 then
    counts.is_blocked = 0
    open_oldest_first(call('SMEMBERS', 'blocked:' .. scope))
    call('DEL', 'blocked:' .. scope)
  end
end

-- Whether a dispatcher holds the task, which may be prefetched.
local function is_leased(task)
  return task.state == 'running'
end

-- The lanes that may have become empty other than by a claim, each with its function.
local shrunk_lanes = {}

local function close_if_empty(route, lane, called)
  if call('EXISTS', 'lane:' .. lane) == 1 then
    return false
  end
  close_lane({ name = route }, lane)
  if called then
    write('SREM', 'blocked:' .. called.scope, lane)
    if called.interval then
      write('ZREM', 'throttled', lane)
    end
  end
  return true
end

local function drop_if_empty(route)
  if call('EXISTS', 'route:' .. route) == 0 then
    write('SREM', 'routes', route)
  end
end

-- A claim closes the empty lanes that it finds, but a route may never get a worker.
local function close_empty_lanes()
  for lane, called in pairs(shrunk_lanes) do
    local route = called and route_of(called, (select(2, parse_lane(lane))))
    if route and close_if_empty(route, lane, called) then
      drop_if_empty(route)
    end
  end
end

-- Removes some of the empty lanes and routes that release 0.1.2 has left in the store.
local function sweep_routes()
  local routes = call('SRANDMEMBER', 'routes', STEP)
  for _, route in ipairs(routes) do
    for _, lane in ipairs(call('ZRANGE', 'route:' .. route, 0, math.floor(STEP / #routes))) do
      close_if_empty(route, lane)
    end
    drop_if_empty(route)
  end
end

-- Takes a task out of the lane or set that its state implies. The caller then gives it a new state.
local function dequeue(task)
  set_prefetched(task, nil)
  if is_leased(task) then
    write('SREM', 'held:' .. task.holder, task.id)
    unblock_lanes(task.scope)
  elseif task.state == 'queued' then
    local lane = lane_of(task)
    write('ZREM', 'lane:' .. lane, task.id)
    shrunk_lanes[lane] = load_function(task.function_id)
  elseif task.state == 'delayed' then
    write('ZREM', 'delayed', task.id)
  end
end

-- Makes a task ready, or delays it if `not_before` is in the future.
local function enqueue(task, not_before)
  dequeue(task)
  if not_before and not_before > now then
    write('ZADD', 'delayed', not_before, task.id)
    remind(not_before)
    return set_state(task, 'delayed')
  end
  local lane = lane_of(task)
  write('ZADD', 'lane:' .. lane, task.sequence, task.id)
  open_lane(lane)
  set_state(task, 'queued')
end

-- Leases an attempt of a dequeued task.
local function hold(task, attempt, holder, must_wait)
  task.attempts, task.holder = attempt, holder
  set_prefetched(task, must_wait and holder or nil)
  write('SADD', 'held:' .. holder, task.id)
  set_state(task, 'running')
end

local function end_delays()
  if totals.delayed == 0 then
    return
  end
  for _, id in ipairs(prefetch_tasks(call('ZRANGEBYSCORE', 'delayed', '-inf', now, 'LIMIT', 0, STEP))) do
    local task = load_task(id)
    if task then
      enqueue(task)
    else
      write('ZREM', 'delayed', id)
    end
  end
  local _, at = lowest('delayed')
  remind(at or math.huge)
end
