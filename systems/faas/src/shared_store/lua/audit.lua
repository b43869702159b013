-- Repairs the indexes that services of release 0.1.2 do not maintain. Such a service may share the store during an
-- upgrade, and leaves an entry behind when it ends, evicts or unpins a task. The audit cycles through each index and
-- compares a page of entries with their tasks. Its positions and its next time are stored in `totals`.

local AUDIT_PAGE = 250
local AUDIT_INTERVAL = SECOND

-- Sets the score of each entry in the next page of an index to `expected(task)` by calling `repair`. A score of 0
-- stands for an entry that must be removed. Returns whether any entry was wrong.
local function audit(key, expected, repair)
  local field, has_repaired = 'audit:' .. key, false
  local page, ids = call('ZRANGE', key, totals[field], totals[field] + AUDIT_PAGE - 1, 'WITHSCORES'), {}
  for index = 1, #page / 2 do
    ids[index] = page[2 * index - 1]
  end
  for index, id in ipairs(prefetch_tasks(ids)) do
    local task = load_task(id)
    local score = task and expected(task) or 0
    if score == tonumber(page[2 * index]) then
      add(totals, field, 1)
    else
      repair(key, id, score)
      has_repaired = true
    end
  end
  if #ids < AUDIT_PAGE then
    totals[field] = 0
  end
  return has_repaired
end

local function set_score(key, id, score)
  if score == 0 then
    write('ZREM', key, id)
  else
    write('ZADD', key, digits(score), id)
  end
end

local function name_score(task)
  return is_prefetched(task) and scope_score(task.scope)
end

local function group_score(task)
  return is_prefetched(task) and task.extra.group and scope_score(task.extra.group)
end

local function pinned_bytes(task)
  return HAS_ENDED[task.state] and task.extra.pins and ended_bytes(task)
end

local function large_bytes(task)
  -- An earlier release does not return a large result to `bulky` when it unpins the result.
  if task.extra.large_bytes and not task.extra.pins then
    write('ZADD', 'bulky', digits(task.ended), task.id)
  end
  return task.extra.large_bytes
end

function trim.indexes()
  if now < totals.audit_at then
    return
  end
  local has_repaired = audit('prefetched:f', name_score, set_score)
  has_repaired = audit('prefetched:g', group_score, set_score) or has_repaired
  has_repaired = audit('pinned_bytes', pinned_bytes, set_size) or has_repaired
  has_repaired = audit('large_bytes', large_bytes, set_size) or has_repaired
  if has_repaired then
    remind(now)
  else
    totals.audit_at = now + AUDIT_INTERVAL
  end
end
