-- Reads, extends and verifies the hash chain of a node's audit log. To detect truncation across restarts, the node
-- stores a checkpoint { n, hash, start } in the Raft log (document audit/ID), once a second while entries are added.

local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local rotating_log <const> = require "mycorrizal.io.rotating_log"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local INITIAL_HASH <const> = ("0"):rep(64)
local CHECKPOINT_DELAY_MS <const> = 1000
local FLUSH_TIMEOUT_S <const> = 5

---@class myco.audit.chain
---@field n integer The sequence number of the newest audit entry.
---@field hash string The hash of the last entry's line.
---@field private start integer The sequence number of the oldest entry that log rotation has not deleted.
---@field private node myco.node
---@field private path string
---@field private keep integer The number of rotated files that the log retains.
---@field private file myco.lines
---@field private stop_timer fun()?
---@field private compared boolean? True once the log was checked for truncation against the previous run's checkpoint.
---@field private last_error string? The last checkpoint error that was logged.
local HashChain <const> = {}
HashChain.__index = HashChain

local function parse_line(line)
  local hash, text = line:match("^(%x+) (.*)$")
  if not hash or core.digest(text) ~= hash then return nil end
  return hash, json.decode(text)
end

--- Calls `on_entry` for every line of the log, oldest first. `entry` is nil for a corrupt line. `on_entry` may yield.
---@param path string
---@param keep integer
---@param on_entry fun(entry: table?, hash: string?, location: string)
function M.for_each_entry(path, keep, on_entry)
  for _, name in ipairs(rotating_log.files(path, keep)) do
    local line_number = 0
    for line in io.lines(name) do
      line_number = line_number + 1
      local hash, entry = parse_line(line)
      on_entry(entry, hash, ("%s, line %d"):format(name, line_number))
    end
  end
end

-- Returns the hash and number of the last entry on disk, from which the chain continues.
local function read_last_entry(path)
  for _, name in ipairs({ path, path .. ".1" }) do
    local line = rotating_log.last(name)
    if line then
      local hash, entry = parse_line(line)
      if entry then return hash, entry.n end
      core.report(("the end of the audit log is corrupt (%s); check it with `pulse audit --verify`"):format(name))
      break
    end
  end
  return INITIAL_HASH, 0
end

local function first_entry_number(self)
  for _, name in ipairs(rotating_log.files(self.path, self.keep)) do
    local file <close> = io.open(name, "rb")
    local _, entry = parse_line(file and file:read("l") or "")
    if entry then return entry.n end
  end
end

local function contains_hash(self, hash)
  local log_files = rotating_log.files(self.path, self.keep)
  for i = #log_files, 1, -1 do
    local file <close> = io.open(log_files[i], "rb")
    if file and file:read("a"):find(hash .. " ", 1, true) then return true end
  end
  return false
end

-- Detects whether the log has lost entries since the previous run's checkpoint. If so, the hash chain continues from
-- the checkpoint's hash, so that later verification still detects the gap.
local function detect_truncation(self, saved)
  if #rotating_log.files(self.path, self.keep) <= self.keep then self.start = math.min(self.start, saved.start) end
  if contains_hash(self, saved.hash) then return end
  core.report(("the audit log was truncated while this node was stopped: it had %d entries before the "
    .. "stop"):format(saved.n))
  self.n, self.hash = math.max(self.n, saved.n), saved.hash
end

local function prune_checkpoints(self, access)
  local is_member = {}
  for _, member in ipairs(self.node:inspect "members" or {}) do is_member["audit/" .. member.id] = true end
  for name in pairs(access:notes "audit/") do
    if not is_member[name] then access:note(name, nil) end
  end
end

local function save_checkpoint(self)
  local access, name = self.node.access, "audit/" .. self.node.id
  if not access:is_known() then return self:schedule_checkpoint() end
  local checkpoint = access:notes("audit/")[name]
  if checkpoint and not self.compared then detect_truncation(self, checkpoint) end
  self.compared = true
  if self.n == 0 or checkpoint and checkpoint.hash == self.hash and checkpoint.start == self.start then return end
  local version, message = access:note(name, { n = self.n, hash = self.hash, start = self.start })
  if version then
    self.last_error = nil
    return prune_checkpoints(self, access)
  end
  if message ~= self.last_error then
    core.report("cannot record the audit log's latest hash in the cluster: " .. message)
  end
  self.last_error = message
  self:schedule_checkpoint()
end

--- Schedules saving the log's newest hash in the cluster in one second, unless that is already scheduled.
function HashChain:schedule_checkpoint()
  if self.stop_timer or self.closed then return end
  self.stop_timer = loop.after(CHECKPOINT_DELAY_MS, function()
    self.stop_timer = nil
    if not self.closed then task.start(save_checkpoint, self) end
  end)
end

--- Records that an entry was appended to the log.
---@param n integer
---@param hash string
function HashChain:record_entry(n, hash)
  self.n, self.hash = n, hash
  self:schedule_checkpoint()
end

--- Returns the hash chain of an open audit log.
---@param node myco.node
---@param path string
---@param keep integer
---@param file myco.lines
---@return myco.audit.chain
function M.new(node, path, keep, file)
  local self = setmetatable({ node = node, path = path, keep = keep, file = file }, HashChain)
  self.hash, self.n = read_last_entry(path)
  self.start = first_entry_number(self) or self.n + 1
  file:on_turn(function() self.start = first_entry_number(self) or self.n + 1 end)
  self:schedule_checkpoint()
  return self
end

function HashChain:close()
  self.closed = true
  if self.stop_timer then self.stop_timer() end
end

--- Waits until all entries are in the file, as a request can finish before its entry does. Returns false on timeout.
---@return boolean
function HashChain:wait_until_written()
  local deadline_ms <const> = loop.now_ms() + FLUSH_TIMEOUT_S * 1000
  while not self.file:is_idle() and loop.now_ms() < deadline_ms do task.sleep "10ms" end
  return self.file:is_idle()
end

--- Verifies that the log is complete and unmodified. Returns the number of entries and the last hash, or nil and the
--- location of the damage.
---@return { entries: integer, hash: string }?
---@return string? message
---@return string? code
function HashChain:verify()
  if not self:wait_until_written() then
    return nil, ("cannot verify the audit log: the newest entries were not "
      .. "written to disk within %d s; retry later"):format(FLUSH_TIMEOUT_S), "ETIMEDOUT"
  end
  local n, newest_hash, start = self.n, self.hash, self.start
  local record_count, last_hash, corruption, saw_newest = 0, nil, nil, n == 0
  M.for_each_entry(self.path, self.keep, function(entry, hash, location)
    if corruption then return end
    if not entry then
      corruption = location .. ": the audit entry was modified"
    elseif not last_hash and entry.n ~= start then
      corruption = ("%s: the start of the audit log is missing: it begins at entry "
        .. "%d, but should begin at entry %d"):format(location, entry.n, start)
    elseif last_hash and entry.previous ~= last_hash then
      corruption = location .. ": the preceding audit entry is missing"
    end
    record_count, last_hash, saw_newest = record_count + 1, hash, saw_newest or hash == newest_hash
  end)
  if not corruption and not saw_newest then
    corruption = ("the end of the audit log is missing: %d entries were written, but the log has fewer"):format(n)
  end
  if corruption then return nil, corruption, "ECORRUPT" end
  return { entries = record_count, hash = last_hash or INITIAL_HASH }
end

return M
