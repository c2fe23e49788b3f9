-- Runs an external program for a workflow. The program receives records as JSON Lines on its standard input, and writes
-- one line for each on its standard output. Its standard error is copied to the log.

local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"
local process <const> = require "mycorrizal.io.process"
local stdin <const> = require "mycorrizal.io.stdin"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

local OUTPUT_LINE_BYTES_MAX <const> = 16 << 20
local EXIT_TIMEOUT <const> = "1s" -- how long the program may take to exit after its input is closed, before SIGTERM
local SIGKILL_DELAY <const> = "5s" -- the time between SIGTERM and SIGKILL
local LOG_LINE_BYTES_MAX <const> = 1000 -- the maximum length of a logged line
-- An input line counts as failed after the program has crashed on it this many times in a row.
local CRASHES_PER_LINE_MAX <const> = 2
local EXTRA_OUTPUT_WAIT <const> = "50ms" -- After the first batch, the wait to detect more output lines than inputs.

-- The shell sets the memory limit, and then execs the program. The limit counts writable memory, not all mappings.
local MEMORY_LIMIT_SCRIPT <const> = 'ulimit -d "$1" && shift && exec "$@"'

---@class myco.workflow.subprocess.options
---@field command string[] the program and its arguments
---@field folder string the working directory
---@field memory integer the memory limit in bytes
---@field environment table<string, string>? variables in addition to those of this process
---@field timeout number? how long request() waits for each reply, in seconds
---@field confirms boolean? After a crash or timeout, request() verifies the earlier replies by sending the lines again.
---@field log fun(level: string, message: string)

---@class myco.workflow.subprocess.child: myco.process
---@field tree { stop: fun(self, is_forced: boolean), close: fun(self) }

---@class myco.workflow.subprocess
---@field private options myco.workflow.subprocess.options
---@field process myco.workflow.subprocess.child? nil unless the program is running
---@field out myco.io.input the program's standard output
---@field private partial_line string the start of an output line whose newline has not arrived
---@field private has_replied boolean? the program has replied at least once, in any of its runs
---@field private lines fun(): string? iterates over the output lines that have arrived and are unread
---@field private last_stderr_line string? the last line that the program wrote to standard error
---@field private stderr_task myco.task
---@field private owes_replies boolean? True while the running program has not replied to all lines that it was sent.
---@field private has_completed_batch boolean? Whether the running program has replied to a whole batch.
---@field private normal_exit string? The program's exit status for empty input, or "running" if it does not exit.
local Subprocess <const> = {}
Subprocess.__index = Subprocess

local function build_environment(extra_variables)
  local environment <const>, is_overridden <const> = { "PYTHONUNBUFFERED=1" }, {} -- Python would buffer its replies.
  if platform.is_windows then table.insert(environment, "PYTHONUTF8=1") end -- Python would use the ANSI code page.
  for name, value in pairs(extra_variables or {}) do
    environment[#environment + 1], is_overridden[paths.fold_case(name)] = name .. "=" .. value, true
  end
  for name, value in pairs(uv.os_environ()) do
    if not is_overridden[paths.fold_case(name)] then environment[#environment + 1] = name .. "=" .. value end
  end
  return environment
end

-- Starts the program, with its child processes in `child.tree`. macOS has no way to limit a program's memory.
local function spawn(options, stdout, stderr)
  local argv <const> = platform.name == "linux"
    and { "/bin/sh", "-c", MEMORY_LIMIT_SCRIPT, "sh", tostring(options.memory // 1024) } or {}
  table.move(options.command, 1, #options.command, #argv + 1, argv)
  local child <const>, message, code = process.spawn(argv, {
    talk = true, folder = options.folder, environment = build_environment(options.environment), out = stdout,
    err = stderr, detached = not platform.is_windows, -- There, a detached program would outlive a crash of ours.
  })
  if not child then return nil, message, code end
  ---@cast child myco.workflow.subprocess.child
  child.tree, message, code = core.process_tree(child.pid, options.memory)
  if child.tree then return child end
  child:kill "sigkill"
  return nil, ("%s: %s"):format(options.command[1], message), code
end

-- Sends a signal to the program, and to the programs that it has started.
local function kill_group(child, signal)
  if not child.status then child.tree:stop(signal == "sigkill") end
end

-- Returns an iterator over the complete lines, and the unfinished last line. That line is split off first, because
-- matching the line pattern against it takes quadratic time: minutes if it is long.
local function split_lines(text)
  local last_newline <const> = text:match "^.*()\n" or 0
  return text:sub(1, last_newline):gmatch "([^\n]*)\n", text:sub(last_newline + 1)
end

local function log_stderr(self, stderr)
  local _ <close> = setmetatable({}, { __close = function() stderr:close() end })
  local partial_line = ""
  while true do
    local bytes = stderr:read()
    if not bytes or bytes == "" then break end
    local lines <const>, remainder <const> = split_lines(partial_line .. bytes)
    for line in lines do
      self.last_stderr_line = line:sub(1, LOG_LINE_BYTES_MAX)
      self.options.log("info", self.last_stderr_line)
    end
    partial_line = remainder:sub(1, LOG_LINE_BYTES_MAX)
  end
  if partial_line ~= "" then
    self.last_stderr_line = partial_line
    self.options.log("info", partial_line)
  end
end

---@param options myco.workflow.subprocess.options
---@return myco.workflow.subprocess
function M.new(options)
  return setmetatable({ options = options, partial_line = "" }, Subprocess)
end

--- Starts the program, unless it is running.
---@return true?
---@return string? message
---@return string? code
function Subprocess:start()
  if self.process then return true end
  local stdout_pipe, stderr_pipe = assert(uv.pipe({ nonblock = true }, {})), assert(uv.pipe({ nonblock = true }, {}))
  local child, message, code = spawn(self.options, stdout_pipe.write, stderr_pipe.write)
  uv.fs_close(stdout_pipe.write)
  uv.fs_close(stderr_pipe.write)
  if not child then
    uv.fs_close(stdout_pipe.read)
    uv.fs_close(stderr_pipe.read)
    return nil, message, code
  end
  self.process, self.out = child, assert(stdin.open(stdout_pipe.read))
  self.partial_line, self.last_stderr_line = "", nil
  self.lines, self.owes_replies, self.has_completed_batch = function() end, false, false
  self.stderr_task = task.start(log_stderr, self, assert(stdin.open(stderr_pipe.read)))
  return true
end

--- Waits for the program to exit, and returns a message that describes how it exited.
---@return string
function Subprocess:describe_exit()
  -- Kill the program if it has closed its output but does not exit in time.
  if not task.deadline(SIGKILL_DELAY, self.process.wait_end, self.process) then kill_group(self.process, "sigkill") end
  local status = self.process:wait_end()
  local exit_cause = status > 128 and not platform.is_windows and ("on signal %d"):format(status - 128)
    or ("with status %d"):format(status)
  self.stderr_task:join()
  return ("%s exited %s%s"):format(self.options.command[1], exit_cause,
    self.last_stderr_line and ": " .. self.last_stderr_line or "")
end

--- Returns the next bytes of the program's output, or "" at the end.
---@return string? bytes
---@return string? message
---@return string? code
function Subprocess:read() return self.out:read() end

local function next_line(self)
  local line
  while not line do
    local bytes = self.out:read()
    if not bytes or bytes == "" then return nil end
    if #self.partial_line + #bytes > OUTPUT_LINE_BYTES_MAX then
      kill_group(self.process, "sigkill")
      return nil
    end
    self.lines, self.partial_line = split_lines(self.partial_line .. bytes)
    line = self.lines()
  end
  return line
end

--- Runs the program with `text` as its whole input, and waits for it to exit successfully. Its output is logged.
---@param text string
---@return true?
---@return string? message
---@return string? code
function Subprocess:give(text)
  local ok, message, code = self:start()
  if not ok then return nil, message, code end
  self.process:write(text)
  self.process:hang_up()
  for line in next_line, self do self.options.log("info", line:sub(1, LOG_LINE_BYTES_MAX)) end
  local has_failed = self.process:wait_end() ~= 0
  message = has_failed and self:describe_exit() or nil
  self:stop()
  if has_failed then return nil, message, "EIO" end
  return true
end

-- Returns the next reply. If there is none, stops the program, and returns nil and the reason.
local function read_reply(self)
  local buffered_line <const> = self.lines()
  if buffered_line then return buffered_line end
  local timeout <const> = self.options.timeout
  local line, _, code = task.deadline(timeout, next_line, self)
  if line then return line end
  local reason
  if code == "ETIMEDOUT" then
    local message_format =
      "%s did not reply within %g s: it must write one line for each input line and flush its output"
    reason = message_format:format(self.options.command[1], timeout)
    kill_group(self.process, "sigkill")
  end
  reason = reason or self:describe_exit()
  self:stop()
  return nil, reason
end

-- Sends the lines from index `first` on, and collects their replies. Returns the reason if some replies are missing.
local function exchange_lines(self, lines, first, replies)
  local is_started, message = self:start()
  if not is_started then return message end
  self.owes_replies = true
  self.process:write(table.concat(lines, "\n", first) .. "\n")
  for i = first, #lines do
    local reply, reason = read_reply(self)
    if not reply then return reason end
    replies[i], self.has_replied = reply, true
  end
  self.owes_replies = false
end

-- Stops the program and fails. Replies are matched by order, so one extra or missing line shifts all later ones.

local function fail_misaligned(self, detail)
  self:stop()
  return nil, ("the replies of %s are out of step: %s. The program must print exactly one line for each input line, "
    .. "and write other output to standard error"):format(self.options.command[1], detail), "EINVAL"
end

-- Fails because the program printed a surplus line. `is_late` means that replies may have gone to the wrong records.
local function fail_on_extra_output(self, line, is_late)
  return fail_misaligned(self,
    ("the program printed more lines than it received, such as '%s'%s"):format(line:sub(1, 100),
    is_late and ", so records that were already delivered may be wrong or missing and must be read again" or ""))
end

-- Returns any unexpected output that the program has printed since its last reply. Does not wait.
local function unexpected_output(self)
  if not self.process then return nil end
  for line in self.lines do
    if line:find "%S" then return line end
  end
  local text <const> = self.partial_line .. (self.out:is_ready() and self.out:read() or "")
  self.partial_line = ""
  return text:match "%S[^\n]*"
end

-- Closes the program's input, and reads until it exits, is silent for `timeout`, or prints more than `expected_count`
-- lines. Returns the lines, and how the program ended.
local function read_final_replies(self, expected_count)
  local lines <const>, timeout <const> = {}, self.options.timeout
  self.process:hang_up()
  while #lines <= expected_count do
    local line <const> = self.lines() or task.deadline(timeout, next_line, self)
    if not line then break end
    if #lines < expected_count or line:find "%S" then lines[#lines + 1] = line end
  end
  if #lines == expected_count and self.partial_line:find "%S" then lines[#lines + 1] = self.partial_line end
  local status <const> = #lines <= expected_count and task.deadline(EXIT_TIMEOUT, self.process.wait_end, self.process)
  self:stop()
  return lines, status and tostring(status) or "running"
end

-- Sends lines `first` to `last` to a new process and reads all its output, to see whether it prints one line for each.
local function resend_to_new_process(self, lines, first, last)
  if not self:start() then return {}, "not started" end
  self.owes_replies = true
  if first <= last then self.process:write(table.concat(lines, "\n", first, last) .. "\n") end
  return read_final_replies(self, last - first + 1)
end

-- Returns whether the exit is normal: status 0, or the status for empty input (some programs fail or hang at EOF).
local function is_normal_exit(self, exit_status)
  if exit_status == "0" then return true end
  self.normal_exit = self.normal_exit or select(2, resend_to_new_process(self, {}, 1, 0))
  return exit_status == self.normal_exit
end

-- Returns whether the replies are shifted: a new process's `reply` to line `first` appears later in `replies`.
local function are_replies_shifted(replies, first, reply)
  if not reply or reply == replies[first] or not reply:find "^%s*[{%[]" then return false end
  for i = first + 1, #replies do
    if replies[i] == reply then return true end
  end
  return false
end

-- After a crash or timeout, resends the answered lines to a new process, and keeps only replies that it confirms.
local function confirm_replies(self, lines, first, replies, had_earlier_batch)
  local reply_count, confirmed_replies = #replies - first + 1, {}
  while reply_count > 0 do
    local new_replies <const>, exit_status <const> = resend_to_new_process(self, lines, first, first + reply_count - 1)
    if #new_replies > reply_count then return fail_on_extra_output(self, new_replies[#new_replies], false) end
    if had_earlier_batch and are_replies_shifted(replies, first, new_replies[1]) then
      return fail_on_extra_output(self, replies[first], true)
    end
    if #new_replies < reply_count and exit_status == "0" then
      return fail_misaligned(self, ("the program printed %d lines for %d records"):format(#new_replies, reply_count))
    end
    if #new_replies == reply_count and is_normal_exit(self, exit_status) then
      confirmed_replies = new_replies
      break
    end
    reply_count = reply_count // 2
  end
  for i = #replies, first, -1 do replies[i] = confirmed_replies[i - first + 1] end
  return true
end

--- Sends lines to the program, and returns its reply to each. If it crashes twice on a line, that line's reply is the
--- reason, as a JSON string. A crash before the program has ever replied is not blamed on a line, and fails the call.
--- Fails with EINVAL if the program prints too many or too few lines.
---@param lines string[]
---@return string[]?
---@return string? message
---@return string? code
function Subprocess:request(lines)
  local extra_output = unexpected_output(self)
  if extra_output then return fail_on_extra_output(self, extra_output, true) end
  local replies, crashes = {}, 0
  while #replies < #lines do
    local earlier_count, had_earlier_batch = #replies, self.process ~= nil and self.has_completed_batch
    local reason = exchange_lines(self, lines, earlier_count + 1, replies)
    if reason and not self.has_replied then return nil, reason, "EIO" end
    if reason and self.options.confirms then
      local ok, message, code = confirm_replies(self, lines, earlier_count + 1, replies, had_earlier_batch)
      if not ok then return nil, message, code end
    end
    crashes = #replies == earlier_count and crashes + 1 or 1
    if reason and crashes >= CRASHES_PER_LINE_MAX then replies[#replies + 1], crashes = json.encode(reason), 0 end
  end
  if not self.has_completed_batch then task.sleep(EXTRA_OUTPUT_WAIT) end
  extra_output = unexpected_output(self)
  if extra_output then return fail_on_extra_output(self, extra_output, self.has_completed_batch) end
  self.has_completed_batch = true
  return replies
end

--- Ends the program after the last request(), waiting up to `timeout` for it to exit. Fails with EINVAL if it prints an
--- extra line, which shows that its earlier replies were matched to the wrong requests.
---@return true?
---@return string? message
---@return string? code
function Subprocess:finish()
  if not self.process or self.owes_replies then return true end
  local extra_output <const> = read_final_replies(self, 0)[1]
  if extra_output then return fail_on_extra_output(self, extra_output, true) end
  return true
end

local function wait_or_kill(child)
  if task.deadline(EXIT_TIMEOUT, child.wait_end, child) then return end
  kill_group(child, "sigterm")
  if task.deadline(SIGKILL_DELAY, child.wait_end, child) then return end
  kill_group(child, "sigkill")
  child:wait_end()
end

--- Stops the program and waits for it to exit: closes its input, then sends SIGTERM, and finally SIGKILL.
function Subprocess:stop()
  local child = self.process
  if not child then return end
  self.process = nil
  child:hang_up()
  self.out:close()
  task.shield(wait_or_kill, child)
  child.tree:close()
end

-- Aliases for names from earlier releases, which third-party connectors may still use.
Subprocess.ask, Subprocess.epitaph = Subprocess.request, Subprocess.describe_exit

return M
