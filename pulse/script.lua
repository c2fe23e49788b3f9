-- Runs Lua that nobody types: `pulse -e LUA`, `pulse FILE.lua`, and a script on standard input.

local command <const> = require "pulse.command"
local repl <const> = require "pulse.repl"
local targets <const> = require "pulse.node_targets"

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
  local code, message = command.read_content(path)
  if not code then return nil, "cannot read the script: " .. message end
  code = code:gsub("^\239\187\191", ""):gsub("^#![^\n]*", "") -- a byte order mark, and an interpreter line
  return { code = code, name = path ~= "-" and path or "stdin", arguments = arguments, piped = path == "-" }
end

-- Splits text into the inputs that the REPL would read. Returns nil if one of them has a syntax error.
local function split_inputs(code)
  local inputs = {}
  for input in repl.inputs((code .. "\n"):gmatch("([^\n]*)\n")) do
    if not repl.is_valid(input) then return nil end
    inputs[#inputs + 1] = input
  end
  return inputs
end

local function run(to, script, as_json)
  if script.arguments and script.arguments[1] then
    local hello, message, code = to.client:request({ op = "hello" })
    if not hello then return repl.fail({ message = message, code = code }, as_json) end
    if not hello.script_arguments then
      message = ("cannot pass arguments to the script: %s runs an older version; upgrade that node"):format(hello.name)
      return repl.fail({ message = message, code = "ENOTSUP" }, as_json)
    end
  end
  if not script.name then return repl.evaluate(to, script.code, as_json) end
  -- A pipe may also carry REPL input that is not a Lua chunk, such as `:members` or several expressions.
  local inputs = script.piped and not script.arguments[1] and not repl.is_lua(script.code) and split_inputs(script.code)
  if not inputs then return repl.run_chunk(to, script, as_json) end
  to.conversing, to.scripted = true, true
  for _, input in ipairs(inputs) do
    if not repl.evaluate(to, input, as_json) then return false end
  end
  return true
end

--- Runs a script on the node, and stops at its first error.
---@param client pulse.client
---@param script pulse.script
---@param as_json boolean?
---@return integer status
function M.run(client, script, as_json)
  return run(targets.new(client), script, as_json) and command.DONE or command.FAILED
end

return M
