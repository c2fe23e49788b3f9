-- The REPL's line editor where pulse is built without libedit, as on Windows. It has the interface of line_editor.c,
-- which replaces it elsewhere. libuv translates the keys of a Windows console into a terminal's sequences.

local file <const> = require "mycorrizal.io.file"
local line_buffer <const> = require "pulse.line_buffer"
local loop <const> = require "mycorrizal.io.loop"
local platform <const> = require "mycorrizal.io.platform"
local tty <const> = require "mycorrizal.io.tty"

local M <const> = {}

local CTRL_C <const>, CTRL_D <const>, CTRL_Z <const> = "\3", "\4", "\26"
local HISTORY_HEADER <const> = "_HiStOrY_V2_\n" -- The file has libedit's format.

local history = {}
local buffer = line_buffer.new(history)
local prompt = ""
local keyboard ---@type myco.keyboard? It is open while a line is edited.
local input, input_index = "", 1 -- The keys from `input_index` on are still to be handled.
local has_input_ended = false

local function write(...)
  io.stdout:write(table.concat { ... })
  io.stdout:flush()
end

M.size = tty.size

-- Erases the row without an escape sequence, which not every console understands.
local function erase(columns) return "\r" .. (" "):rep(columns - 1) .. "\r" end

--- Draws the prompt and the line. Writing the start again places the cursor, whatever the characters' widths.
function M.redisplay()
  if not keyboard then return end
  local columns <const> = M.size()
  local before <const>, after <const> = buffer:view(math.max(columns - #prompt - 1, 1))
  write(erase(columns), prompt, before, after, after ~= "" and "\r" .. prompt .. before or "")
end

--- Shows the prompt, and puts the terminal into editing mode.
---@param text string
function M.start(text)
  keyboard = keyboard or assert(tty.keyboard())
  prompt, buffer = text, line_buffer.new(history)
  M.redisplay()
end

function M.stop()
  if keyboard then keyboard:close() end
  keyboard = nil
end

--- Calls on_input() when read() has something to handle.
---@param on_input fun()
---@return fun() stop
function M.watch_input(on_input)
  if input_index <= #input or has_input_ended then
    loop.defer(on_input)
    return function() end
  end
  return assert(keyboard):watch(function(bytes)
    input, input_index, has_input_ended = input:sub(input_index) .. (bytes or ""), 1, not bytes
    on_input()
  end)
end

local function finish(event)
  write(erase(M.size()), prompt, line_buffer.printable(buffer:text()), event == "line" and "\r\n" or "")
  M.stop()
  return event, buffer:text()
end

--- Handles the pending keys, up to the first one that the REPL must act on.
---@return "tab"|"interrupt"|"end"|"line"|nil event After "end" or "line", call start() again.
---@return string? text
function M.read()
  while input_index <= #input do
    local key <const> = assert(line_buffer.key_at(input, input_index))
    input_index = input_index + #key
    if key:find "^[\r\n]" then return finish "line" end
    if key == CTRL_C then return finish "interrupt" end
    if (key == CTRL_D or key == CTRL_Z) and buffer:text() == "" then return finish "end" end
    if key == "\t" and input_index > #input then -- A tab that more input follows was pasted.
      M.redisplay()
      return "tab"
    end
    buffer:press(key)
  end
  if has_input_ended then return finish "end" end
  M.redisplay()
end

--- Returns the text, and the number of bytes before the cursor.
---@return string
---@return integer
function M.buffer() return buffer:text(), #buffer.before end

---@param text string
function M.insert(text)
  buffer:insert(text)
  M.redisplay()
end

--- Replaces the entries that the arrow keys recall.
---@param entries string[]
function M.set_history(entries) history = table.move(entries, 1, #entries, 1, {}) end

--- Returns the entries of a history file, oldest first.
---@param path string
---@return string[]
function M.read_history(path)
  local source <close> = io.open(path, "rb")
  local entries <const> = {}
  if not source or source:read "L" ~= HISTORY_HEADER then return entries end
  for entry in source:lines() do
    entries[#entries + 1] = entry:gsub("\\([0-3][0-7][0-7])", function(code) return string.char(tonumber(code, 8)) end)
  end
  return entries
end

---@param path string
---@return boolean? ok
---@return string? message
function M.write_history(path)
  local lines <const> = { HISTORY_HEADER }
  for _, entry in ipairs(history) do
    lines[#lines + 1] = entry:gsub("[\0- \\]", function(byte) return ("\\%03o"):format(byte:byte()) end) .. "\n"
  end
  local descriptor <const>, message <const> = file.open(path, "w", 384) -- 0600
  if not descriptor then return nil, message end
  local ok, failure = platform.make_private(descriptor)
  if ok then ok, failure = file.append(descriptor, table.concat(lines)) end
  file.close(descriptor)
  return ok, failure
end

return M
