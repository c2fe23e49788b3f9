-- Imports an RDB file, in parts. It validates the whole file first, so that a corrupt one changes nothing.

local rdb <const> = assert(require("mycorrizal.modules.native").load "rdb")
local fatal_error <const> = require "mycorrizal.import.fatal_error"
local file <const> = require "mycorrizal.io.file"
local import_target <const> = require "mycorrizal.import.target"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local READ_SIZE <const> = 256 << 10
local STRING_BYTES_MAX <const> = 1 << 30 -- the largest string in an RDB file: Redis' limit for a packed collection
local PROGRESS_INTERVAL_MS <const> = 2000
local KEY_SHOWN_MAX <const> = 200
local UNKNOWN_FORMAT_REMEDY <const> = ". Load the file into the server that wrote it, and import from that server's "
  .. "redis:// URL, which skips unsupported keys"

---@class myco.import.file
---@field context table The command's context.
---@field path string
---@field septa table<integer, string|string[]> by database
---@field is_cluster boolean? Whether the target is the keyspace of the Redis Cluster listener.
---@field database integer? If set, only this database is imported.
---@field replaces boolean? Whether the target septa may already have keys, which are then deleted.

local function raise_file_error(self, offset, message, code)
  local remedy <const> = code == "ENOTSUP" and UNKNOWN_FORMAT_REMEDY or ""
  fatal_error.raise(("cannot import %s: %s (at byte %d)%s"):format(self.path, message, offset, remedy),
    code or "ECORRUPT")
end

-- Parses the file, and calls on_event(event, database) for each event (see rdb/binding.c) of the selected databases.
local function for_each_file_event(self, progress_verb, on_event)
  local reader <close> = rdb.reader(STRING_BYTES_MAX)
  local offset, bytes_needed, database, reported_ms = 0, 0, 0, self.context.now_ms()
  repeat
    local bytes <const> = offset + bytes_needed <= self.size
      and fatal_error.check(file.read(self.descriptor, math.max(bytes_needed, READ_SIZE), offset))
    if not bytes or #bytes < bytes_needed then raise_file_error(self, offset, "the file is truncated") end
    local events <const>, consumed, next_needed, failed_at = rdb.read(reader, bytes)
    if not events then raise_file_error(self, offset + failed_at, consumed, next_needed) end
    offset, bytes_needed = offset + consumed, next_needed
    for _, event in ipairs(events) do
      if event.kind == "database" then database = event.number end
      if not event.key or database == (self.database or database) then on_event(event, database) end
    end
    if self.context.now_ms() - reported_ms >= PROGRESS_INTERVAL_MS then
      reported_ms = self.context.now_ms()
      self.context.note(("%s %d%% of %s"):format(progress_verb, offset * 100 // self.size, self.path))
    end
  until events[1] and events[#events].kind == "end"
  if offset < self.size then
    raise_file_error(self, offset, "data follows the end of the snapshot. If this is an append-only file, "
      .. "load it into Redis and run SAVE")
  end
end

local function report_skipped_item(self, item)
  local description <const> = item.what
    or ("data of key '%s' in database %d"):format(text.printable(item.key:sub(1, KEY_SHOWN_MAX), true), item.database)
  self.context.note(("skipped %s: %s"):format(description, item.why))
  table.insert(self.outcome.not_taken, item)
end

-- Reads the whole file to check it, and returns the sorted numbers of the databases to import.
local function validate_file(self)
  local seen_databases <const>, numbers <const> = {}, {}
  if self.database then seen_databases[self.database] = true end
  for_each_file_event(self, "validated", function(event, database)
    if event.key then seen_databases[database] = true end
  end)
  for number in pairs(seen_databases) do
    if self.septa[number] then
      numbers[#numbers + 1] = number
    else
      report_skipped_item(self, { what = "database " .. number, why = import_target.UNMAPPED_REASON })
    end
  end
  table.sort(numbers)
  return numbers
end

local function import_library(self, source)
  local message <const> = import_target.load_library(self.context.client, source, self.replaces)
  if not message then
    self.outcome.libraries = self.outcome.libraries + 1
  else
    local name <const> = source:match "^[^\n]-name=([%w_]+)" or "without a name"
    report_skipped_item(self, { what = "function library " .. name, why = message })
  end
end

local function import_event(self, event, database)
  local target <const>, key <const> = self.targets[database], event.key
  if event.kind == "library" then
    import_library(self, event.text)
  elseif event.kind == "unsupported" then
    report_skipped_item(self,
      { database = key and database, key = key, what = not key and "module data" or nil, why = event.text })
  elseif target and event.kind == "oversized" then
    target:reject_key(key, "the value, or an element of it, exceeds the limit of 8 MiB")
  elseif target and event.kind == "part" and not target.rejected[key] then
    target:put(key, { "RESTOREPART", key, event.expires_ms, event.type, event.mode, event.items })
  end
end

-- Sends the last writes, deletes partial copies of rejected keys, and records the database's key count.
local function finish_database_import(self, number)
  local target <const> = self.targets[number]
  target:flush()
  for key, reason in pairs(target.rejected) do
    report_skipped_item(self, { database = number, key = key, why = reason })
    target:put(key, { "DEL", key })
  end
  target:flush()
  table.insert(self.outcome.databases, { database = number, septum = target.septum, keys = target:count_keys() })
end

local function run_import(self)
  local status <const> = file.stat(self.path)
  if not status or status.type ~= "file" then
    fatal_error.raise(("cannot import %s: it is neither a regular file nor a redis:// URL"):format(self.path), "EINVAL")
  end
  self.descriptor = fatal_error.check(file.open(self.path, "r"))
  local _ <close> = setmetatable({}, { __close = function() file.close(self.descriptor) end })
  self.size = fatal_error.check(file.stat_open(self.descriptor)).size
  self.targets, self.outcome = {}, { databases = {}, not_taken = {}, libraries = 0 }
  local database_numbers <const> = validate_file(self)
  for _, number in ipairs(database_numbers) do
    local target <const> = import_target.open(self.context.client, self.septa[number])
    self.targets[number], target.is_idempotent = target, true
    if not self.replaces then target:require_empty(number) end
  end
  for _, number in ipairs(self.replaces and database_numbers or {}) do self.targets[number]:clear() end
  for_each_file_event(self, "imported", function(event, database) import_event(self, event, database) end)
  for _, number in ipairs(database_numbers) do finish_database_import(self, number) end
  if self.replaces and not self.database then
    self.outcome.retained =
      import_target.find_unreplaced_databases(self.context, self.outcome.databases, self.is_cluster)
  end
  return self.outcome
end

--- Runs the import.
---@param import myco.import.file
---@return myco.import.outcome?
---@return string? message
---@return string? code
function M.run(import) return fatal_error.catch(run_import, import) end

return M
