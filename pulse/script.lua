-- Runs Lua non-interactively: `pulse -e LUA`, `pulse FILE.lua`, and a script on standard input.

local command <const> = require "pulse.command"
local node_targets <const> = require "pulse.node_targets"
local repl <const> = require "pulse.repl"

local M <const> = {}

---@class pulse.script
---@field code string
---@field name string? File name, for error messages.
---@field arguments string[]?
---@field piped boolean? It was read from standard input.

--- Reads a script from a file, or from standard input if the path is "-".
---@param path string
---@param arguments string[]
---@return pulse.script?
---@return string? message
function M.read(path, arguments)
  local code, message = command.read_text(path)
  if not code then return nil, "cannot read the script: " .. message end
  code = code:gsub("^#![^\n]*", "") -- an interpreter line
  return { code = code, name = path ~= "-" and path or "stdin", arguments = arguments, piped = path == "-" }
end

-- Returns whether `input` continues the previous input. A line that could stand alone, like `-x`, must be indented.
local function is_continuation(previous, input)
  if not repl.is_lua(previous) or not repl.is_lua(previous .. "\n" .. input) then return false end
  if input:find("^%s*%-%-[^\n]*$") or not repl.is_valid(input) then return true end
  return input:find("^%s+[-~(:{\"'[]") ~= nil and not input:find("^%s*%-%-") or input:find("^%-%s") ~= nil
end

-- Splits text into REPL inputs, and also returns the last one's position. Returns nil if one has a syntax error.
local function split_inputs(code)
  local repl_inputs, last_position, position = {}, 1, 1
  for input in repl.inputs((code .. "\n"):gmatch("([^\n]*)\n")) do
    local input_start = code:find(input:match("[^\n]*"), position, true) or position
    position = input_start + #input
    if repl_inputs[1] and is_continuation(repl_inputs[#repl_inputs], input) then
      repl_inputs[#repl_inputs] = repl_inputs[#repl_inputs] .. "\n" .. input
    elseif repl.is_valid(input) then
      repl_inputs[#repl_inputs + 1], last_position = input, input_start
    else
      return nil
    end
  end
  return repl_inputs, last_position
end

-- Returns whether the input has a `return` that ends the script. A top-level `return VALUE` only shows a value, as in
-- the REPL. To ignore a `return` in a string, comment or nested function, it inserts a goto there: at a real one, the
-- code compiles only if the goto's label is added at the end.
local function has_bare_return(input)
  for position in input:gmatch("()%f[%w_]return%f[^%w_]") do
    local code_before, rest = input:sub(1, position - 1), input:sub(position)
    local goto_probe = ("do %s goto end_of_script %s\nend"):format(code_before, rest)
    local returns_value = load(code_before) and rest:gsub("%-%-[^\n]*", ""):find("^return%s*[^%s;]")
    if not returns_value and not load(goto_probe) and load(goto_probe .. " ::end_of_script::") then return true end
  end
  return false
end

-- Decides how to run piped text. If it needs the REPL (for `:members`, or several expressions), returns a list of
-- inputs. If it is plain Lua, or has an early `return` (which must end all of it), returns nil and a single Lua chunk.
local function plan_execution(code)
  if repl.is_lua(code) then return nil, code end
  local inputs, last_position = split_inputs(code)
  if not inputs then return nil, code end
  for i = 1, #inputs - 1 do
    if has_bare_return(inputs[i]) then
      local chunk = code:sub(1, last_position - 1) .. "return " .. inputs[#inputs]
      if not load(chunk) then chunk = code:sub(1, last_position - 1) .. inputs[#inputs] end
      return nil, chunk
    end
  end
  return inputs
end

local function run_script(targets, script, as_json)
  if script.arguments and script.arguments[1] then
    local hello, message, code = targets.client:request({ op = "hello" })
    if not hello then return repl.fail({ message = message, code = code }, as_json) end
    if not hello.script_arguments then
      message = ("cannot pass arguments to the script: %s runs an older version; upgrade that node"):format(hello.name)
      return repl.fail({ message = message, code = "ENOTSUP" }, as_json)
    end
  end
  if not script.name then return repl.evaluate(targets, script.code, as_json) end
  if not script.piped or script.arguments[1] then return repl.run_chunk(targets, script, as_json) end
  local inputs, chunk = plan_execution(script.code)
  if not inputs then return repl.run_chunk(targets, { code = chunk, name = script.name, arguments = {} }, as_json) end
  targets.conversing, targets.scripted = true, true
  for _, input in ipairs(inputs) do
    if not repl.evaluate(targets, input, as_json) then return false end
  end
  return true
end

--- Runs a script on the node, and stops at its first error.
---@param client pulse.client
---@param script pulse.script
---@param as_json boolean?
---@return integer status
function M.run(client, script, as_json)
  return run_script(node_targets.new(client), script, as_json) and command.DONE or command.FAILED
end

return M
