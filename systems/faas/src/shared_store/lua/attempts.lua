-- The reports of a dispatcher about its attempts. Repeating a report after a lost reply has no further effect.
-- script.rs declares the names that other files use.
--
--   output:ID   string: the end of the output that a running task has printed

local RETRY_DELAY_MAX = 7 * 24 * 3600 * SECOND
-- See functions/retry_filter.rs. The service counts the retries in 16 bits.
local REQUESTED_DELAY_MAX, RETRIED_MAX = 365 * 24 * 3600 * SECOND, 65535

-- Whether an attempt can still decide its task. A task keeps its `holder` when it is requeued because a worker or a
-- service is unreachable, so the attempt stays open until the next one begins. An attempt with a higher number than
-- the store knows was either returned too early, or its claim was lost in a failover of the store.
local function is_open(task, attempt)
  if not task or HAS_ENDED[task.state] or task.state == 'waiting' then
    return false
  end
  return attempt > task.attempts or (attempt == task.attempts and task.holder ~= '')
end

local function is_held(task, attempt)
  return task and is_leased(task) and task.holder == caller and task.attempts == attempt
end

local function backoff(first, count, longest)
  return math.min(first * 2 ^ math.min(count, 20), longest)
end

-- Whether the task's function allows a retry after an exception with these classes. See functions/retry_filter.rs.
local function may_retry(task, classes)
  local called = classes ~= '' and load_function(task.function_id)
  if not called then
    return true
  end
  local is_class = {}
  for class in string.gmatch(classes, '[^\n]+') do
    is_class[class], is_class[string.match(class, '^.*%.(.*)') or class] = true, true
  end
  local function has_any(names)
    for name in string.gmatch(names, '[^\n]+') do
      if is_class[name] then
        return true
      end
    end
  end
  return (not called.retry_on or has_any(called.retry_on)) and not has_any(called.dont_retry_on or '')
end

-- Gives the next attempts other arguments. The payload follows the data and the inputs; see `write_call` in records.rs.
local function replace_payload(task, payload)
  local encoded = get_string('call:', task.id)
  local data_bytes, data_start = struct.unpack('<I4', encoded, 22)
  local inputs, inputs_start = struct.unpack('<I4', encoded, data_start + data_bytes)
  local replaced = string.sub(encoded, 1, inputs_start - 1 + inputs * ENCODED_INPUT_BYTES) .. payload
  delete_string('call:', task.id, #encoded)
  set_string('call:', task.id, replaced)
  task.call_bytes = task.call_bytes + #replaced - #encoded
  add(totals, 'task_bytes', #replaced - #encoded)
end

-- The results of revoked and of expired tasks, which each exchange supplies.
unwanted_results = {}

-- Cancels a task that must not start another attempt, and returns whether it has. See tasks/revocation.rs.
function cancel_if_unwanted(task)
  local extra = task.extra
  local reason = extra.is_revoked and 'revoked' or extra.expires_at and extra.expires_at <= now and 'expired'
  if reason then
    finish(task, 'cancelled', unwanted_results[reason])
    remind(now)
  end
  return reason
end

-- Each of these functions reads the rest of one report. It returns a reason if it refuses the report.
local reports = {}

function reports.started(task, attempt)
  if is_held(task, attempt) and task.extra.prefetched then
    set_prefetched(task, nil)
    save_task(task)
  end
end

function reports.result(task, attempt)
  local state, result = next_text(), next_result()
  local classes = state == 'failed' and next_text()
  local payload = classes and next_text()
  if not is_open(task, attempt) then
    return add(totals, 'all_late', 1)
  elseif result.data ~= '' and next(find_missing_data(result.data, {})) then
    return 'needs_data'
  end
  if is_leased(task) and not is_held(task, attempt) then
    notify('revoked', task.id)
  end
  task.attempts = attempt
  local extra = task.extra
  local retried = extra.retried or 0
  local requested_ms = classes and tonumber(string.match(classes, '^retry (%d+)$') or '')
  if requested_ms then
    if payload ~= '' then
      replace_payload(task, payload)
    end
    enqueue(task, now + math.min(requested_ms * SECOND / 1000, REQUESTED_DELAY_MAX))
  elseif state == 'failed' and retried < (extra.retries or 0) and may_retry(task, classes) then
    enqueue(task, now + backoff(extra.retry_delay or 0, retried, RETRY_DELAY_MAX))
  else
    return finish(task, state, result)
  end
  task.holder, extra.retried = '', math.min(retried + 1, RETRIED_MAX)
  add(totals, 'all_retried', 1)
  count_event(task, 'retried')
  local message = error_of(result)
  extra.last_error = string.sub(message, 1, char_boundary(message, limits.last_error_max, -1))
  cancel_if_unwanted(task)
end

-- The worker or its process was lost. `result` applies if this was the last attempt.
function reports.lost(task, attempt)
  local result, reason = next_result(), next_text()
  if is_held(task, attempt) then
    local lost = (task.extra.lost or 0) + 1
    task.extra.lost = lost
    add(totals, 'all_lost', 1)
    if lost >= limits.attempts_max then
      finish(task, 'dead', with_output(task, result))
    else
      add_incident('interrupted', task, reason)
      enqueue(task, now + backoff(limits.pause, lost - 1, limits.pause_max))
      cancel_if_unwanted(task)
    end
  end
end

-- The attempt has not started, so the next attempt reuses its number.
function reports.returned(task, attempt)
  if is_held(task, attempt) then
    enqueue(task)
    task.attempts, task.holder = attempt - 1, ''
    if task.extra.start then
      rates.undo_start(task)
    end
    cancel_if_unwanted(task)
  end
end

-- The dispatcher does not have the attempt, and cannot know whether it started.
function reports.abandoned(task, attempt)
  if is_held(task, attempt) then
    enqueue(task)
  end
end

-- The worker will resume the attempt with another dispatcher. Until then, a lease that nobody renews holds the task.
function reports.detached(task, attempt)
  if is_held(task, attempt) then
    dequeue(task)
    hold(task, attempt, 'detached:' .. caller)
    write('ZADD', 'leases', wall_time(now) + limits.resume_grace, task.holder)
  end
end

-- A worker has reconnected to the caller, and is still running the attempt.
function reports.resumed(task, attempt)
  if not is_open(task, attempt) then
    return 'revoked'
  elseif not is_leased(task) and concurrency_left(task.function_id) <= 0 then
    -- The number must not be reused, because the worker will report this attempt as cancelled.
    task.attempts, task.holder = attempt, caller
    save_task(task)
    return 'revoked'
  elseif not is_held(task, attempt) then
    dequeue(task)
    hold(task, attempt, caller)
  end
end

-- The dispatcher checks that it still holds the attempt. Unlike a worker, it cannot take it from another dispatcher.
function reports.kept(task, attempt)
  if task and is_leased(task) and task.holder ~= caller then
    return 'revoked'
  end
  return reports.resumed(task, attempt)
end

function reports.output(task, attempt)
  local offset, text = next_number(), next_text()
  -- The last output of a cancelled task arrives after the task has ended, once the worker has killed it.
  local is_cancelled = task and task.state == 'cancelled' and task.attempts == attempt
  if not is_held(task, attempt) and not is_cancelled then
    return
  end
  local key, window = 'output:' .. task.id, task.extra.output
  if not window or window.attempt ~= attempt or offset > window.stop then
    window = { attempt = attempt, stop = offset }
    call('DEL', key)
  end
  text = string.sub(text, window.stop - offset + 1)
  if call('APPEND', key, text) > 2 * limits.output_max then
    call('SET', key, call('GETRANGE', key, -limits.output_max, -1))
  end
  if is_cancelled then
    call('EXPIRE', key, OUTPUT_TTL_S)
  end
  window.stop = window.stop + #text
  task.extra.output = window
  save_task(task)
  notify('output', task.id)
end

-- Applies all reports, and returns the indexes of the refused ones.
function apply_reports()
  local refused = {}
  for index, id in ipairs(prefetch_tasks(split(next_text(), ID_LENGTH))) do
    local apply = reports[next_text()]
    if apply(load_task(id), next_number()) then
      refused[#refused + 1] = index - 1
    end
  end
  return refused
end
