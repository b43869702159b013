-- Reads the dispatchers and their workers from the keys of exchange.lua.

local function live_dispatchers()
  return call('ZRANGEBYSCORE', 'leases', wall_time(now), '+inf')
end

-- Returns a JSON list of the kinds of workers for each dispatcher.
local function live_kinds()
  local lists = {}
  for _, id in ipairs(live_dispatchers()) do
    local dispatcher = get_record('dispatchers', id)
    lists[#lists + 1] = dispatcher and dispatcher.kinds or nil
  end
  return lists
end

function operations.worker_lists()
  local worker_lists = {}
  for _, id in ipairs(live_dispatchers()) do
    worker_lists[#worker_lists + 1] = call('HGET', 'worker_lists', id) or nil
  end
  return worker_lists
end
