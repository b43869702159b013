-- Tasks that take the results of other tasks as inputs.
--
-- A task *pins* its inputs, so that their results are not evicted. The end of a task can affect any number of other
-- tasks, so the consequences are queued in the store, and any service works through them in steps. The lists are named
-- by sequence numbers, because a client may use a task's ID again once the task has been evicted.
--
--   inputs:SEQUENCE       list: the IDs of a task's inputs
--   awaited:SEQUENCE      sorted set: those of them that have not completed, by position
--   dependents:SEQUENCE   list: the ID and sequence number of each task that waits for this task
--   settling              list: the IDs of ended tasks that may still have dependents
--   unpinning             list: the sequence numbers of tasks that no longer need their inputs

-- A status shows at most this many inputs.
local LISTED_INPUTS_MAX = 100

-- The length of the text that `TaskResult::for_dependents` adds to an error, without the name of the function.
local CAUSE_BYTES = 59

-- Pins the inputs of a new task, and sets the number of inputs that it waits for. Returns the first failed input.
local function link_inputs(task, ids)
  local waiting_for, failed = 0, nil
  for _, id in ipairs(ids) do
    local input = load_task(id)
    write('RPUSH', 'inputs:' .. task.sequence, id)
    if HAS_ENDED[input.state] and not input.extra.pins then
      input.extra.fetched = protect(id, ended_bytes(input))
      set_size('pinned_bytes', id, ended_bytes(input))
    end
    input.extra.pins = (input.extra.pins or 0) + 1
    save_task(input)
    if input.state ~= 'completed' then
      waiting_for = waiting_for + 1
      call('ZADD', 'awaited:' .. task.sequence, 'NX', waiting_for, id)
      write('RPUSH', 'dependents:' .. input.sequence, task.id .. task.sequence)
      failed = failed or (HAS_ENDED[input.state] and input)
    end
  end
  task.extra.waiting_for = waiting_for
  task.extra.first_inputs = table.concat(ids, '', 1, math.min(#ids, LISTED_INPUTS_MAX))
  return failed
end

-- Removes the printed output from an encoded result. It follows two times, the error and the traceback.
local function without_output(encoded)
  local start, stop = nil, 17
  for _ = 1, 3 do
    start, stop = stop, stop + 4 + struct.unpack('<I4', encoded, stop)
  end
  return string.sub(encoded, 1, start - 1) .. struct.pack('<I4', 0) .. string.sub(encoded, stop)
end

-- Applies the end of `input` to a waiting task. Returns the number of bytes that were copied.
local function settle(task, input)
  if input.state == 'completed' then
    task.extra.waiting_for = task.extra.waiting_for - 1
    write('ZREM', 'awaited:' .. task.sequence, input.id)
    save_task(task)
    if task.extra.waiting_for == 0 then
      enqueue(task, task.extra.not_before)
    end
    return 0
  end
  local extra, encoded = task.extra, get_string('result:', input.id)
  encoded = encoded and without_output(encoded) or ''
  extra.cause = input.extra.cause or { input.id, function_name(input.function_id) }
  extra.lasting_bytes = (extra.lasting_bytes or 0) + CAUSE_BYTES + #extra.cause[2]
  finish(task, 'failed', { encoded = encoded, value_bytes = input.value_bytes, data = input.extra.result_data or '' })
  return #encoded
end

-- Fails new tasks that have a failed input, given as pairs. If that copies too much, the rest fail in later runs.
local function settle_new_tasks(pairs_to_settle)
  local bytes = 0
  for _, pair in ipairs(pairs_to_settle) do
    if bytes < STEP_BYTES then
      bytes = bytes + settle(pair.task, pair.input)
    else
      write('RPUSH', 'settling', pair.input.id)
    end
    remind(now)
  end
end

local function settle_dependents()
  local bytes = 0
  for _ = 1, STEP do
    local id = call('LINDEX', 'settling', '0')
    if not id then
      return
    end
    -- If the input has been retried, its remaining dependents keep waiting.
    local input = load_task(id)
    local entry = input and HAS_ENDED[input.state] and call('LPOP', 'dependents:' .. input.sequence)
    local task = entry and load_task(string.sub(entry, 1, ID_LENGTH))
    if not entry then
      call('LPOP', 'settling')
    elseif task and task.state == 'waiting' and entry == task.id .. task.sequence then
      bytes = bytes + settle(task, input)
      if bytes >= STEP_BYTES then
        break
      end
    end
  end
  remind(now)
end

local function unpin(input)
  input.extra.pins = input.extra.pins > 1 and input.extra.pins - 1 or nil
  save_task(input)
  if not input.extra.pins then
    call('UNLINK', 'dependents:' .. input.sequence)
    if HAS_ENDED[input.state] then
      set_size('pinned_bytes', input.id, 0)
      make_evictable(input)
    end
  end
end

local function unpin_inputs()
  for _ = 1, STEP do
    local sequence = call('LINDEX', 'unpinning', '0')
    if not sequence then
      return
    end
    local id = call('LPOP', 'inputs:' .. sequence)
    local input = id and load_task(id)
    if not id then
      call('LPOP', 'unpinning')
    elseif input and input.extra.pins then
      unpin(input)
    end
  end
  remind(now)
end

-- Returns the results of the first tasks of a list, without marking them as fetched.
function operations.inputs()
  local results, bytes = {}, 0
  for index, id in ipairs(split(next_text(), ID_LENGTH)) do
    results[index] = get_string('result:', id)
    bytes = bytes + #(results[index] or '')
    if bytes >= STEP_BYTES then
      break
    end
  end
  return results
end
