-- Accepts either all calls of a request or none of them.
--
--   receipts        hash: idempotency key -> the receipt, from which the service derives the IDs of the tasks
--   receipt_times   sorted set: idempotency keys by the time of their first use

local RECEIPT_TTL = 24 * 3600 * SECOND
local RECEIPTS_MAX = 1000000

function trim.receipts()
  if totals.receipts == 0 then
    return
  end
  for _ = 1, STEP do
    local key, since = lowest('receipt_times')
    if not key or (kept_until(since, RECEIPT_TTL) > now and totals.receipts <= RECEIPTS_MAX) then
      return
    end
    call('ZREM', 'receipt_times', key)
    write('HDEL', 'receipts', key)
    add(totals, 'receipts', -1)
  end
  remind(now)
end

local NO_OPTIONS = {}

-- Whether the version of a function's ID is 8. See apps.rs.
local function is_app_function(id)
  return string.sub(id, 15, 15) == '8'
end

-- Whether a call cannot be a repetition of an existing task. See `Functions::are_different`.
local function is_other_task(task, function_id)
  local called, earlier = load_function(function_id), load_function(task.function_id)
  return called and (called.scope ~= task.scope or earlier and qualifier(earlier) ~= qualifier(called))
end

-- Reads the calls, and returns those whose task does not exist yet, their IDs, their inputs that do not exist, and an
-- ID that belongs to another task. For an application, a sandboxed input does not exist.
local function read_new_calls()
  local calls, ids, is_new, unknown, taken = {}, {}, {}, {}, nil
  for _, id in ipairs(prefetch_tasks(split(next_text(), ID_LENGTH))) do
    local function_id, encoded, options = next_text(), next_text(), next_text()
    if packed_tasks[id] then
      taken = taken or is_other_task(load_task(id), function_id) and id
    elseif not is_new[id] then
      options = options == '' and NO_OPTIONS or cjson.decode(options)
      local inputs = options.inputs or NO_OPTIONS
      for _, input in ipairs(inputs) do
        local stored = not is_new[input] and load_task(input)
        local is_usable = stored and (is_app_function(stored.function_id) or not is_app_function(function_id))
        if not is_new[input] and not is_usable then
          unknown[#unknown + 1] = input
        end
      end
      local bytes = #encoded - ENCODED_CALL_BYTES + #inputs * (INPUT_BYTES - ENCODED_INPUT_BYTES)
      is_new[id], ids[#ids + 1] = true, id
      calls[#ids] = { id = id, function_id = function_id, encoded = encoded, options = options, bytes = bytes }
    end
  end
  return calls, ids, unknown, taken
end

-- Returns a refusal if the calls lack something or exceed a limit. The checks have the order of `check_calls` in
-- api/submissions/part.rs.
local function check_calls(calls, ids, unknown_inputs)
  local missing, bytes, refusal = {}, 0, nil
  for index, is_function in ipairs(get_fields('HMGET', 'functions', ids)) do
    local new = calls[index]
    bytes = bytes + new.bytes
    if new.options.data then
      find_missing_data(new.options.data, missing)
    end
    if not load_function(new.function_id) then
      refusal = refusal or { 'unknown_function', new.function_id }
    elseif is_function then
      refusal = refusal or { 'id_of_function', new.id }
    end
  end
  if next(missing) then
    refusal = { 'missing_data' }
    for id in pairs(missing) do
      refusal[#refusal + 1] = id
    end
  end
  if refusal then
    return refusal
  elseif bytes > limits.bytes_max then
    return { 'too_large', bytes }
  elseif totals.waiting + totals.delayed + totals.queued + totals.running + #calls > limits.tasks_max then
    return { 'tasks_max' }
  elseif totals.task_bytes + math.max(0, totals.pinned_bytes - limits.bytes_max) + bytes > limits.bytes_max then
    return { 'bytes_max' }
  elseif #unknown_inputs > 0 then
    return is_app_function(calls[1].function_id) and { 'foreign_input' }
      or { 'unknown_inputs', table.concat(unknown_inputs) }
  end
end

-- Creates a task. If one of its inputs has failed, adds the task and that input to `doomed`.
local function accept(new, doomed)
  local options = new.options
  local task = {
    id = new.id, sequence = next_sequence(), function_id = new.function_id,
    scope = load_function(new.function_id).scope, attempts = 0, holder = '', accepted = now, sent = 0, ended = 0,
    call_bytes = new.bytes, result_bytes = 0, value_bytes = 0,
    extra = options == NO_OPTIONS and {} or {
      priority = options.priority, data = options.data, retries = options.retries,
      retry_delay = options.retry_delay, not_before = options.delay and now + options.delay,
      expires_at = options.expires and now + options.expires, ignores_result = options.ignores_result,
    },
  }
  task.extra.is_revoked = new.is_revoked or nil
  tasks[task.id] = task
  set_string('call:', task.id, new.encoded)
  write('ZADD', 'scope:' .. task.scope, task.sequence, task.id)
  add(function_uses[task.function_id], 'tasks', 1)
  add(totals, 'task_bytes', TASK_BYTES + task.call_bytes)
  add_references(options.data or '', 1)
  if options.group then
    join_group(task, options.group)
  end
  if options.inputs then
    local failed = link_inputs(task, options.inputs)
    doomed[#doomed + 1] = failed and { task = task, input = failed } or nil
    task.extra.lasting_bytes = #options.inputs * INPUT_BYTES
  end
  if (task.extra.waiting_for or 0) > 0 then
    set_state(task, 'waiting')
  else
    enqueue(task, task.extra.not_before)
  end
end

function operations.submit()
  local key, receipt = next_text(), next_text()
  local known = key ~= '' and call('HGET', 'receipts', key)
  if known then
    return { 'ok', known }
  end
  local calls, ids, unknown_inputs, taken = read_new_calls()
  local refusal = taken and { 'id_of_other_task', taken } or #calls > 0 and check_calls(calls, ids, unknown_inputs)
  if refusal then
    return refusal
  elseif #calls > 0 then
    require_memory()
  else
    ignore_memory_limit()
  end
  local doomed, used = {}, {}
  local revoked_until = totals.revoked_until > now and get_fields('ZMSCORE', 'revoked', ids)
  for index, new in ipairs(calls) do
    new.is_revoked = revoked_until and tonumber(revoked_until[index] or 0) > now
    accept(new, doomed)
    used[new.function_id] = next_time()
  end
  add(totals, 'all_accepted', #calls)
  for id, time in pairs(used) do
    write('ZADD', 'function_use', digits(time), id)
  end
  settle_new_tasks(doomed)
  if key ~= '' then
    write('HSET', 'receipts', key, receipt)
    write('ZADD', 'receipt_times', now, key)
    add(totals, 'receipts', 1)
  end
  return { 'ok', receipt }
end
