-- A client's retry of a failed or dead task. See `Store::retry`.

-- Returns the IDs of a call's inputs, and whether the call has a payload. See `write_call` in records.rs.
local function read_call(encoded)
  local data_bytes, data_start = struct.unpack('<I4', encoded, 22)
  local count, at = struct.unpack('<I4', encoded, data_start + data_bytes)
  local id_format, ids = string.gsub('bbbb-bb-bb-bb-bbbbbb', 'b', '%%02x'), {}
  for index = 1, count do
    ids[index] = string.format(id_format, string.byte(encoded, at, at + ENCODED_INPUT_BYTES - 1))
    at = at + ENCODED_INPUT_BYTES
  end
  return ids, at <= #encoded
end

-- Returns the inputs of a failed task, or nothing if the store lacks anything that the task needs.
local function inputs_if_complete(task)
  local encoded = task.extra.retry_data and get_string('call:', task.id)
  if not encoded or not load_function(task.function_id) or next(find_missing_data(task.extra.retry_data, {})) then
    return
  end
  local ids, has_payload = read_call(encoded)
  for _, id in ipairs(prefetch_tasks(ids)) do
    local input = load_task(id)
    if not input or input.state ~= 'completed' then
      return
    end
  end
  return has_payload and ids
end

-- Reverses `release_call`.
local function hold_call(task, inputs)
  local data = task.extra.retry_data
  task.extra.data, task.extra.retry_data = data ~= '' and data or nil, nil
  add_references(data, 1)
  add(function_uses[task.function_id], 'tasks', 1)
  if #inputs > 0 then
    -- `unpin_inputs` may not have released all of the earlier pins yet.
    local pinned = call('LRANGE', 'inputs:' .. task.sequence, 0, -1)
    call('DEL', 'inputs:' .. task.sequence)
    call('LREM', 'unpinning', 0, task.sequence)
    link_inputs(task, inputs)
    for _, id in ipairs(pinned) do
      unpin(load_task(id))
    end
  end
end

function operations.retry()
  local task = load_task(next_text())
  if not task then
    return { 'unknown' }
  end
  local inputs = inputs_if_complete(task)
  if not inputs and task.state ~= 'dead' then
    return { 'not_retriable' }
  end
  require_memory()
  release_result(task)
  if inputs then
    hold_call(task, inputs)
  end
  add(totals, 'task_bytes', TASK_BYTES + task.call_bytes)
  task.extra.lost, task.extra.retried, task.extra.is_revoked, task.extra.expires_at = nil, nil, nil, nil
  enqueue(task)
  return { 'ok' }
end
