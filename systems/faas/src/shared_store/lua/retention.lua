-- How long results and their data are kept. tasks/retention.rs and data.rs implement the same rules for the embedded
-- store, and explain them.

local FETCHED_PART = 16
-- A store that has reached `maxmemory` keeps a fetched result for this long, so that its client can still use it.
local FULL_GRACE = 2 * SECOND
-- See `FRESH_MAX` in data.rs.
local FRESH_MAX = 128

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

-- Returns the result to evict because the `count` evictable results exceed a limit, or because the store is full.
local function pick_result(count, oldest, is_store_full)
  local bytes = totals.result_bytes - totals.large_bytes - totals.pinned_bytes
  local has_excess = (bytes > limits.bytes_max and count > 1) or count > limits.results_max
  if not has_excess and not is_store_full then
    return
  end
  local fetched, fetched_at = lowest('fetched')
  if not fetched then
    totals.fetched_bytes = 0
    return has_excess and oldest
  elseif not has_excess then
    return fetched_at + FULL_GRACE <= now and fetched
  end
  local prefers_fetched = totals.fetched_bytes > limits.bytes_max / FETCHED_PART
    or call('ZCARD', 'fetched') > limits.results_max / FETCHED_PART
  return prefers_fetched and fetched or oldest
end

-- Evicts results that have expired or exceed the limits.
function trim.results(is_store_full)
  local count = call('ZCARD', 'ended')
  if count == totals.completed + totals.failed + totals.cancelled + totals.dead then
    totals.pinned_bytes = 0
    if totals.large_bytes > 0 and call('EXISTS', 'bulky') == 0 then
      totals.large_bytes = 0
    end
  end
  for evicted = 0, STEP - 1 do
    local oldest, since = lowest('ended')
    if not oldest then
      return
    end
    local victim = since + limits.result_ttl <= now and oldest or pick_result(count - evicted, oldest, is_store_full)
    if not victim then
      return remind(since + limits.result_ttl)
    end
    evict_result(victim)
  end
  remind(now)
end

-- Lists the data that the oldest bulky results refer to, each with those of the results that refer to it.
local function list_result_data()
  local list, by_id = {}, {}
  for _, id in ipairs(prefetch_tasks(call('ZRANGE', 'bulky', 0, FRESH_MAX))) do
    local task = load_task(id) or { extra = {} }
    local fetched = call('ZSCORE', 'fetched', id)
    local extra = task.extra
    local data_ids = split((extra.data or '') .. (extra.result_data or ''), DATA_ID_LENGTH)
    data_ids[#data_ids + 1] = extra.large_bytes and id or nil
    for _, data_id in ipairs(data_ids) do
      local entry = by_id[data_id]
      if not entry then
        local data = data_id == id and { length = extra.large_bytes, references = 1 } or get_record('data', data_id)
        entry = { data = data, since = task.ended, results = {} }
        list[#list + 1], by_id[data_id] = entry, entry
      end
      entry.results[#entry.results + 1] = id
      entry.is_wanted = entry.is_wanted or not fetched or fetched + DATA_GRACE > now
    end
  end
  return list
end

-- Returns the results whose eviction frees the next piece of data.
local function pick_bulky_results()
  local first, count, bytes = nil, 0, 0
  for _, entry in ipairs(list_result_data()) do
    if entry.data and entry.data.references == #entry.results then
      if not entry.is_wanted then
        return entry.results
      end
      first, count, bytes = first or entry, count + 1, bytes + entry.data.length
    end
  end
  if call('ZCARD', 'bulky') > FRESH_MAX then
    return first and first.results or { (lowest('bulky')) }
  end
  local is_due = count > 1 and (first.since + DATA_GRACE <= now or bytes > data_threshold() / 2)
  return is_due and first.results
end

function trim.data(is_store_full)
  local searches = 0
  for _ = 1, STEP do
    local id, since = lowest('unused_data')
    local at = id and since + ((is_store_full or is_data_full()) and 0 or limits.result_ttl) or math.huge
    if at < next_time() then
      remove_data(id)
    elseif searches * FRESH_MAX >= STEP then
      break
    else
      local victims = is_data_full() and pick_bulky_results()
      if not victims then
        return remind(at)
      end
      searches = searches + 1
      for _, victim in ipairs(victims) do
        evict_result(victim)
      end
    end
  end
  remind(now)
end

