-- Runs the requested operation, writes its changes, and publishes its notices to the other cores.

-- The version of the keys and records, including the parts that the service encodes.
local FORMAT = 1

-- Background work that is further away is not reported, because every core checks in more often.
local DUE_MAX = 60 * SECOND

local COUNTERS = {
  'all_accepted', 'all_completed', 'all_failed', 'all_cancelled', 'all_dead', 'all_lost', 'all_retried', 'all_late',
  'all_expired',
}

if totals.format == 0 then
  -- The store is new or was flushed, so clients may be waiting for tasks that no longer exist.
  totals.format = FORMAT
  notify('reset')
elseif totals.format ~= FORMAT then
  return redis.error_reply('FORMAT the keys of faas have format ' .. totals.format .. ', but this version needs format '
    .. FORMAT .. ': upgrade this service, or give it another key prefix')
end

local has_stepped = follow_clock()
local reply, summary = operations[operation]()
if has_stepped then
  ignore_memory_limit()
end
close_empty_lanes()
flush_tasks()
flush_keys()

local messages = {}
for kind, ids in pairs(notices) do
  messages[#messages + 1] = kind .. ' ' .. table.concat(ids)
end
messages = table.concat(messages, '\n')
if messages ~= '' then
  redis.call('PUBLISH', channel, caller .. messages)
end

local counts, increments = {}, {}
for index, name in ipairs(COUNTERS) do
  counts[index], increments[index] = totals[name], totals[name] - stored_counters.totals[name]
end
local by_name = {}
for _, events in pairs(function_events) do
  by_name[#by_name + 1] = { events.name, events.completed, events.failed, events.cancelled, events.dead, events.retried }
end
local sizes = { totals.functions, totals.task_bytes, totals.result_bytes - totals.large_bytes, data_bytes() }
return {
  reply, messages, due < now + DUE_MAX and math.max(due - now, 0),
  increments, counts, counts_by_state(), sizes, incidents, by_name, summary,
}
