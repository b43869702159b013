-- Read-only operations: the status and output of a task, and listings. A listing returns one page, and a cursor that is
-- '0' after the last page.

-- A description includes this many bytes of the result, which begins with the run times and the error.
local RESULT_HEAD_BYTES = 4100

local function describe_task(task)
  local head = HAS_ENDED[task.state] and call('GETRANGE', 'result:' .. task.id, 0, RESULT_HEAD_BYTES)
  local delayed_until = task.state == 'delayed' and tonumber(call('ZSCORE', 'delayed', task.id))
  return {
    task.id, shown_state(task), head or false, task.extra.cause or false, task.function_id, function_name(task.function_id),
    task.attempts, wall_time(task.accepted), wall_time(task.sent), wall_time(task.ended),
    group_of(task) and task.extra.group_name or false,
    wall_time(now), delayed_until and wall_time(delayed_until) or false,
    task.extra.retried or 0, task.extra.last_error,
  }
end

function operations.status()
  local task = load_task(next_text())
  if not task then
    return {}
  end
  local called = not HAS_ENDED[task.state] and not is_leased(task) and load_function(task.function_id)
  local is_limited = called and task.state == 'queued'
    and (concurrency_left(task.function_id) <= 0 or called.interval and rates.left(called) <= 0)
  return {
    describe_task(task),
    task.extra.first_inputs or '',
    table.concat(call('ZRANGE', 'awaited:' .. task.sequence, 0, LISTED_INPUTS_MAX - 1)),
    called and { route_of(called, task.extra.level or 0), live_kinds() } or false,
    is_limited and called.concurrency or false,
    is_limited and called.rate_limit or '',
  }
end

function operations.payload_end()
  local task, bytes = load_task(next_text()), next_number()
  return task and { shown_state(task), string.sub(get_string('call:', task.id) or '', -bytes) } or {}
end

function operations.unfinished_call()
  local task = load_task(next_text())
  return task and { 1, not HAS_ENDED[task.state] and get_string('call:', task.id) } or {}
end

function operations.output()
  local task, attempt, offset = load_task(next_text()), next_number(), next_number()
  if not task then
    return {}
  end
  local result = HAS_ENDED[task.state] and result_without_value(task)
  local window = task.extra.output
  if window and call('EXISTS', 'output:' .. task.id) == 1 then
    local seen = (attempt == 0 or attempt == window.attempt) and offset or 0
    local unread = math.min(window.stop - seen, limits.output_max)
    window = { window.attempt, window.stop, unread > 0 and call('GETRANGE', 'output:' .. task.id, -unread, -1) or '' }
  else
    window = false
  end
  return { { task.id, shown_state(task), result or false, task.extra.cause }, task.attempts, window }
end

-- Returns the `count` newest IDs below the sequence number `before` in any of the sorted sets, with their numbers.
local function newest(keys, before, count)
  local entries = {}
  for _, key in ipairs(keys) do
    local found = call('ZREVRANGEBYSCORE', key, before, '-inf', 'WITHSCORES', 'LIMIT', 0, count)
    for index = 1, #found, 2 do
      entries[#entries + 1] = { id = found[index], sequence = tonumber(found[index + 1]) }
    end
  end
  table.sort(entries, function(one, other) return one.sequence > other.sequence end)
  return { unpack(entries, 1, math.min(count, #entries)) }
end

local function count_states(counts, states)
  local count = 0
  for _, state in ipairs(states) do
    count = count + counts[state]
  end
  return count
end

-- Returns the smallest index that has all matching tasks, its size, and the number of matching tasks. That number is
-- `nil` if it can only be found by a scan.
local function plan_listing(states, is_wanted, scopes)
  local shown = shown_counts()
  local keys, size, count = {}, count_states(totals, states), count_states(shown, states)
  for index, state in ipairs(states) do
    keys[index] = 'state:' .. state
  end
  if is_wanted.queued and not is_wanted.running and shown.running < totals.running then
    keys[#keys + 1], size = 'state:running', size + totals.running
  end
  for _, scope in ipairs(scopes) do
    local members = count_states(scope_counts[scope], STATES)
    count = math.min(count, count_states(shown_counts(scope), states))
    if members < size then
      keys, size = { 'scope:' .. scope }, members
    end
  end
  return keys, size, (#scopes < 2 or count == 0) and count or nil
end

-- Lists tasks, newest first. `found` is the number of matches on earlier pages.
function operations.tasks()
  local cursor, found, limit = next_text(), next_number(), next_number()
  local states, name, group_name = next_list(next_text), next_text(), next_text()
  local scope, group = name ~= '' and name_scope(name), group_name ~= '' and get_record('groups', group_name)
  if group_name ~= '' and not group then
    return { '0', found, {} }
  end
  local scopes, is_wanted, rows = { scope or nil }, {}, {}
  scopes[#scopes + 1] = group and group.scope or nil
  for _, state in ipairs(states) do
    is_wanted[state] = true
  end
  local keys, size, count = plan_listing(states, is_wanted, scopes)
  local page = size == count and math.max(1, math.min(STEP, limit - found)) or STEP
  local entries = newest(keys, cursor == '0' and '+inf' or '(' .. cursor, page)
  for _, entry in ipairs(entries) do
    local task = load_task(entry.id)
    local is_match = task and is_wanted[shown_state(task)] and (not scope or task.scope == scope)
    if is_match and (not group or task.extra.group == group.scope) then
      found = found + 1
      rows[#rows + 1] = found <= limit and describe_task(task) or nil
    end
    if count and found >= math.min(count, limit) then
      return { '0', count, rows }
    end
  end
  if #entries < page then
    return { '0', count or found, rows }
  end
  return { digits(entries[page].sequence), found, rows }
end

local function list_records(key, describe)
  local cursor, found, limit = next_text(), next_number(), next_number()
  local page, rows = call('HSCAN', key, cursor, 'COUNT', STEP), {}
  for index = 1, #page[2], 2 do
    rows[#rows + 1] = describe(page[2][index], cmsgpack.unpack(page[2][index + 1]))
  end
  return { found + #rows < limit and page[1] or '0', found + #rows, rows }
end

function operations.groups()
  return list_records('groups', describe_group)
end

function operations.names()
  return list_records('functions', function(_, listed)
    return describe_group(listed.name, { scope = listed.scope })
  end)
end

function operations.functions()
  return list_records('functions', function(id, listed)
    return { id, listed.description, tonumber(call('HGET', 'run_times', id) or '') }
  end)
end
