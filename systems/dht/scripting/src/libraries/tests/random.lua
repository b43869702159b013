-- Generators for the seeded tests. The test provides `random(low, high)`.

function pick(choices)
  return choices[random(1, #choices)]
end

function random_bytes(length_max)
  local bytes = {}
  for index = 1, random(0, length_max) do
    bytes[index] = random(0, 255)
  end
  return string.char(unpack(bytes))
end

-- Returns a number with at most 14 significant digits, which JSON preserves.
function random_number()
  local magnitude = 2 ^ random(0, 46)
  return tonumber(random(-magnitude, magnitude) .. "e" .. pick({ 0, 0, random(-9, 9), random(-280, 280) }))
end

function random_value(depth_max)
  local kind = random(1, depth_max > 0 and 6 or 3)
  if kind == 1 then
    return random(0, 1) == 1
  elseif kind == 2 then
    return random_number()
  elseif kind == 3 then
    return random_bytes(pick({ 3, 40, 300 }))
  end
  local entries = {}
  for index = 1, random(0, depth_max == 1 and 20 or 3) do
    entries[kind == 4 and index or random_bytes(6)] = random_value(depth_max - 1)
  end
  return entries
end

function random_format()
  local options = {}
  for index = 1, random(0, 6) do
    local option = pick({ "b", "B", "h", "H", "l", "L", "T", "f", "d", "s", "x", "<", ">", " ", "c", "c0", "i", "I", "!" })
    local suffix = option:find("^[ciI!]$") and pick({ "", random(0, 8), random(0, 40), 2 ^ random(0, 32) }) or ""
    options[index] = random(1, 30) == 1 and random_bytes(1) or option .. suffix
  end
  return table.concat(options)
end

-- Replaces up to two bytes at a random position.
function mutate(text)
  local position = random(0, #text)
  local inserted = pick({ random_bytes(2), pick({ '"', "\\", "\\u", "\\ud800", "[", "{", "}", ",", "-", "0x", "e", "nan(" }) })
  return text:sub(1, position) .. inserted .. text:sub(position + 1 + random(0, 2))
end

function equal(a, b)
  if type(a) ~= "table" or type(b) ~= "table" then
    return a == b
  end
  for key in pairs(b) do
    if a[key] == nil then
      return false
    end
  end
  for key, value in pairs(a) do
    if not equal(value, b[key]) then
      return false
    end
  end
  return true
end

-- Asserts that a call succeeds or returns an ordinary error. `pcall` also catches panics, so the message must be checked.
function survives(...)
  local is_ok, failure = pcall(...)
  assert(is_ok or tostring(failure):find("^runtime error"), failure)
end
