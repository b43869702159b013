-- Repairs the indexes of a store that release 0.1.2 has used. That release left an entry behind when it ended, evicted or
-- unpinned a task. The audit runs once for each store: every exchange compares a page of one index with its tasks, until
-- `totals.audited`, the number of finished indexes, covers them all.
--
--   audit_cursor   string: the position of ZSCAN in the index that is being audited

local AUDIT_PAGE = 250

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
  -- Release 0.1.2 did not return a large result to `bulky` when it unpinned the result.
  if task.extra.large_bytes and not task.extra.pins then
    write('ZADD', 'bulky', digits(task.ended), task.id)
  end
  return task.extra.large_bytes
end

-- `repair` sets the score of an entry to `expected(task)`. A score of 0 stands for an entry that must be removed.
local AUDITS = {
  { key = 'prefetched:f', expected = name_score, repair = set_score },
  { key = 'prefetched:g', expected = group_score, repair = set_score },
  { key = 'pinned_bytes', expected = pinned_bytes, repair = set_size },
  { key = 'large_bytes', expected = large_bytes, repair = set_size },
}

-- Repairs the next page of an index. Returns whether that page was the last.
local function audit_page(audit)
  local scan = call('ZSCAN', audit.key, call('GET', 'audit_cursor') or '0', 'COUNT', AUDIT_PAGE)
  local cursor, page, ids = scan[1], scan[2], {}
  for index = 1, #page / 2 do
    ids[index] = page[2 * index - 1]
  end
  for index, id in ipairs(prefetch_tasks(ids)) do
    local task = load_task(id)
    local score = task and audit.expected(task) or 0
    if score ~= tonumber(page[2 * index]) then
      audit.repair(audit.key, id, score)
    end
  end
  if cursor == '0' then
    call('DEL', 'audit_cursor')
  else
    call('SET', 'audit_cursor', cursor)
  end
  return cursor == '0'
end

function trim.indexes()
  while totals.audited < #AUDITS do
    if not audit_page(AUDITS[totals.audited + 1]) then
      return remind(now)
    end
    add(totals, 'audited', 1)
  end
end
