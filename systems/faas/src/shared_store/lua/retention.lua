-- How long results and their data are kept. tasks/retention.rs and data.rs implement the same rules for the embedded
-- store, and explain them.

local FETCHED_PART = 16
-- A store that has reached `maxmemory` keeps a fetched result for this long, so that its client can still use it.
local FULL_GRACE = 2 * SECOND
-- A refusal that is reported within this time after an eviction may have preceded the eviction.
local REFUSAL_DELAY = 0.5 * SECOND
-- See `FRESH_MAX` in data.rs.
local FRESH_MAX = 128
-- One search for data to evict reads at most this many results. Data that more results share stays until they expire.
local SEARCH_MAX = 8 * STEP
-- A long search that finds nothing delays the next one by this time for each result that it has read.
local SEARCH_PAUSE = 100

local function evict_result(id)
  local task = load_task(id)
  if not task then
    return protect(id)
  end
  if kept_until(task.ended, limits.result_ttl) > now then
    add(totals, 'evicted', 1)
  end
  release_result(task)
  if task.state == 'dead' then
    release_call(task)
  end
  if task.state == 'dead' or task.extra.retry_data then
    delete_call(task)
  end
  set_state(task, nil)
  leave_group(task)
  write('ZREM', 'scope:' .. task.scope, id)
  delete_string('task:', id)
  delete_string('output:', id)
  tasks[id] = false
  add(totals, 'all_expired', 1)
end

-- Returns the result to evict because the `count` evictable results exceed a limit, or because it was fetched before
-- the store was last found full.
local function pick_result(count, oldest)
  local bytes = totals.result_bytes - totals.large_bytes - totals.pinned_bytes
  local has_excess = (bytes > limits.bytes_max and count > 1) or count > limits.results_max
  if not has_excess and totals.full_at == 0 then
    return
  end
  local fetched, fetched_at = lowest('fetched')
  if not fetched then
    totals.fetched_bytes, totals.full_at = 0, 0
    return has_excess and oldest
  elseif not has_excess and fetched_at > totals.full_at then
    totals.full_at = 0
    return
  elseif not has_excess then
    remind(fetched_at + FULL_GRACE)
    return fetched_at + FULL_GRACE <= now and fetched
  end
  local prefers_fetched = totals.fetched_bytes > limits.bytes_max / FETCHED_PART
    or call('ZCARD', 'fetched') > limits.results_max / FETCHED_PART
  return prefers_fetched and fetched or oldest
end

-- Evicts results that have expired or exceed the limits.
local function trim_results(is_store_full)
  if is_store_full then
    totals.full_at = next_time()
  end
  local count = call('ZCARD', 'ended')
  for evicted = 0, STEP - 1 do
    local oldest, since = lowest('ended')
    if not oldest then
      return
    end
    local victim = kept_until(since, limits.result_ttl) <= now and oldest or pick_result(count - evicted, oldest)
    if not victim then
      return remind(kept_until(since, limits.result_ttl))
    end
    evict_result(victim)
  end
  remind(now)
end

-- Adds a result to the entry of each piece of data that it refers to. An entry is added to `candidates` once its
-- results account for all references, which proves that no task and no pinned result holds the data.
local function add_result_data(task, is_wanted, entries, candidates)
  local extra = task.extra
  local ids = split((extra.data or '') .. (extra.result_data or ''), DATA_ID_LENGTH)
  ids[#ids + 1] = extra.large_bytes and task.id or nil
  for _, id in ipairs(ids) do
    local entry = entries[id]
    if not entry then
      local data = id == task.id and { length = extra.large_bytes, references = 1 } or get_record('data', id)
      entry = { data = data, since = task.ended, results = {} }
      entries[id] = entry
    end
    entry.results[#entry.results + 1] = task.id
    entry.is_wanted = entry.is_wanted or is_wanted
    if entry.data and entry.data.references == #entry.results then
      candidates[#candidates + 1] = entry
    end
  end
end

-- Lists the data that only evictable results refer to, starting at a rank of `bulky`, until it has found more than
-- FRESH_MAX pieces. Also returns the number of results that it has read.
local function list_result_data(start)
  local entries, candidates, read = {}, {}, 0
  repeat
    local ids = prefetch_tasks(call('ZRANGE', 'bulky', start + read, start + read + FRESH_MAX))
    for index, fetched in ipairs(get_fields('ZMSCORE', 'fetched', ids)) do
      local task = load_task(ids[index])
      if task then
        add_result_data(task, not fetched or fetched + DATA_GRACE > now, entries, candidates)
      end
    end
    read = read + #ids
  until #ids <= FRESH_MAX or #candidates > FRESH_MAX or read >= SEARCH_MAX
  return candidates, read
end

-- Returns the candidate to evict, if any.
local function pick_data(candidates)
  local oldest, bytes = nil, 0
  for _, entry in ipairs(candidates) do
    if not entry.is_wanted then
      return entry
    end
    oldest, bytes = oldest and oldest.since <= entry.since and oldest or entry, bytes + entry.data.length
  end
  local exceeds_share = #candidates > FRESH_MAX or bytes > data_threshold() / 2
  return #candidates > 1 and (exceeds_share or oldest.since + DATA_GRACE <= now) and oldest
end

-- Returns the results whose eviction frees the next piece of data, and the number of results that were read. If a
-- search reaches SEARCH_MAX in vain, the next one continues behind it.
local function pick_bulky_results()
  if now < totals.search_at then
    return remind(totals.search_at)
  end
  local candidates, read = list_result_data(totals.search_start)
  local victim = pick_data(candidates)
  if victim then
    return victim.results, read
  end
  totals.search_at = read > FRESH_MAX and now + read * SEARCH_PAUSE or 0
  totals.search_start = read >= SEARCH_MAX and totals.search_start + read or 0
  if totals.search_start > 0 then
    remind(totals.search_at)
  end
end

local function trim_data(is_store_full)
  local searched = 0
  for _ = 1, STEP do
    local id, since = lowest('unused_data')
    local at = id and ((is_store_full or is_data_full()) and since or kept_until(since, limits.result_ttl)) or math.huge
    if at < next_time() then
      remove_data(id)
    elseif searched >= STEP then
      break
    else
      local victims, read
      if is_data_full() then
        victims, read = pick_bulky_results()
      end
      if not victims then
        return remind(at)
      end
      searched = searched + math.max(read, FRESH_MAX)
      for _, victim in ipairs(victims) do
        evict_result(victim)
      end
    end
  end
  remind(now)
end

-- A store that has reached `maxmemory` evicts functions last, because a client may still call them. It first waits for
-- the FULL_GRACE of its fetched results, unless those are too small to matter.
function trim.contents(is_store_full)
  local expired, stored, was_full = totals.all_expired, totals.data_bytes, is_store_full or totals.full_at > 0
  trim_results(is_store_full)
  trim_data(is_store_full)
  if was_full and (totals.all_expired > expired or totals.data_bytes < stored) then
    totals.relieved_at = now
  elseif is_store_full and totals.relieved_at + REFUSAL_DELAY <= now then
    if not lowest('fetched') or totals.fetched_bytes + data_bytes() < FUNCTION_BYTES_MIN then
      shed_functions()
    end
  end
end
