-- Restricts a Lua state to the globals of Redis, makes them read-only, and returns the function that starts runs.
--
-- Redis patches Lua to get read-only tables. Our patch does not, so scripts see empty views of the shared tables, and the
-- affected standard functions are wrapped. Each wrapper keeps the original in a local variable of the same name,
-- because Lua names that variable in messages about bad arguments.

local support, redis_while_loading = ...

local GLOBAL_NAMES = [[
  _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable ipairs load loadstring math next os pairs pcall
  rawequal rawget rawset redis select setmetatable string struct table tonumber tostring type unpack xpcall]]

-- Each coroutine counts its instructions from zero, so a short one would never reach the hook. Its creation counts instead.
local COROUTINE_INSTRUCTIONS = 1000
-- The collector visits about a kilobyte in the time of this many instructions.
local KILOBYTE_INSTRUCTIONS = 200

local charge, is_interrupted, translate = support.charge, support.is_interrupted, support.translate
local error, next, select, type, xpcall = error, next, select, type, xpcall

local globals = {}
for name in GLOBAL_NAMES:gmatch("%S+") do
  globals[name] = _G[name]
end

-- Read-only tables

-- Maps each view to the table that it shows. No script may ever get hold of such a table.
local contents = {}

-- Returns a read-only view of a table, and the view's metatable. Nested tables are replaced by views too.
local function freeze(shared)
  for key, value in next, shared do
    if type(value) == "table" and not contents[value] then
      shared[key] = freeze(value)
    end
  end
  local metatable = { __index = shared, __newindex = support.reject_write, __metatable = false, ["read-only view"] = true }
  local view = setmetatable({}, metatable)
  contents[view] = shared
  return view, metatable
end

-- Makes it an error to read a missing field of a table.
local function strict(shared)
  return setmetatable(shared, { __index = support.reject_read })
end

do
  local pairs, rawget, rawset, setmetatable = pairs, rawget, rawset, setmetatable
  local READ_ONLY = "Attempt to modify a readonly table"

  local function next_in_view(t, key)
    return next(contents[t] or t, key)
  end
  globals.next = next_in_view

  function globals.pairs(t)
    if contents[t] then return next_in_view, t, nil end
    return pairs(t)
  end

  function globals.rawget(t, ...)
    return rawget(contents[t] or t, ...)
  end

  function globals.rawset(t, ...)
    if contents[t] then error(READ_ONLY, 0) end
    return rawset(t, ...)
  end

  function globals.setmetatable(t, ...)
    if contents[t] then error(READ_ONLY, 0) end
    return setmetatable(t, ...)
  end
end

-- Catching errors. Every function that catches an error must translate it, and must not let an interrupted script continue.
-- This `xpcall` is mlua's, which passes arguments on to the function.

local function unless_interrupted(ok, ...)
  if not ok and is_interrupted() then error("interrupted", 0) end
  return ok, ...
end

local function translate_on_stack(problem)
  return translate(problem, true)
end

-- As in Redis, `pcall` returns only the text of an error reply.
local function finish_pcall(ok, ...)
  if ok then return ok, ... end
  local _, problem = unless_interrupted(ok, ...)
  local text = type(problem) == "table" and problem.err
  return ok, (type(text) == "string" or type(text) == "number") and text or problem
end

function globals.pcall(body, ...)
  return finish_pcall(xpcall(body, translate_on_stack, ...))
end

function globals.xpcall(...)
  local body, handler = ...
  if select("#", ...) < 2 then error("bad argument #2 to 'xpcall' (value expected)") end
  return unless_interrupted(xpcall(body, function(problem)
    -- Lua disables the hook while it handles an error of the hook, so nothing could stop the script's handler.
    if not is_interrupted() then return handler(translate(problem, true)) end
  end))
end

do
  local create, resume, wrap = coroutine.create, coroutine.resume, coroutine.wrap

  local function finish_resume(ok, ...)
    if ok then return ok, ... end
    return unless_interrupted(ok, translate((...), false))
  end

  function coroutine.resume(...)
    return finish_resume(resume(...))
  end

  function coroutine.create(...)
    charge(COROUTINE_INSTRUCTIONS)
    return create(...)
  end

  function coroutine.wrap(...)
    charge(COROUTINE_INSTRUCTIONS)
    return wrap(...)
  end
end

-- Loading code

do
  local loadstring, byte, concat = loadstring, string.byte, table.concat
  local BYTECODE_MARK = 27

  local function load_text(source, name)
    if type(source) == "string" then
      charge(#source)
      -- After a space, Lua reads bytecode as text and rejects it.
      if byte(source) == BYTECODE_MARK then return loadstring(" " .. source, name or source) end
    end
    return loadstring(source, name)
  end
  globals.loadstring = load_text

  -- The pieces are joined first, so that the source is charged and checked for bytecode as a whole.
  function globals.load(reader, name)
    if type(reader) ~= "function" then error("bad argument #1 to 'load' (function expected, got " .. type(reader) .. ")") end
    local pieces = {}
    while true do
      local ok, piece = unless_interrupted(xpcall(reader, translate_on_stack))
      if not ok then return nil, piece end
      if piece == nil or piece == "" then return load_text(concat(pieces), name or "=(load)") end
      if type(piece) ~= "string" and type(piece) ~= "number" then return nil, "reader function must return a string" end
      pieces[#pieces + 1] = piece
    end
  end
end

-- Arguments that would crash Lua

do
  local gsub, has_stack_left = string.gsub, support.has_stack_left

  function string.gsub(...)
    local _, _, replacement = ...
    if type(replacement) ~= "string" and not has_stack_left() then error("C stack overflow") end
    return gsub(...)
  end
end

-- The garbage collector, whose settings all scripts share

do
  local collectgarbage = collectgarbage
  local RESULTS_OF_IGNORED = { stop = 0, restart = 0, setpause = 200, setstepmul = 200 }

  function globals.collectgarbage(option, size)
    if RESULTS_OF_IGNORED[option] then return RESULTS_OF_IGNORED[option] end
    if option == nil or option == "collect" or option == "step" then
      if option ~= "step" or size then charge(collectgarbage("count") * KILOBYTE_INSTRUCTIONS) end
      return collectgarbage(option, size)
    end
    -- Lua compares options only up to a zero byte, so a list of the forbidden ones would not be enough.
    if option ~= "count" then error("bad argument #1 to 'collectgarbage' (invalid option '" .. option .. "')") end
    return collectgarbage(option)
  end
end

-- The environment. `server` is Valkey's name for `redis`.

local environment, environment_metatable = freeze(strict(globals))
globals._G, globals.server = environment, globals.redis
environment_metatable.__metatable = freeze({ __index = support.reject_read })
getmetatable("").__metatable = freeze({ __index = globals.string })

local globals_while_loading
if redis_while_loading then
  local view = freeze(strict(redis_while_loading))
  globals_while_loading = strict({ redis = view, server = view })
end

-- Code that is compiled from now on gets the environment.
setfenv(0, environment)

local record = support.record

local function record_on_stack(problem)
  record(problem)
  return problem
end

-- Calls a script, a function, or the code of a library, which gets no `keys`. Returns its result, or raises its error again.
local function run(body, keys, arguments)
  local ok, result
  if globals_while_loading then
    environment_metatable.__index = keys and globals or globals_while_loading
    ok, result = xpcall(body, record_on_stack, keys, arguments)
  else
    globals.KEYS, globals.ARGV = keys, arguments
    ok, result = xpcall(body, record_on_stack)
    globals.KEYS, globals.ARGV = false, false
  end
  if not ok then error(result, 0) end
  return result
end

return run
