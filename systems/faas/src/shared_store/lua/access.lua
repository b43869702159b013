-- The script's arguments, and its access to keys.
--
-- The files of this directory are joined into one script, in the order that script.rs lists. Each file begins with
-- the keys that it owns. All keys start with the same prefix, which has a hash tag. Times are Unix microseconds by the
-- store's clock, as corrected by clock.lua, and durations are microseconds.
--
--   totals   hash: the format version, sequence numbers, and the counts and sizes of all tasks

-- The maximum number of items that one run handles in each kind of background work, or reads in one page.
local STEP = 1000
-- A run stops copying results once it has copied this many bytes.
local STEP_BYTES = 16 * 1024 * 1024
-- The maximum number of buffered arguments for one command. Lua's `unpack` fails at about 8000.
local ARGUMENTS_MAX = 4000
-- Long arguments and strings are split into parts of this size, and a shorter last part that may be empty. The key of
-- each further part has one more '+'. See `PART_BYTES` in script.rs.
local PART_BYTES = 8 * 1024 * 1024
local SECOND = 1000000
-- The lengths of the IDs of tasks and of data, which are both stored as text.
local ID_LENGTH, DATA_ID_LENGTH = 36, 64

local prefix = KEYS[1]
local clock = redis.call('TIME')
local now = clock[1] * SECOND + clock[2]

-- The operations that a service can request, by name.
local operations = {}
-- The steps of background work that remove old results, data, receipts and index entries.
local trim = {}

local position = 0

local function next_text()
  position = position + 1
  local part = ARGV[position]
  return #part == PART_BYTES and part .. next_text() or part
end

local function next_number()
  return tonumber(next_text())
end

-- Reads a count, and then calls `read` that many times.
local function next_list(read)
  local list = {}
  for index = 1, next_number() do
    list[index] = read()
  end
  return list
end

local operation = next_text()
-- The ID of the core that runs the script.
local caller = next_text()
local channel = next_text()
local limits = cjson.decode(next_text())

-- Formats an integer without an exponent.
local function digits(number)
  return string.format('%d', number)
end

-- Splits concatenated IDs.
local function split(text, length)
  local parts = {}
  for index = 1, #text / length do
    parts[index] = string.sub(text, (index - 1) * length + 1, index * length)
  end
  return parts
end

-- A command costs much more than an argument, so consecutive writes of the same kind to one key are combined.
local buffers = {}

local function flush_key(key)
  local buffer = buffers[key]
  if buffer then
    buffers[key] = nil
    redis.call(unpack(buffer))
  end
end

-- Buffers a variadic write, such as ZADD, with one or two arguments.
local function write(command, key, first, second)
  local buffer = buffers[key]
  local length = buffer and #buffer
  if not buffer or buffer[1] ~= command or length >= ARGUMENTS_MAX then
    flush_key(key)
    buffer, length = { command, prefix .. key, first, second }, 2
    buffers[key] = buffer
  end
  buffer[length + 1] = first
  buffer[length + 2] = second
end

-- Runs a command on one key, after the buffered writes to that key.
local function call(command, key, ...)
  flush_key(key)
  return redis.call(command, prefix .. key, ...)
end

-- The new values of strings, with `false` for a deletion. `flush_keys` writes them with as few commands as possible.
local new_strings = {}

local function set_string(kind, id, value)
  if #value >= PART_BYTES then
    set_string(kind, id .. '+', string.sub(value, PART_BYTES + 1))
    value = string.sub(value, 1, PART_BYTES)
  end
  new_strings[prefix .. kind .. id] = value
end

local function delete_string(kind, id, length)
  if length and length >= PART_BYTES then
    delete_string(kind, id .. '+', length - PART_BYTES)
  end
  new_strings[prefix .. kind .. id] = false
end

local function get_string(kind, id)
  local key = prefix .. kind .. id
  local value = new_strings[key]
  if value == nil then
    value = redis.call('GET', key)
  end
  if value and #value == PART_BYTES then
    local rest = get_string(kind, id .. '+')
    return rest and value .. rest
  end
  return value
end

-- Runs a command on the keys in `arguments[first .. last]`, which has `width` arguments for each key. A cluster node
-- that is importing the hash slot refuses a command on several keys unless all of them exist (TRYAGAIN), so a refused
-- command is repeated for one key at a time. Any other error occurs again, and ends the script.
local function call_on_keys(command, width, arguments, first, last)
  local reply = redis.pcall(command, unpack(arguments, first, last))
  if type(reply) ~= 'table' or not reply.err then
    return reply
  end
  local values = {}
  for index = first, last, width do
    reply = redis.call(command, unpack(arguments, index, index + width - 1))
    values[#values + 1] = command == 'MGET' and reply[1]
  end
  return values
end

local function call_in_parts(command, width, arguments, count)
  for first = 1, count, ARGUMENTS_MAX do
    call_on_keys(command, width, arguments, first, math.min(count, first + ARGUMENTS_MAX - 1))
  end
end

local function flush_strings()
  local written, written_count, deleted, deleted_count = {}, 0, {}, 0
  for key, value in pairs(new_strings) do
    if value then
      written[written_count + 1] = key
      written[written_count + 2] = value
      written_count = written_count + 2
    else
      deleted_count = deleted_count + 1
      deleted[deleted_count] = key
    end
  end
  call_in_parts('MSET', 2, written, written_count)
  call_in_parts('DEL', 1, deleted, deleted_count)
end

-- Returns the strings at `kind .. id` for all `ids`, with `false` for a missing key. It does not see the deletions of this
-- run, but sees its writes: a task can be claimed in the same run in which a retry has replaced its payload.
local function get_all(kind, ids)
  local values = {}
  for first = 1, #ids, ARGUMENTS_MAX do
    local keys = {}
    for index = first, math.min(#ids, first + ARGUMENTS_MAX - 1) do
      keys[index - first + 1] = prefix .. kind .. ids[index]
    end
    for index, value in ipairs(call_on_keys('MGET', 1, keys, 1, #keys)) do
      local needs_more = new_strings[keys[index]] or (value and #value == PART_BYTES)
      values[first + index - 1] = needs_more and get_string(kind, ids[first + index - 1]) or value
    end
  end
  return values
end

-- Runs a command such as HMGET, which returns a value or `false` for each of any number of fields.
local function get_fields(command, key, fields)
  local values = {}
  for first = 1, #fields, ARGUMENTS_MAX do
    for index, value in ipairs(call(command, key, unpack(fields, first, math.min(#fields, first + ARGUMENTS_MAX - 1)))) do
      values[first + index - 1] = value
    end
  end
  return values
end

-- Returns the member of a sorted set with the lowest score, and that score.
local function lowest(key)
  local found = call('ZRANGE', key, '0', '0', 'WITHSCORES')
  return found[1], found[2] and tonumber(found[2])
end

-- Reads and writes a table in a field of a hash.
local function get_record(key, field)
  local packed = call('HGET', key, field)
  return packed and cmsgpack.unpack(packed)
end

local function set_record(key, field, record)
  write('HSET', key, field, cmsgpack.pack(record))
end

local ZERO_BY_DEFAULT = { __index = function() return 0 end }
local counter_tables, stored_counters = {}, {}

-- Returns a hash of numbers as a table, whose changes `flush_keys` writes back. A zero is not stored.
local function counters(key)
  if not counter_tables[key] then
    local fields, current, stored = call('HGETALL', key), {}, {}
    for index = 1, #fields, 2 do
      local name, value = fields[index], tonumber(fields[index + 1])
      current[name], stored[name] = value, value
    end
    counter_tables[key] = setmetatable(current, ZERO_BY_DEFAULT)
    stored_counters[key] = setmetatable(stored, ZERO_BY_DEFAULT)
  end
  return counter_tables[key]
end

-- Returns a table that maps a name to the counters at `kind .. name`, and loads them on first use.
local function counters_by_name(kind)
  local function load(loaded, name)
    loaded[name] = counters(kind .. name)
    return loaded[name]
  end
  return setmetatable({}, { __index = load })
end

local function add(counts, name, amount)
  counts[name] = counts[name] + amount
end

local totals = counters('totals')

-- Changes `fetched_bytes` or `function_bytes`. Release 0.1.2 did not maintain these sizes, so they may be
-- wrong after an upgrade, until nothing is left to count. They affect only what is evicted, and never refuse a request.
local function add_size(name, amount)
  totals[name] = math.max(0, totals[name] + amount)
end

-- Sets a task's part of the total `pinned_bytes` or `large_bytes`. The total is always the sum of the scores in the
-- sorted set of the same name, so audit.lua can correct it one task at a time.
local function set_size(name, id, bytes)
  add(totals, name, bytes - (call('ZSCORE', name, id) or 0))
  if bytes == 0 then
    write('ZREM', name, id)
  else
    write('ZADD', name, digits(bytes), id)
  end
end

-- Returns a different time for each event, so that sorted sets keep the order of the events. The store's clock may not
-- advance between two runs.
local function next_time()
  totals.last_time = math.max(now, totals.last_time + 1)
  return totals.last_time
end

-- Converts a time to the store's own clock. A time of 0, which means never, stays 0.
local function wall_time(time)
  return time > 0 and time - totals.set_back or 0
end

-- Returns the end of a retention period that began at `since`.
local function kept_until(since, ttl)
  return math.max(since, totals.resumed_at) + ttl
end

local function next_sequence()
  totals.sequence = totals.sequence + 1
  return digits(totals.sequence)
end

local function flush_keys()
  flush_strings()
  for key, current in pairs(counter_tables) do
    for name, value in pairs(current) do
      if value ~= stored_counters[key][name] then
        if value == 0 then
          call('HDEL', key, name)
        else
          write('HSET', key, name, digits(value))
        end
      end
    end
  end
  for key in pairs(buffers) do
    flush_key(key)
  end
end

-- Redis checks `maxmemory` only at the first write of a script. An operation that adds work therefore begins with
-- `require_memory`, and fails as a whole in a full store. An operation that finishes or removes work begins with
-- `ignore_memory_limit`, because a full store could otherwise never drain. Neither function changes anything.
local function require_memory()
  call('SET', 'absent', '', 'XX')
end

local function ignore_memory_limit()
  call('DEL', 'absent')
end

-- The notices to publish at the end of the run: a list of task IDs for each kind.
local notices = {}

local function notify(kind, id)
  local ids = notices[kind] or {}
  notices[kind] = ids
  ids[#ids + 1] = id
end

-- The earliest time at which this run knows that background work will be due.
local due = math.huge

local function remind(at)
  due = math.min(due, at)
end
