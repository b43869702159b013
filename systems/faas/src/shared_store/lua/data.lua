-- Large arguments and results. Services read the chunks directly, without the script.
--
--   data          hash: SHA-256 -> the length, the number of references, and whether all chunks have arrived
--   chunks:SHA    list: the chunks that have arrived
--   unused_data   sorted set: unreferenced data, by the time from which it may be evicted to make room

-- How long data is protected after an upload, or after its result was fetched. The client is about to use it.
local DATA_GRACE = 30 * SECOND

-- Adds to the set `missing` each of the concatenated IDs whose data is not stored completely.
local function find_missing_data(ids, missing)
  for _, id in ipairs(split(ids, DATA_ID_LENGTH)) do
    local data = get_record('data', id)
    if not (data and data.is_complete) then
      missing[id] = true
    end
  end
  return missing
end

local function add_references(ids, amount)
  if ids == '' then
    return
  end
  for _, id in ipairs(split(ids, DATA_ID_LENGTH)) do
    local data = get_record('data', id)
    if data then
      data.references = data.references + amount
      set_record('data', id, data)
      if data.references == 0 then
        write('ZADD', 'unused_data', next_time(), id)
      else
        write('ZREM', 'unused_data', id)
      end
    end
  end
end

local function remove_data(id)
  local data = get_record('data', id)
  add(totals, 'data_bytes', data and -data.length or 0)
  call('HDEL', 'data', id)
  call('ZREM', 'unused_data', id)
  call('UNLINK', 'chunks:' .. id)
end

-- Above this size, there is no room for one more upload of the maximum size.
local function data_threshold()
  return limits.data_bytes_max - limits.data_max
end

-- The values of large results count as data, as in the embedded store, although they are stored with their tasks.
local function data_bytes()
  return totals.data_bytes + totals.large_bytes
end

local function is_data_full()
  return data_bytes() > data_threshold()
end

-- Appends a chunk if it is the next one, and returns the number of stored chunks. Several services can therefore
-- upload the same data at once, and an interrupted upload continues where it stopped.
function operations.put_chunk()
  local id, is_result, length = next_text(), next_number() == 1, next_number()
  local count, index, chunk = next_number(), next_number(), next_text()
  local data = get_record('data', id)
  if is_result or (data and data.is_complete) then
    ignore_memory_limit()
  else
    require_memory()
  end
  if not data then
    if not is_result and data_bytes() + length > limits.data_bytes_max then
      return { 'data_bytes_max' }
    end
    data = { length = length, references = 0 }
    add(totals, 'data_bytes', length)
  end
  local stored = call('LLEN', 'chunks:' .. id)
  local is_new = stored == index
  if is_new then
    stored = call('RPUSH', 'chunks:' .. id, chunk)
  end
  data.is_complete = stored == count
  set_record('data', id, data)
  if data.references == 0 then
    write('ZADD', 'unused_data', now + math.min(DATA_GRACE, limits.result_ttl), id)
  end
  if is_data_full() then
    remind(now)
  end
  return { 'ok', stored, is_new and 1 or 0 }
end

function operations.data_length()
  local data = get_record('data', next_text())
  return { data and data.is_complete and data.length }
end
