-- Holds on disk the open windows that do not fit into memory, as in a backfill of files that cover the same period.
-- Each spill appends one run of windows, sorted by time. A window's entry ends with the header of the next one:
--
--     groups │ next start, next size │ groups │ next start, next size │ … │ groups │ 0, 0
--
-- The step's stored state has the file's length and a cursor for each run. Later bytes are discarded after a crash.

local file <const> = require "mycorrizal.io.file"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

local HEADER <const> = "<i8I4"
local HEADER_BYTES <const> = HEADER:packsize()

---@class transforms.aggregate.spill_state
---@field id string Random, and the first bytes of the file. It exposes a state that belongs to an earlier file.
---@field length integer
---@field runs { time: integer, offset: integer, size: integer }[] The next window of each run, oldest run first.

---@class transforms.aggregate.spill_file
---@field state transforms.aggregate.spill_state? Nil while no windows are on disk.
---@field private directory string
---@field private path string
---@field private descriptor integer?
local SpillFile <const> = {}
SpillFile.__index = SpillFile

--- Opens the file to which a stored state refers, if any.
---@param directory string
---@param state transforms.aggregate.spill_state?
---@return transforms.aggregate.spill_file?
---@return string? message
---@return string? code
function M.open(directory, state)
  local self <const> = setmetatable({ directory = directory, path = directory .. "/windows", state = state }, SpillFile)
  if not state then return self end
  local message, code
  self.descriptor, message, code = file.open(self.path, "r")
  if not self.descriptor and code ~= "ENOTFOUND" then return nil, message, code end
  local stat <const> = self.descriptor and file.stat_open(self.descriptor)
  if stat and stat.size >= state.length and file.read(self.descriptor, #state.id, 0) == state.id then return self end
  self:close()
  return nil, ("the open windows of a backfill were in %s, which this machine does not have: run the workflow where it "
    .. "ran before, or restart it with --from start"):format(self.path), "EINVAL"
end

local function write_at(path, offset, bytes)
  local descriptor <const>, open_error, open_code = file.open(path, "a")
  if not descriptor then return nil, open_error, open_code end
  local _ <close> = setmetatable({}, { __close = function() file.close(descriptor) end })
  local ok, message, code = file.truncate(descriptor, offset)
  if ok then ok, message, code = file.append(descriptor, bytes) end
  if ok then ok, message, code = file.sync(descriptor) end
  return ok, message, code
end

--- Durably appends a run.
---@param windows { time: integer, groups: table }[] Sorted by time, and not empty.
---@return true?
---@return string? message
---@return string? code
function SpillFile:append(windows)
  local state <const> = self.state or { id = ("%016x"):format(math.random(0)), length = 0, runs = {} }
  local pieces <const> = { self.state and "" or state.id }
  for i, window in ipairs(windows) do
    local bytes <const> = assert(value.encode(window.groups))
    pieces[#pieces + 1] = i > 1 and HEADER:pack(window.time, #bytes) or ""
    pieces[#pieces + 1] = bytes
  end
  local bytes <const> = table.concat(pieces) .. HEADER:pack(0, 0)
  local ok, message, code = write_at(self.path, state.length, bytes)
  if ok and not self.state then ok, message, code = file.sync_directory(self.directory) end
  if ok and not self.descriptor then
    ok, message, code = file.open(self.path, "r")
    self.descriptor = ok
  end
  if not ok then return nil, message, code end
  state.runs[#state.runs + 1] = { time = windows[1].time, offset = state.length + #pieces[1], size = #pieces[3] }
  self.state, state.length = state, state.length + #bytes
  return true
end

--- Returns the start of the earliest window on disk.
---@return integer?
function SpillFile:earliest()
  local earliest
  for _, run in ipairs(self.state and self.state.runs or {}) do earliest = math.min(earliest or run.time, run.time) end
  return earliest
end

--- Removes a window, and returns its groups from each run, oldest run first. Changes nothing if it fails.
---@param time integer No earlier window may be on disk.
---@return table<string, transforms.aggregate.group>[]?
---@return string? message
---@return string? code
function SpillFile:take(time)
  local found <const>, runs <const> = {}, {}
  if not self.state then return found end
  for _, run in ipairs(self.state.runs) do
    if run.time == time then
      local bytes <const>, message, code = file.read(self.descriptor, run.size + HEADER_BYTES, run.offset)
      if not bytes then return nil, message, code end
      local groups <const> = #bytes == run.size + HEADER_BYTES and value.decode(bytes:sub(1, run.size))
      if type(groups) ~= "table" then
        return nil, ("%s is corrupt: restart the workflow with --from start"):format(self.path), "EINVAL"
      end
      local next_time <const>, size <const> = HEADER:unpack(bytes, run.size + 1)
      found[#found + 1] = groups
      runs[#runs + 1] = size > 0 and { time = next_time, offset = run.offset + #bytes, size = size } or nil
    else
      runs[#runs + 1] = run
    end
  end
  self.state.runs = runs
  return found
end

--- Returns the state to store.
---@return transforms.aggregate.spill_state?
function SpillFile:export_state() return self:earliest() and self.state or nil end

--- Deletes the file if all its windows were taken. Call it only after export_state()'s result is stored.
---@return true?
---@return string? message
---@return string? code
function SpillFile:remove_if_empty()
  if not self.state or self:earliest() then return true end
  self:close()
  self.state = nil
  return file.remove(self.path)
end

function SpillFile:close()
  if self.descriptor then file.close(self.descriptor) end
  self.descriptor = nil
end

return M
