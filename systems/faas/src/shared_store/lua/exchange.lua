-- The exchange, in which a dispatcher reports on its attempts, does a step of background work, claims tasks and renews
-- its lease, all in one round trip.
--
--   leases        sorted set: the IDs of dispatchers by the time at which their lease expires
--   dispatchers   hash: dispatcher ID -> the number of its last exchange, and the kinds of its workers
--   worker_lists  hash: dispatcher ID -> its workers, in the service's encoding

-- An expired lease is extended once by this time. If the store was stalled, the renewal is already waiting.
local LAST_CHANCE = 0.2 * SECOND

-- Requeues the tasks of the dispatcher whose lease expired first. Their attempts do not count as lost.
local function expire_lease(not_before)
  local holder, expiry = lowest('leases')
  local at = holder and math.max(expiry + totals.set_back, not_before) or math.huge
  remind(at)
  if at > now or holder == caller then
    return
  end
  call('HDEL', 'worker_lists', holder)
  if call('HDEL', 'dispatchers', holder) == 1 then
    return write('ZADD', 'leases', wall_time(now) + LAST_CHANCE, holder)
  end
  local ids = prefetch_tasks(call('SPOP', 'held:' .. holder, STEP))
  for _, id in ipairs(ids) do
    local task = load_task(id)
    if task and is_leased(task) and task.holder == holder then
      if not is_prefetched(task) then
        add_incident('interrupted', task, 'its service or worker is gone')
      end
      enqueue(task)
    end
  end
  if #ids < STEP then
    call('ZREM', 'leases', holder)
  end
end

local function held_attempts()
  local ids, attempts = {}, {}
  for _, id in ipairs(prefetch_tasks(call('SMEMBERS', 'held:' .. caller))) do
    if load_task(id) then
      ids[#ids + 1], attempts[#attempts + 1] = id, load_task(id).attempts
    end
  end
  return { table.concat(ids), attempts }
end

local function claim_tasks(request, kinds)
  local claim = { ids = {}, attempts = {}, running = {}, retried = {}, bytes = 0, cancelled = 0 }
  local backlog, routes = {}, load_routes()
  for index, offer in ipairs(request.offers) do
    backlog[index] = claim_for(kinds[index], offer, request.short, routes, claim) and 1 or 0
  end
  local has_ordinary_worker = false
  for _, kind in ipairs(kinds) do
    has_ordinary_worker = has_ordinary_worker or not is_app(kind)
  end
  local hopeless = has_ordinary_worker and find_hopeless_route(routes)
  return {
    table.concat(claim.ids), claim.attempts, get_all('call:', claim.ids), backlog, claim.running, claim.retried,
    hopeless and { hopeless.name, live_kinds() } or false,
  }
end

local function record_dispatcher(request, previous, kinds, worker_list)
  local recorded = previous and previous.kinds == request.kinds and previous.recorded or 0
  if recorded + KIND_TTL / 24 <= now then
    record_kinds(kinds)
    sweep_routes()
    recorded = now
  end
  set_record('dispatchers', caller, { number = request.number, kinds = request.kinds, recorded = recorded })
  if worker_list ~= '' then
    write('HSET', 'worker_lists', caller, worker_list)
  end
  for id, run_us in pairs(request.run_times) do
    if load_function(id) then
      write('HSET', 'run_times', id, run_us)
    end
  end
end

function operations.exchange()
  local request, worker_list = cjson.decode(next_text()), next_text()
  unwanted_results.revoked = next_result()
  unwanted_results.expired = next_result()
  local previous, kinds = get_record('dispatchers', caller), cjson.decode(request.kinds)
  -- A request from an abandoned connection can arrive after its replacement.
  if previous and previous.number >= request.number then
    return { 'superseded' }
  end
  ignore_memory_limit()
  record_dispatcher(request, previous, kinds, worker_list)
  local refused = apply_reports()
  expire_lease(now + request.patience)
  end_delays()
  rates.open_due_lanes()
  settle_dependents()
  unpin_inputs()
  trim.indexes()
  trim.contents(request.is_store_full)
  trim.receipts()
  -- The numbers differ after a lost reply, an expired lease, or a loss of writes in the store. The dispatcher must then
  -- compare its attempts with those of the store before it claims more.
  local reply
  if previous and previous.number == request.acknowledged then
    reply = { 'claimed', refused, claim_tasks(request, kinds) }
  else
    reply = { 'diverged', refused, held_attempts() }
  end
  local is_busy = call('EXISTS', 'held:' .. caller) == 1
  write('ZADD', 'leases', wall_time(now) + (is_busy and request.lease or request.idle_lease), caller)
  return reply, take_summary()
end
