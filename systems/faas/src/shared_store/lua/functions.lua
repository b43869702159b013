-- Registered functions. They are evicted as in persistence/functions.rs.
--
--   functions         hash: function ID -> its name, routing and description
--   code:ID           string: the function with its code and environment, in the service's encoding
--   function_digests  hash: the digest of a registration -> function ID
--   function_use      sorted set: function IDs by the time of their last call
--   uses:ID           hash: the number of tasks that still need the function
--   run_times         hash: function ID -> its recent mean run time

local FUNCTION_TTL = 90 * 24 * 3600 * SECOND
-- A store that has reached `maxmemory` keeps functions of this total size, because evicting them would gain little.
local FUNCTION_BYTES_MIN = 1024 * 1024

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

-- Returns the application or the qualified name of a function. See `Function::qualifier` and apps.rs.
local function qualifier(called)
  local label = called.label
  local quoted = string.match(string.gsub(label, '\\.', '__'), '^app  "[^"]*"')
  return quoted and string.sub(label, 1, #quoted) or string.match(label, '^app [^ ]+') or called.qualified_name or ''
end

local function function_name(id)
  local found = load_function(id)
  return found and found.name or ''
end

local function mark_used(id)
  write('ZADD', 'function_use', digits(next_time()), id)
end

local function function_bytes()
  if totals.functions == 0 then
    totals.function_bytes = 0
  elseif totals.function_bytes == 0 then
    for _, packed in ipairs(call('HVALS', 'functions')) do
      add_size('function_bytes', cmsgpack.unpack(packed).code_bytes)
    end
  end
  return totals.function_bytes
end

local function remove_function(id)
  local removed = load_function(id) or { digest = '', code_bytes = 0 }
  if call('HGET', 'function_digests', removed.digest) == id then
    call('HDEL', 'function_digests', removed.digest)
  end
  call('HDEL', 'functions', id)
  call('HDEL', 'run_times', id)
  call('ZREM', 'function_use', id)
  delete_string('code:', id, removed.code_bytes)
  loaded_functions[id] = false
  add(totals, 'functions', -1)
  add_size('function_bytes', -removed.code_bytes)
end

-- Evicts the least recently used functions that no task needs: at least `count` of them, those that exceed `bytes_max`,
-- and those that have expired. Returns the number of evicted functions.
local function evict_functions(count, bytes_max)
  local evicted = 0
  for _ = 1, math.min(STEP, totals.functions) do
    local id, used = lowest('function_use')
    if not id or (evicted >= count and function_bytes() <= bytes_max and kept_until(used, FUNCTION_TTL) > now) then
      break
    elseif function_uses[id].tasks > 0 then
      mark_used(id)
    else
      remove_function(id)
      evicted = evicted + 1
    end
  end
  return evicted
end

-- Makes room in a store that has reached `maxmemory`.
local function shed_functions()
  evict_functions(0, math.max(FUNCTION_BYTES_MIN, function_bytes() / 2))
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
    interval = next_number(),
  }
  for _, name in ipairs({ 'rate_limit', 'retry_on', 'dont_retry_on', 'qualified_name' }) do
    local text = next_text()
    new[name] = text ~= '' and text or nil
  end
  local known = may_reuse and call('HGET', 'function_digests', new.digest)
  if known then
    ignore_memory_limit()
    mark_used(known)
    return { 'ok', known }
  end
  require_memory()
  local room, step = limits.functions_max - totals.functions, 1 + math.floor(limits.functions_max / 64)
  evict_functions(room < step and step or 0, limits.bytes_max - #code)
  if room <= 0 then
    return { 'functions_max' }
  end
  new.scope = name_scope(new.name)
  new.code_bytes = #code
  totals.function_bytes = function_bytes() + #code
  set_string('code:', id, code)
  set_record('functions', id, new)
  write('HSET', 'function_digests', new.digest, id)
  mark_used(id)
  add(totals, 'functions', 1)
  return { 'ok', id }
end

function operations.code()
  return { get_string('code:', next_text()) }
end
