-- Holds on disk the open windows that do not fit into memory, as in a backfill of files that cover the same period.
-- Each spill writes one file, a run of windows that are sorted by time. An entry ends with the header of the next one:
--
--     groups │ next start, next size │ groups │ next start, next size │ … │ groups │ 0, 0
--
-- The step's stored state has a cursor for each run. A file is deleted once the stored state no longer refers to it.

local file <const> = require "mycorrizal.io.file"
local run_queue <const> = require "transforms.aggregate.run_queue"
local value <const> = require "mycorrizal.util.value"

local M <const> = {}

local HEADER <const> = "<i8I4"
local HEADER_BYTES <const> = HEADER:packsize()
local READ_AHEAD_BYTES <const> = 16 << 10
local NAME_PREFIX <const> = "windows-"

---@class transforms.aggregate.run The next window of a file.
---@field name string
---@field time integer
---@field offset integer
---@field size integer
---@field number integer A later run has a higher number.

---@class transforms.aggregate.spill_file
---@field runs transforms.aggregate.run[] Oldest first. This is the state to store.
---@field private queue transforms.aggregate.run_queue
---@field private directory string
---@field private buffers table<string, { offset: integer, bytes: string }> What was read last from each file.
---@field private has_unused boolean Some file may have no run.
local SpillFile <const> = {}
SpillFile.__index = SpillFile

local function path_of(self, name) return self.directory .. "/" .. name end

local function add_run(self, run)
  run.number = self.runs[1] and self.runs[#self.runs].number + 1 or 1
  self.runs[#self.runs + 1] = run
  self.queue:add(run)
end

local function remove_run(self, run)
  for i = #self.runs, 1, -1 do
    if self.runs[i] == run then table.remove(self.runs, i) end
  end
  self.buffers[run.name], self.has_unused = nil, true
end

local function is_older(a, b) return a.number < b.number end

--- Checks that the files of a stored state exist.
---@param directory string
---@param runs transforms.aggregate.run[]?
---@return transforms.aggregate.spill_file?
---@return string? message
---@return string? code
function M.open(directory, runs)
  local self <const> = setmetatable({
    directory = directory, runs = {}, queue = run_queue.new(), buffers = {}, has_unused = true,
  }, SpillFile)
  for _, run in ipairs(runs or {}) do
    add_run(self, run)
    local stat <const>, message, code = file.stat(path_of(self, run.name))
    if code == "ENOTFOUND" then
      return nil, ("open time windows were stored in %s, which does not exist: run the workflow where it ran before, "
        .. "or restart it with --from start"):format(path_of(self, run.name)), "EINVAL"
    end
    if not stat then return nil, message, code end
  end
  return self
end

local function write_file(path, bytes)
  local descriptor <const>, open_error, open_code = file.open(path, "a")
  if not descriptor then return nil, open_error, open_code end
  local _ <close> = setmetatable({}, { __close = function() file.close(descriptor) end })
  local ok, message, code = file.truncate(descriptor, 0)
  if ok then ok, message, code = file.append(descriptor, bytes) end
  if ok then ok, message, code = file.sync(descriptor) end
  return ok, message, code
end

--- Durably adds a run.
---@param windows { time: integer, groups: table }[] Sorted by time, and not empty.
---@return true?
---@return string? message
---@return string? code
function SpillFile:append(windows)
  local pieces <const> = {}
  for i, window in ipairs(windows) do
    local bytes <const> = assert(value.encode(window.groups))
    if i > 1 then pieces[#pieces + 1] = HEADER:pack(window.time, #bytes) end
    pieces[#pieces + 1] = bytes
  end
  pieces[#pieces + 1] = HEADER:pack(0, 0)
  local path <const> = path_of(self, NAME_PREFIX .. "new")
  local name <const> = ("%s%016x"):format(NAME_PREFIX, math.random(0))
  local ok, message, code = write_file(path, table.concat(pieces))
  if ok then ok, message, code = file.rename(path, path_of(self, name)) end
  if ok then ok, message, code = file.sync_directory(self.directory) end
  if not ok then return nil, message, code end
  add_run(self, { name = name, time = windows[1].time, offset = 0, size = #pieces[1] })
  return true
end

--- Returns the start of the earliest window on disk.
---@return integer?
function SpillFile:earliest() return (self.queue:first()) end

-- Returns the bytes of a run's next entry. They are fewer if the file was truncated.
local function read_entry(self, run)
  local buffer, size <const> = self.buffers[run.name], run.size + HEADER_BYTES
  if not buffer or run.offset + size > buffer.offset + #buffer.bytes then
    local descriptor <const>, open_error, open_code = file.open(path_of(self, run.name), "r")
    if not descriptor then return nil, open_error, open_code end
    local _ <close> = setmetatable({}, { __close = function() file.close(descriptor) end })
    local bytes <const>, message, code = file.read(descriptor, math.max(size, READ_AHEAD_BYTES), run.offset)
    if not bytes then return nil, message, code end
    buffer = { offset = run.offset, bytes = bytes }
    self.buffers[run.name] = size < READ_AHEAD_BYTES and buffer or nil
  end
  return buffer.bytes:sub(run.offset - buffer.offset + 1, run.offset - buffer.offset + size)
end

--- Removes a window, and returns its groups from each run, oldest run first. Removes nothing if it fails.
---@param time integer No earlier window may be on disk.
---@return table<string, transforms.aggregate.group>[]?
---@return string? message
---@return string? code
function SpillFile:take(time)
  local found <const>, headers <const>, earliest, runs = {}, {}, self.queue:first()
  if earliest ~= time then return found end
  table.sort(runs, is_older)
  for i, run in ipairs(runs) do
    local bytes <const>, message, code = read_entry(self, run)
    if not bytes then return nil, message, code end
    local groups <const> = #bytes == run.size + HEADER_BYTES and value.decode(bytes:sub(1, run.size))
    if type(groups) ~= "table" then
      return nil, ("%s is corrupt: restart the workflow with --from start"):format(path_of(self, run.name)), "EINVAL"
    end
    found[i], headers[i] = groups, bytes:sub(run.size + 1)
  end
  self.queue:remove_first()
  for i, run in ipairs(runs) do
    run.offset = run.offset + run.size + HEADER_BYTES
    run.time, run.size = HEADER:unpack(headers[i])
    if run.size > 0 then self.queue:add(run) else remove_run(self, run) end
  end
  return found
end

--- Deletes the files that have no run. Call it only after `runs` is stored.
---@return true?
---@return string? message
---@return string? code
function SpillFile:remove_unused()
  if not self.has_unused then return true end
  local is_used <const> = {}
  for _, run in ipairs(self.runs) do is_used[run.name] = true end
  for name in file.entries(self.directory) do
    if name:sub(1, #NAME_PREFIX) == NAME_PREFIX and not is_used[name] then
      local ok <const>, message, code = file.remove(path_of(self, name))
      if not ok then return nil, message, code end
    end
  end
  self.has_unused = false
  return true
end

return M
