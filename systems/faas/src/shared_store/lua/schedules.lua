-- The rows of the schedules. Their text is opaque here, because all rules are in schedules/commands.rs.
--
--   schedules:APP            hash: name -> text
--   schedule_revisions:APP   sorted set: names by the revision of their last write
--   totals.schedule_bytes    the size of all rows

local app = next_text()
local texts, revisions = 'schedules:' .. app, 'schedule_revisions:' .. app

local function read_row(name)
  local text = call('HGET', texts, name)
  return text and { name, tonumber(call('ZSCORE', revisions, name) or 0), text } or nil
end

function operations.schedule()
  return { read_row(next_text()) }
end

function operations.schedule_page()
  local after, count, rows = next_text(), next_text(), {}
  for _, name in ipairs(call('ZRANGEBYSCORE', revisions, '(' .. after, '+inf', 'LIMIT', 0, count)) do
    rows[#rows + 1] = read_row(name)
  end
  return rows
end

function operations.schedule_write()
  local name, expected, text, bytes_max = next_text(), next_number(), next_text(), next_number()
  local old = read_row(name) or { name, 0, '' }
  if old[2] ~= expected then
    return { 'conflict' }
  elseif not bytes_max then
    ignore_memory_limit()
  elseif totals.schedule_bytes < bytes_max then
    require_memory()
  else
    return { 'full' }
  end
  local function size(stored)
    return stored == '' and 0 or #app + #name + #stored
  end
  add_size('schedule_bytes', size(text) - size(old[3]))
  if text == '' then
    write('HDEL', texts, name)
    write('ZREM', revisions, name)
  else
    write('HSET', texts, name, text)
    write('ZADD', revisions, digits(next_time()), name)
  end
  return { 'ok' }
end
