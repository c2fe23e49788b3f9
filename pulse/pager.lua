-- Long answers, a page at a time: through $PAGER, or less. What is no terminal gets them as they are.

local line <const> = require "pulse.line"
local platform <const> = require "mycorrizal.io.platform"
local process <const> = require "mycorrizal.io.process"
local task <const> = require "mycorrizal.task"
local tty <const> = require "mycorrizal.io.tty"

local M <const> = {}

local LESS <const> = "FRX" -- ends by itself when all fits, shows colours, leaves the text on the screen
-- Windows has only `more`, which garbles UTF-8. Its console keeps the text that scrolls away.
local OTHERWISE <const> = platform.is_windows and ""
  or "if command -v less >/dev/null; then exec less; else exec cat; fi"

local EPIPE <const> = 32
local FAILED <const> = 2 -- exit status

local wanted = true

--- No pages from now on.
function M.refuse()
  wanted = false
end

local function count_rows(text, width)
  local rows = 0
  for row in text:gsub("\27%[%d*m", ""):gmatch("([^\n]*)\n") do
    rows = rows + math.max(1, ((utf8.len(row) or #row) + width - 1) // width)
  end
  return rows
end

-- nil when none is wanted, or there is nothing to turn.
local function pager_for(text)
  local pager = os.getenv("PAGER") or OTHERWISE
  if not wanted or pager:match("^%s*$") or not tty.is_terminal(0) or not tty.is_terminal(1) then return nil end
  local width, height = line.size()
  return count_rows(text, width) >= height and pager or nil
end

-- Ctrl-C is for the pager meanwhile, and we go on. Its exit status; nil when it could not be started.
local function show(pager, text)
  local stop = tty.watch_interrupt(function() end)
  local environment = { LESS = os.getenv("LESS") or LESS }
  local running
  task.await(function(callback)
    local message, code
    running, message, code = process.run(platform.shell(pager), environment, callback, text)
    return running, message, code
  end)
  stop()
  return running and running.status
end

--- Writes to standard output without paging. If that fails, pulse exits with a failure, so that incomplete output
--- never looks complete. A reader that has gone away, such as `head`, needs no message.
---@param text string
function M.write_plain(text)
  local written, message, number = io.stdout:write(text)
  if written then written, message, number = io.stdout:flush() end
  if written then return end
  if number ~= EPIPE then io.stderr:write("pulse: cannot write to standard output: ", message, "\n") end
  os.exit(FAILED)
end

--- Like write_plain(), but shows the text a page at a time on a terminal that is too small for it.
---@param text string
function M.write(text)
  local pager = pager_for(text)
  if not pager or show(pager, text) ~= 0 then M.write_plain(text) end
end

return M
