-- Named groups of tasks. A reused name gets a new scope, so deleting a group does not have to visit its tasks.
--
--   groups          hash: name -> the scope, and the size and chunk size that the client declared
--   members:SCOPE   sorted set: task IDs by their index in the group

-- Members without an index are sorted by their sequence number plus this offset, so they come last.
local UNINDEXED = 2 ^ 52

local joined_groups = {}

local function larger(one, other)
  return one and other and math.max(one, other) or one or other
end

local function join_group(task, membership)
  local name = membership.name
  local group = joined_groups[name] or get_record('groups', name) or { scope = 'g' .. task.sequence }
  local size, chunksize = larger(membership.size, group.size), larger(membership.chunksize, group.chunksize)
  if not joined_groups[name] or size ~= group.size or chunksize ~= group.chunksize then
    group.size, group.chunksize = size, chunksize
    joined_groups[name] = group
    set_record('groups', name, group)
  end
  add(scope_counts[group.scope], 'members', 1)
  task.extra.group, task.extra.group_name = group.scope, name
  write('ZADD', 'members:' .. group.scope, membership.index or UNINDEXED + task.sequence, task.id)
  write('ZADD', 'scope:' .. group.scope, task.sequence, task.id)
end

local function remove_group(name, scope)
  local counts = scope_counts[scope]
  for field in pairs(counts) do
    counts[field] = 0
  end
  call('HDEL', 'groups', name)
  call('UNLINK', 'members:' .. scope)
  call('UNLINK', 'scope:' .. scope)
end

local function leave_group(task)
  local scope = group_of(task)
  if scope then
    write('ZREM', 'members:' .. scope, task.id)
    write('ZREM', 'scope:' .. scope, task.id)
    add(scope_counts[scope], 'members', -1)
    if scope_counts[scope].members == 0 then
      remove_group(task.extra.group_name, scope)
    end
  end
end

local function describe_group(name, group)
  return { name, group.size or false, group.chunksize or false, counts_by_state(group.scope) }
end

function operations.group()
  local name, offset, limit = next_text(), next_text(), next_number()
  local group = get_record('groups', name)
  if not group then
    return { 'unknown' }
  end
  local ids = limit > 0 and call('ZRANGE', 'members:' .. group.scope, offset, digits(offset + limit - 1)) or {}
  return { 'ok', describe_group(name, group), table.concat(ids) }
end

function operations.delete_group()
  local name = next_text()
  local group = get_record('groups', name)
  if not group then
    return { 0 }
  end
  local count = scope_counts[group.scope].members
  remove_group(name, group.scope)
  return { count }
end
