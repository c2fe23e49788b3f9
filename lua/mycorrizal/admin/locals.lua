-- Keeps the top-level local variables of one REPL input for the following inputs.
--
-- Lua's own compiler decides which names are local. The input is compiled with one more statement, which creates a
-- closure `function() return NAME end` for every word in it. The closure of a global has _ENV as its upvalue. Any other
-- closure refers to a local, and shares that variable with the functions that the input defined.

local M <const> = {}

--- Closures that return the current value of each variable, by name.
---@alias myco.locals table<string, fun(): any>

local function capture_statement(code)
  local fields, seen = {}, { _ENV = true }
  for name in code:gmatch("[%a_][%w_]*") do
    if not seen[name] and load("local " .. name) then -- Keywords do not compile.
      fields[#fields + 1] = ("%s = function() return %s end"):format(name, name)
    end
    seen[name] = true
  end
  return (";(...) { %s };"):format(table.concat(fields, ", "))
end

-- No statement can follow a top-level `return`. The text before that keyword is a complete chunk, and does not end
-- inside a comment.
local function find_return(code)
  for at in code:gmatch("()%f[%w_]return%f[^%w_]") do
    local before = code:sub(1, at - 1)
    if load(before) and not load(before .. " )") then return at end
  end
end

--- Compiles valid Lua statements. The caller passes the chunk a function, which receives the candidates for `keep`.
--- Returns nil if the code has no locals that could be kept.
---@param code string
---@param name string Chunk name.
---@param env table
---@return function?
function M.compile(code, name, env)
  if not code:find("%f[%w_]local%f[^%w_]") then return nil end
  local capture, at = capture_statement(code), find_return(code)
  local source = at and code:sub(1, at - 1) .. capture .. code:sub(at) or code .. "\n" .. capture
  return (load(source, name, "t", env))
end

--- Adds those candidates that are locals, and removes the globals that they hide.
---@param locals myco.locals
---@param env table
---@param candidates myco.locals
function M.keep(locals, env, candidates)
  for name, getter in pairs(candidates) do
    if debug.getupvalue(getter, 1) ~= "_ENV" then
      locals[name] = getter
      rawset(env, name, nil)
    end
  end
end

--- Assigns to a kept local.
---@param locals myco.locals
---@param name string
---@param value any
function M.assign(locals, name, value)
  -- The compiler inlines a <const> literal, so its closure has no upvalue.
  if not debug.setupvalue(locals[name], 1, value) then
    error(("attempt to assign to const variable '%s'"):format(name), 3)
  end
end

return M
