-- How tasks end, and how long their results are kept.
--
--   ended     sorted set: the IDs of the results that may be evicted, by the time at which their TTL began
--   fetched   sorted set: those of them that a client has fetched
--   bulky     sorted set: those of them that refer to large data

local function make_evictable(task)
  write('ZADD', 'ended', task.ended == now and now_text or task.ended, task.id)
  if task.extra.data or task.extra.result_data then
    write('ZADD', 'bulky', task.ended, task.id)
  end
end

local function protect(id)
  write('ZREM', 'ended', id)
  write('ZREM', 'fetched', id)
  write('ZREM', 'bulky', id)
end

-- Frees everything that a task needs only in order to run.
local function release_call(task)
  delete_string('call:', task.id, task.call_bytes)
  add(function_uses[task.function_id], 'tasks', -1)
  add_references(task.extra.data or '', -1)
  task.call_bytes, task.extra.data = 0, nil
  if task.extra.waiting_for then
    call('UNLINK', 'awaited:' .. task.sequence)
    write('RPUSH', 'unpinning', task.sequence)
    remind(now)
  end
end

local function release_result(task)
  delete_string('result:', task.id, task.result_bytes)
  protect(task.id)
  add(totals, 'result_bytes', -(TASK_BYTES + task.call_bytes + task.result_bytes))
  add_references(task.extra.result_data or '', -1)
  task.ended, task.result_bytes, task.value_bytes, task.extra.result_data = 0, 0, 0, nil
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

-- Commits the result of a task that has not ended. No other function writes a result.
local function finish(task, state, result)
  dequeue(task)
  set_state(task, state)
  add(totals, 'all_' .. state, 1)
  add(totals, 'task_bytes', -(TASK_BYTES + task.call_bytes))
  set_string('result:', task.id, result.encoded)
  task.holder, task.ended, task.result_bytes, task.value_bytes = '', now, #result.encoded, result.value_bytes
  if result.data ~= '' then
    task.extra.result_data = result.data
    add_references(result.data, 1)
  end
  -- A client can retry a dead task.
  if state ~= 'dead' then
    release_call(task)
  end
  add(totals, 'result_bytes', TASK_BYTES + task.call_bytes + task.result_bytes)
  if task.extra.pins then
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

local function evict_result(id)
  local task = load_task(id)
  if not task then
    return protect(id)
  end
  release_result(task)
  if task.state == 'dead' then
    release_call(task)
  end
  set_state(task, nil)
  leave_group(task)
  write('ZREM', 'scope:' .. task.scope, id)
  delete_string('task:', id)
  delete_string('output:', id)
  tasks[id] = false
  add(totals, 'all_expired', 1)
end

-- At the limit on the number of results, fetched results go first only while they exceed `1 / FETCHED_PART` of it.
-- Otherwise each result would be evicted right after it is fetched, and its client could not use it as an input.
local FETCHED_PART = 16

-- Evicts results that have expired or exceed the limits. A full store also loses the results that have been fetched.
local function trim_results(is_store_full)
  for _ = 1, STEP do
    local oldest, since = lowest('ended')
    if not oldest then
      return
    end
    local count = call('ZCARD', 'ended')
    local victim
    if since + limits.result_ttl <= now then
      victim = oldest
    elseif totals.result_bytes > limits.bytes_max and count > 1 then
      victim = lowest('fetched') or oldest
    elseif count > limits.results_max then
      victim = call('ZCARD', 'fetched') > limits.results_max / FETCHED_PART and lowest('fetched') or oldest
    elseif is_store_full then
      victim = lowest('fetched')
    end
    if not victim then
      return remind(since + limits.result_ttl)
    end
    evict_result(victim)
  end
  remind(now)
end

-- Picks a result whose eviction may free data: one that its client has had time to download, or else the oldest. The
-- last result is kept while its client may still want it.
local function pick_bulky_result()
  local candidates = call('ZRANGE', 'bulky', 0, 15)
  for _, id in ipairs(candidates) do
    local fetched = call('ZSCORE', 'fetched', id)
    if fetched and fetched + DATA_GRACE <= now then
      return id
    end
  end
  return candidates[2] and candidates[1]
end

local function trim_data(is_store_full)
  for _ = 1, STEP do
    local id, since = lowest('unused_data')
    local at = id and since + ((is_store_full or is_data_full()) and 0 or limits.result_ttl) or math.huge
    if at <= now then
      remove_data(id)
    else
      local victim = is_data_full() and pick_bulky_result()
      if not victim then
        return remind(at)
      end
      evict_result(victim)
    end
  end
  remind(now)
end

local function result_without_value(task)
  return call('GETRANGE', 'result:' .. task.id, '0', digits(task.result_bytes - task.value_bytes - 1))
end

-- Returns the row of an ended task. A completed result that is larger than `inline_max`, or refers to data, is
-- returned without its value and does not count as fetched.
local function fetch_result(task, inline_max)
  local id, extra = task.id, task.extra
  if inline_max and task.state == 'completed' and (task.value_bytes > inline_max or extra.result_data) then
    return { id, task.state, result_without_value(task), false, 1 }
  end
  if not extra.pins and not group_of(task) then
    write('ZADD', 'fetched', now_text, id)
  end
  return { id, task.state, get_string('result:', id), extra.cause }
end

-- Returns a row for each of the tasks that has ended or does not exist, and for the others if the caller wants them.
function operations.results()
  local ids, wants_unfinished, inline_max = split(next_text(), ID_LENGTH), next_number() == 1, next_number()
  local rows, bytes = {}, 0
  ignore_memory_limit()
  for _, id in ipairs(prefetch_tasks(ids)) do
    if bytes < STEP_BYTES and (wants_unfinished or not is_unfinished(id)) then
      local task = load_task(id)
      local row = task and HAS_ENDED[task.state] and fetch_result(task, inline_max) or { id, task and task.state }
      rows[#rows + 1] = row
      bytes = bytes + #(row[3] or '')
    end
  end
  return rows
end

function operations.cancel()
  local ids, only_queued, result = split(next_text(), ID_LENGTH), next_number() == 1, next_result()
  local cancelled, known = {}, 0
  ignore_memory_limit()
  for _, id in ipairs(prefetch_tasks(ids)) do
    local task = load_task(id)
    known = known + (task and 1 or 0)
    if task and not HAS_ENDED[task.state] and not (only_queued and is_leased(task)) then
      if is_leased(task) then
        notify('revoked', id)
      end
      finish(task, 'cancelled', with_output(task, result))
      cancelled[#cancelled + 1] = id
      remind(now)
    end
  end
  return { known, table.concat(cancelled) }
end

function operations.retry()
  local task = load_task(next_text())
  if not task or task.state ~= 'dead' then
    return { task and 'not_dead' or 'unknown' }
  end
  require_memory()
  release_result(task)
  add(totals, 'task_bytes', TASK_BYTES + task.call_bytes)
  task.extra.lost, task.extra.retried = nil, nil
  enqueue(task)
  return { 'ok' }
end
