-- Registered functions.
--
--   functions         hash: function ID -> its name, routing and description
--   code:ID           string: the function with its code and environment, in the service's encoding
--   function_digests  hash: the digest of a registration -> function ID
--   function_use      sorted set: function IDs by the time of their last call
--   uses:ID           hash: the number of tasks that still need the function
--   run_times         hash: function ID -> its recent mean run time

local loaded_functions = {}
local function_uses = counters_by_name('uses:')

local function load_function(id)
  if loaded_functions[id] == nil then
    loaded_functions[id] = get_record('functions', id)
  end
  return loaded_functions[id]
end

-- Returns the scope (see tasks.lua) of all functions with this name.
local function name_scope(name)
  return 'f' .. string.sub(redis.sha1hex(name), 1, 16)
end

local function function_name(id)
  local found = load_function(id)
  return found and found.name or ''
end

-- Evicts the least recently used function that no task needs.
local function evict_function()
  for _, id in ipairs(call('ZRANGE', 'function_use', 0, STEP - 1)) do
    if function_uses[id].tasks == 0 then
      local evicted = load_function(id)
      if evicted and call('HGET', 'function_digests', evicted.digest) == id then
        call('HDEL', 'function_digests', evicted.digest)
      end
      call('HDEL', 'functions', id)
      call('HDEL', 'run_times', id)
      call('ZREM', 'function_use', id)
      delete_string('code:', id, evicted and evicted.code_bytes)
      add(totals, 'functions', -1)
      return
    end
    write('ZADD', 'function_use', now, id)
  end
end

function operations.register()
  local id, may_reuse, code = next_text(), next_number() == 1, next_text()
  local new = {
    digest = next_text(),
    name = next_text(),
    python = next_text(),
    label = next_text(),
    level = next_number(),
    concurrency = next_number(),
    description = next_text(),
  }
  local known = may_reuse and call('HGET', 'function_digests', new.digest)
  if known then
    return { 'ok', known }
  end
  require_memory()
  -- As in the embedded store, eviction begins shortly before the limit, because one search may find no victim.
  local room = limits.functions_max - totals.functions
  if room <= limits.functions_max / 64 then
    evict_function()
  end
  if room <= 0 then
    return { 'functions_max' }
  end
  new.scope = name_scope(new.name)
  new.code_bytes = #code
  set_string('code:', id, code)
  set_record('functions', id, new)
  write('HSET', 'function_digests', new.digest, id)
  write('ZADD', 'function_use', now, id)
  add(totals, 'functions', 1)
  return { 'ok', id }
end

function operations.code()
  return { get_string('code:', next_text()) }
end
