-- How tasks end. A result is either *pinned* as the input of another task, or evictable.
--
--   ended     sorted set: the IDs of the evictable results, by the time at which their TTL began
--   fetched   sorted set: those of them that a client has fetched, by the time of the latest fetch
--   bulky     sorted set: those of them that refer to large data
--   pinned_bytes, large_bytes   sorted sets: the IDs of the pinned results, and of the large results, by size
--   revoked   sorted set: the IDs that were revoked while no task had them, by the time until which that applies

-- See `LARGE_RESULT_BYTES` in persistence/data.rs.
local LARGE_RESULT_BYTES = 1024 * 1024

-- Returns the size that counts towards the limit on results.
local function ended_bytes(task)
  return TASK_BYTES + task.call_bytes + task.result_bytes - (task.extra.large_bytes or 0)
end

local function count_result(task, sign)
  add(totals, 'result_bytes', sign * (TASK_BYTES + task.call_bytes + task.result_bytes))
  if task.extra.large_bytes then
    set_size('large_bytes', task.id, sign > 0 and task.extra.large_bytes or 0)
  end
end

local function make_evictable(task)
  local id, extra = task.id, task.extra
  write('ZADD', 'ended', digits(task.ended), id)
  if extra.data or extra.result_data or extra.large_bytes then
    write('ZADD', 'bulky', task.ended, id)
  end
  if extra.fetched then
    write('ZADD', 'fetched', extra.fetched, id)
    add_size('fetched_bytes', ended_bytes(task))
    extra.fetched = nil
  end
end

-- Reverses `make_evictable`. Returns when the result was fetched, if it was.
local function protect(id, bytes)
  write('ZREM', 'ended', id)
  write('ZREM', 'bulky', id)
  local fetched = call('ZSCORE', 'fetched', id)
  if fetched then
    write('ZREM', 'fetched', id)
    add_size('fetched_bytes', -(bytes or 0))
    return tonumber(fetched)
  end
end

local function delete_call(task)
  delete_string('call:', task.id, task.call_bytes + ENCODED_CALL_BYTES)
  task.call_bytes = task.extra.lasting_bytes or 0
end

-- Allows the eviction of a task's function, large arguments and inputs.
local function release_call(task)
  add(function_uses[task.function_id], 'tasks', -1)
  add_references(task.extra.data or '', -1)
  task.extra.data = nil
  if task.extra.waiting_for then
    call('UNLINK', 'awaited:' .. task.sequence)
    write('RPUSH', 'unpinning', task.sequence)
    remind(now)
  end
end

local function release_result(task)
  delete_string('result:', task.id, task.result_bytes)
  if task.extra.pins then
    set_size('pinned_bytes', task.id, 0)
  else
    protect(task.id, ended_bytes(task))
  end
  count_result(task, -1)
  add_references(task.extra.result_data or '', -1)
  task.ended, task.result_bytes, task.value_bytes = 0, 0, 0
  task.extra.result_data, task.extra.large_bytes, task.extra.fetched = nil, nil, nil
end

local function next_result()
  return { encoded = next_text(), value_bytes = next_number(), data = next_text() }
end

-- How many seconds the live output is kept after the end of its task, for clients that are still following it.
local OUTPUT_TTL_S = 300

-- Moves `length` in the direction of `step`, until that many bytes of `text` end between two UTF-8 characters.
local function char_boundary(text, length, step)
  while length > 0 and length < #text and math.floor(string.byte(text, length + 1) / 64) == 2 do
    length = length + step
  end
  return length
end

-- Adds the task's live output to a result that a service wrote without any. See `OutputWindow::shortened`.
local function with_output(task, result)
  local window = task.extra.output
  if not window or window.attempt ~= task.attempts then
    return result
  end
  local text = call('GETRANGE', 'output:' .. task.id, -limits.output_max, -1)
  local start = window.stop - #text
  if start > 0 or #text > 2 * limits.output_head then
    local head = start == 0 and char_boundary(text, limits.output_head, -1) or 0
    local tail = char_boundary(text, math.max(#text - limits.output_head, 0), 1)
    local note = string.format('\n[... %.0f bytes left out ...]\n', start + tail - head)
    text = string.sub(text, 1, head) .. note .. string.sub(text, tail + 1)
  end
  -- The record begins with two times of 8 bytes. The error, the traceback and the output follow, each after its length.
  local before = 16
  for _ = 1, 2 do
    local a, b, c = string.byte(result.encoded, before + 1, before + 3)
    before = before + 4 + a + 256 * b + 65536 * c
  end
  local field = string.char(#text % 256, math.floor(#text / 256), 0, 0) .. text
  local encoded = string.sub(result.encoded, 1, before) .. field .. string.sub(result.encoded, before + 5)
  return { encoded = encoded, value_bytes = result.value_bytes, data = result.data }
end

-- The failed and interrupted tasks of this run, which the caller logs. See failure_log.rs.
local incidents = {}

local function add_incident(kind, task, cause)
  incidents[#incidents + 1] = { kind, task.id, function_name(task.function_id), cause }
end

-- For each function ID, the tasks that this run has ended, by state, and those that it has `retried`. See counts_by_name.rs.
local function_events = {}

local function count_event(task, event)
  local counts = function_events[task.function_id] or setmetatable({ name = function_name(task.function_id) }, ZERO_BY_DEFAULT)
  function_events[task.function_id] = counts
  add(counts, event, 1)
end

local function error_of(result)
  -- The error follows two times of 8 bytes and its own length.
  local length = #result.encoded >= 20 and struct.unpack('<I4', result.encoded, 17) or 0
  return string.sub(result.encoded, 21, 20 + length)
end

-- Commits the result of a task that has not ended. No other function writes a result.
local function finish(task, state, result)
  if state == 'failed' or state == 'dead' then
    local cause = task.extra.cause
    local origin = cause and 'input task ' .. cause[1] .. ' (' .. cause[2] .. ') failed: ' or ''
    add_incident('failed', task, origin .. error_of(result))
  end
  task.extra.last_error = nil
  dequeue(task)
  set_state(task, state)
  add(totals, 'all_' .. state, 1)
  count_event(task, state)
  add(totals, 'task_bytes', -(TASK_BYTES + task.call_bytes))
  set_string('result:', task.id, result.encoded)
  task.holder, task.ended, task.result_bytes, task.value_bytes = '', next_time(), #result.encoded, result.value_bytes
  if result.data ~= '' then
    task.extra.result_data = result.data
    add_references(result.data, 1)
  end
  -- See `TaskResult::allows_retry`.
  if state == 'failed' and not task.extra.cause then
    task.extra.retry_data = task.extra.data or ''
  elseif state ~= 'dead' then
    delete_call(task)
  end
  if state ~= 'dead' then
    release_call(task)
  end
  if task.value_bytes >= LARGE_RESULT_BYTES and task.value_bytes <= limits.data_max then
    task.extra.large_bytes = task.value_bytes
  end
  count_result(task, 1)
  if state == 'completed' and task.extra.ignores_result and not group_of(task) then
    task.extra.fetched = next_time()
  end
  if task.extra.pins then
    set_size('pinned_bytes', task.id, ended_bytes(task))
    write('RPUSH', 'settling', task.id)
    remind(now)
  else
    make_evictable(task)
  end
  if task.extra.output then
    call('EXPIRE', 'output:' .. task.id, OUTPUT_TTL_S)
  end
  notify('ended', task.id)
end

local function result_without_value(task)
  return call('GETRANGE', 'result:' .. task.id, '0', digits(task.result_bytes - task.value_bytes - 1))
end

-- Returns the row of an ended task. A completed result that is larger than `inline_max`, or refers to data, is
-- returned without its value and does not count as fetched. Other results are added to `fetched`, unless they belong
-- to a group.
local function fetch_result(task, inline_max, fetched)
  local id, extra = task.id, task.extra
  if inline_max and task.state == 'completed' and (task.value_bytes > inline_max or extra.result_data) then
    return { id, task.state, result_without_value(task), false, 1 }
  end
  if not group_of(task) then
    fetched[#fetched + 1] = id
  end
  return { id, task.state, get_string('result:', id), extra.cause }
end

local function mark_fetched(ids)
  local is_counted = {}
  for index, previous in ipairs(get_fields('ZMSCORE', 'fetched', ids)) do
    local task = load_task(ids[index])
    if task.extra.pins then
      task.extra.fetched = next_time()
      save_task(task)
    else
      write('ZADD', 'fetched', digits(next_time()), task.id)
      add_size('fetched_bytes', (previous or is_counted[task]) and 0 or ended_bytes(task))
      is_counted[task] = true
    end
  end
end

-- Returns a row for each of the tasks that has ended or does not exist, and for the others if the caller wants them.
function operations.results()
  local ids, wants_unfinished, inline_max = split(next_text(), ID_LENGTH), next_number() == 1, next_number()
  local rows, bytes, fetched = {}, 0, {}
  ignore_memory_limit()
  for _, id in ipairs(prefetch_tasks(ids)) do
    if bytes < STEP_BYTES and (wants_unfinished or not is_unfinished(id)) then
      local task = load_task(id)
      local has_ended = task and HAS_ENDED[task.state]
      local row = has_ended and fetch_result(task, inline_max, fetched) or { id, task and shown_state(task) }
      rows[#rows + 1] = row
      bytes = bytes + #(row[3] or '')
    end
  end
  mark_fetched(fetched)
  return rows
end

-- Makes a revocation apply to later submissions. See tasks/revocation.rs.
local function remember_revoked(ids)
  totals.revoked_until = now + limits.revoked_ids_ttl
  for _, id in ipairs(ids) do
    write('ZADD', 'revoked', digits(totals.revoked_until), id)
  end
  call('ZREMRANGEBYSCORE', 'revoked', '-inf', digits(now))
  call('ZREMRANGEBYRANK', 'revoked', '0', digits(-limits.revoked_ids_max - 1))
  call('EXPIRE', 'revoked', digits(limits.revoked_ids_ttl / SECOND))
end

function operations.cancel()
  local ids, kind, result = split(next_text(), ID_LENGTH), next_text(), next_result()
  local cancelled, unknown = {}, {}
  ignore_memory_limit()
  for _, id in ipairs(prefetch_tasks(ids)) do
    local task = load_task(id)
    unknown[#unknown + 1] = not task and id or nil
    if task and is_leased(task) and kind == 'revoke' then
      task.extra.is_revoked = true
      save_task(task)
    elseif task and not HAS_ENDED[task.state] and not (kind == 'queued' and is_leased(task)) then
      if is_leased(task) then
        notify('revoked', id)
      end
      finish(task, 'cancelled', with_output(task, result))
      cancelled[#cancelled + 1] = id
      remind(now)
    end
  end
  if kind == 'revoke' and #unknown > 0 then
    remember_revoked(unknown)
  end
  return { #ids - #unknown, table.concat(cancelled) }
end
