-- The records of tasks, and the indexes that follow their states.
--
-- A *scope* is a set of tasks that can be counted and listed: those of one function name, or those of one group.
--
--   task:ID        string: the record, see `pack_task`
--   call:ID        string: the call, in the service's encoding, for as long as the task may run
--   result:ID      string: the result, in the service's encoding, which ends with the pickled value
--   state:STATE    sorted set: task IDs by sequence number
--   scope:SCOPE    sorted set: task IDs by sequence number
--   counts:SCOPE   hash: state -> number of tasks
--   prefetched:f   sorted set: the IDs of the prefetched tasks, by the `scope_score` of their function name
--   prefetched:g   sorted set: those of them that have a group, by the `scope_score` of the group

local STATES = { 'queued', 'delayed', 'waiting', 'running', 'completed', 'failed', 'cancelled', 'dead' }
local HAS_ENDED = { completed = true, failed = true, cancelled = true, dead = true }

-- The sizes that count towards the limits are those of tasks/task.rs: the approximate overhead of a task, and of each
-- of its inputs. A task's `call_bytes` omits the fixed fields of the encoded call, and its 16 bytes for each input.
local TASK_BYTES, INPUT_BYTES = 400, 200
local ENCODED_CALL_BYTES, ENCODED_INPUT_BYTES = 29, 16

-- The fields that every task has: five strings and seven numbers.
local RECORD = '<sssssddddddd'

-- `extra` holds the fields that most tasks lack:
--
--   priority, retries, retry_delay, not_before   the options of the call
--   expires_at, ignores_result                   further options
--   is_revoked               whether a client has revoked the task while it was on a worker, or before its submission
--   last_error               the start of the error that has caused the latest retry
--   prefetched               the holder, while the task is leased but has not started
--   level                    a part of the lane of a task that release 0.1.6 or earlier has stored, see queue.lua
--   data, result_data        the concatenated IDs of large data
--   retry_data               the former `data` of a failed task that has kept its call; it holds no references
--   group, group_name        the scope and the name of the group
--   lost, retried            the numbers of attempts that were lost, and that raised an exception
--   start                    the latest start under a rate limit, see rates.lua
--   waiting_for              the number of unfinished inputs, if the task has inputs
--   first_inputs             the concatenated IDs of the inputs that a status shows
--   pins                     the number of tasks that need this task's result
--   fetched                  when the result was last fetched, if it is pinned
--   lasting_bytes            the part of `call_bytes` that still counts once the call has been deleted
--   large_bytes              the size of the value, if it counts as large data
--   cause                    the ID and function name of the failed task that kept this task from running
--   output                   the position of the live output
local function pack_task(task)
  local extra = next(task.extra) and cmsgpack.pack(task.extra) or ''
  return struct.pack(
    RECORD, task.state, task.sequence, task.function_id, task.scope, task.holder, task.attempts,
    task.accepted, task.sent, task.ended, task.call_bytes, task.result_bytes, task.value_bytes
  ) .. extra
end

local function unpack_task(id, packed)
  local state, sequence, function_id, scope, holder, attempts, accepted, sent, ended, call_bytes, result_bytes,
    value_bytes, rest = struct.unpack(RECORD, packed)
  return {
    id = id, state = state, sequence = sequence, function_id = function_id, scope = scope, holder = holder,
    attempts = attempts, accepted = accepted, sent = sent, ended = ended, call_bytes = call_bytes,
    result_bytes = result_bytes, value_bytes = value_bytes,
    extra = rest <= #packed and cmsgpack.unpack(string.sub(packed, rest)) or {},
  }
end

-- The tasks that this run has used, with `false` for a task that does not exist, and those that it has changed.
local tasks, changed_tasks = {}, {}
-- The records that `prefetch_tasks` has read.
local packed_tasks = {}

local function prefetch_tasks(ids)
  for index, packed in ipairs(get_all('task:', ids)) do
    packed_tasks[ids[index]] = packed
  end
  return ids
end

local function load_task(id)
  local task = tasks[id]
  if task == nil then
    local packed = packed_tasks[id]
    if packed == nil then
      packed = call('GET', 'task:' .. id)
    end
    task = packed and unpack_task(id, packed)
    tasks[id] = task
  end
  return task
end

local function save_task(task)
  changed_tasks[task.id] = task
end

-- Whether a prefetched task exists and has not ended. This is much cheaper than loading the task.
local function is_unfinished(id)
  local packed = packed_tasks[id]
  return packed and not HAS_ENDED[struct.unpack('s', packed)]
end

local function flush_tasks()
  for id, task in pairs(changed_tasks) do
    set_string('task:', id, pack_task(task))
  end
end

local scope_counts = counters_by_name('counts:')

-- A *prefetched* task waits on a worker. Clients see it as queued, but it is stored as running, with a flag. The
-- flag names the holder, so a stale one that release 0.1.2 has left has no effect.
local function is_prefetched(task)
  return task.state == 'running' and task.extra.prefetched == task.holder
end

local function shown_state(task)
  return is_prefetched(task) and 'queued' or task.state
end

-- Reads up to 13 digits of a scope as a hexadecimal number, which a score can represent exactly.
local function scope_score(scope)
  return tonumber(string.sub(scope, 2, 14), 16)
end

-- Marks a task as prefetched by `holder`, or removes the mark if `holder` is `nil`.
local function set_prefetched(task, holder)
  local extra = task.extra
  if holder then
    write('ZADD', 'prefetched:f', digits(scope_score(task.scope)), task.id)
    if extra.group then
      write('ZADD', 'prefetched:g', digits(scope_score(extra.group)), task.id)
    end
  elseif extra.prefetched then
    write('ZREM', 'prefetched:f', task.id)
    if extra.group then
      write('ZREM', 'prefetched:g', task.id)
    end
  end
  extra.prefetched = holder
end

-- Returns the number of tasks in each state as clients see them, for a scope or else for the whole store.
local function shown_counts(scope)
  local counts, prefetched = scope and scope_counts[scope] or totals, 0
  if counts.running > 0 and scope then
    local score = digits(scope_score(scope))
    prefetched = call('ZCOUNT', 'prefetched:' .. string.sub(scope, 1, 1), score, score)
  elseif counts.running > 0 then
    prefetched = call('ZCARD', 'prefetched:f')
  end
  -- The index may have stale entries until audit.lua removes them.
  prefetched = math.min(prefetched, counts.running)
  return setmetatable({ queued = counts.queued + prefetched, running = counts.running - prefetched }, { __index = counts })
end

local function counts_by_state(scope)
  local counts, list = shown_counts(scope), {}
  for index, state in ipairs(STATES) do
    list[index] = counts[state]
  end
  return list
end

-- Returns the scope of the task's group, unless it has no group or the group was deleted.
local function group_of(task)
  local scope = task.extra.group
  return scope and scope_counts[scope].members > 0 and scope
end

local function move_count(counts, from, to)
  if from then
    counts[from] = counts[from] - 1
  end
  if to then
    counts[to] = counts[to] + 1
  end
end

-- Changes a task's state. A new task has no previous state, and a removed task has no new one.
local function set_state(task, state)
  local previous, group = task.state, task.extra.group and group_of(task)
  if previous then
    write('ZREM', 'state:' .. previous, task.id)
  end
  if state then
    write('ZADD', 'state:' .. state, task.sequence, task.id)
  end
  move_count(totals, previous, state)
  move_count(scope_counts[task.scope], previous, state)
  if group then
    move_count(scope_counts[group], previous, state)
  end
  task.state = state
  changed_tasks[task.id] = state and task
end
