-- Runs journalctl, and returns the entries that it prints.

local entries <const> = require "connectors.journald.entries"
local journald_directory <const> = require "connectors.journald.directory"
local subprocess <const> = require "mycorrizal.connector.subprocess"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local MEMORY_LIMIT_BYTES <const> = 4 << 30
local WARNINGS_MAX <const> = 100 -- distinct warnings that are remembered, so that each is logged once

---@class connectors.journald.journalctl
---@field private base string[] the command and the arguments that every invocation of journalctl has
---@field private directory string?
---@field private context table
---@field private size_max integer
---@field private warned table<string, true>
---@field private warning_count integer
---@field private program myco.workflow.subprocess?
---@field private decoder connectors.journald.decoder?
local Journalctl <const> = {}
Journalctl.__index = Journalctl

--- Prepares to read a journal.
---@param directory string? (default: the machine's journal)
---@param size_max integer
---@param context table
---@return connectors.journald.journalctl
function M.new(directory, size_max, context)
  -- Without --all, journalctl prints null for each value above 4 KiB.
  local base_command <const> = { "journalctl", "--no-pager", "--output=json", "--all" }
  if directory then base_command[#base_command + 1] = "--directory=" .. directory end
  return setmetatable({
    base = base_command, directory = directory, context = context, size_max = size_max, warned = {}, warning_count = 0,
  }, Journalctl)
end

-- Stops journalctl and returns an error message if a journal file is unreadable, which it would silently omit.
local function stop_if_unreadable(self)
  local problem <const> = self.directory and journald_directory.find_unreadable_file(self.directory)
  if problem then self:stop() end
  return problem
end

-- Reaps journalctl after its output has ended. Returns nil, plus a message and a code if it failed.
local function reap_journalctl(self)
  local program <const> = assert(self.program)
  local exit_message <const> = program:describe_exit()
  local status <const> = program.process.status
  self:stop()
  if status == 127 then return nil, "cannot find journalctl: install systemd, or add it to PATH", "EINVAL" end
  if status ~= 0 then return nil, exit_message, "EIO" end
  return nil
end

-- Logs each distinct line of journalctl's stderr, the only place where it reports denied access and corrupt files.
local function warn_once(self, line)
  if self.warned[line] then return end
  if self.warning_count == WARNINGS_MAX then self.warned, self.warning_count = {}, 0 end
  self.warned[line], self.warning_count = true, self.warning_count + 1
  self.context.log("warn", "journalctl: " .. line)
end

--- Starts a journalctl process with these additional arguments.
---@param arguments string[]
---@return true?
---@return string? message
---@return string? code
function Journalctl:start(arguments)
  local problem <const> = stop_if_unreadable(self)
  if problem then return nil, problem, "EIO" end
  local command <const> = table.move(self.base, 1, #self.base, 1, {})
  local journalctl_process <const> = subprocess.new {
    command = table.move(arguments, 1, #arguments, #command + 1, command), folder = ".", memory = MEMORY_LIMIT_BYTES,
    environment = { SYSTEMD_COLORS = "0" }, log = function(_, line) warn_once(self, line) end,
  }
  local is_started <const>, message, code = journalctl_process:start()
  if not is_started then return nil, message, code end
  self.program, self.decoder = journalctl_process, entries.new_decoder(self.context.engine, self.size_max)
  return true
end

--- Returns whether journalctl has been started, and its output has not been read to its end.
---@return boolean
function Journalctl:is_running() return self.program ~= nil end

--- Waits for output, and returns its entries, which may be none. Returns nil when journalctl has exited.
---@param timeout_ms integer? the longest time to wait for output
---@return connectors.journald.entry[]?
---@return string? message
---@return string? code
function Journalctl:read(timeout_ms)
  local journalctl_process <const> = assert(self.program)
  local bytes, _, timeout_code
  if timeout_ms then
    bytes, _, timeout_code = task.deadline(timeout_ms .. "ms", journalctl_process.read, journalctl_process)
  else
    bytes = journalctl_process:read()
  end
  local problem <const> = stop_if_unreadable(self)
  if problem then return nil, problem, "EIO" end
  if timeout_code == "ETIMEDOUT" then return {} end
  if bytes and bytes ~= "" then
    local new_entries <const> = self.decoder:feed(bytes)
    for _, entry in ipairs(new_entries) do
      if not entry.cursor then
        self:stop()
        return nil, ("journalctl printed a line that is not a journal entry: %q"):format(entry.json:sub(1, 200)), "EIO"
      end
    end
    return new_entries
  end
  return reap_journalctl(self)
end

--- Runs journalctl for a single entry, and returns its cursor, or false if there is no entry.
---@param ... string arguments for journalctl, whose first entry is used
---@return string|false|nil
---@return string? message
---@return string? code
function Journalctl:first_cursor(...)
  local _ <close> = setmetatable({}, { __close = function() self:stop() end })
  local is_started <const>, start_error, start_code = self:start { "--output-fields=PRIORITY", ... }
  if not is_started then return nil, start_error, start_code end
  while true do
    local new_entries <const>, message, code = self:read()
    if message then return nil, message, code end
    if not new_entries then return false end
    if new_entries[1] then return new_entries[1].cursor end
  end
end

--- Returns the IDs of the boots in the journal.
---@return string[]?
---@return string? message
---@return string? code
function Journalctl:list_boot_ids()
  local _ <close> = setmetatable({}, { __close = function() self:stop() end })
  local is_started <const>, start_error, start_code = self:start { "--field=_BOOT_ID" }
  if not is_started then return nil, start_error, start_code end
  local program <const>, output <const>, ids <const> = assert(self.program), {}, {}
  repeat
    output[#output + 1] = program:read() or ""
  until output[#output] == ""
  local _, message, code = reap_journalctl(self)
  if message then return nil, message, code end
  for id in table.concat(output):gmatch(("%x"):rep(32)) do ids[#ids + 1] = id end
  return ids
end

--- Stops the journalctl process, if one is running.
function Journalctl:stop()
  local program <const> = self.program
  if not program then return end
  self.program = nil
  program.process:kill "sigterm"
  program:stop()
end

return M
