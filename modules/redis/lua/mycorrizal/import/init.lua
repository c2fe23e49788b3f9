-- `pulse import`: copies the databases of a running Redis server into septa. It runs in pulse; the node only writes.
-- The import starts tracking changes, and copies all keys. It then copies the changed keys in rounds (with --follow,
-- until it is stopped), and runs a last round to verify that nothing has changed. After each round, the target has
-- every write that preceded the round. A broken connection ends the import, because the server that comes back may be
-- empty or a different one, and following it would delete what was copied. So does a failover, a slot migration or a
-- replica's broken link.

local fatal_error <const> = require "mycorrizal.import.fatal_error"
local import_database <const> = require "mycorrizal.import.database"
local import_sources <const> = require "mycorrizal.import.sources"
local import_target <const> = require "mycorrizal.import.target"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local KEYS_PER_BATCH <const> = 1000
local CHANGE_POLL_INTERVAL <const> = "100ms"
local NO_WRITES_PERIOD <const> = "250ms" -- At the end, the import checks that the source gets no writes for this long.
local PROGRESS_INTERVAL_MS <const> = 2000
local CAUGHT_UP_LAG_MS <const>, BEHIND_MS <const> = 1000, 5000 -- lag thresholds for "caught up" and "fallen behind"

---@class myco.import
---@field context table The command's context.
---@field settings myco.io.redis.settings
---@field septa table<integer, string|string[]> by database
---@field is_cluster boolean? Whether the target is the keyspace of the Redis Cluster listener.
---@field follows boolean?
---@field replaces boolean? Whether the target septa may already have keys.
---@field is_stopped boolean? Set it to make the import finish.
---@field sources myco.import.sources?
---@field databases myco.import.database[]?
---@field skipped_items table<string, string>? Skipped items other than keys, with the reasons.
---@field reported_ms number?

local function report_progress(self, message)
  if self.context.now_ms() - self.reported_ms < PROGRESS_INTERVAL_MS then return end
  self.reported_ms = self.context.now_ms()
  self.sources:check() -- Stops a long copy early.
  self.context.note(message)
end

local function skip_item(self, item, reason)
  if not self.skipped_items[item] then self.context.note(("skipped %s: %s"):format(item, reason)) end
  self.skipped_items[item] = reason
end

local function open_database(self, number)
  local target <const> = import_target.open(self.context.client, self.septa[number])
  if not self.replaces then target:require_empty(number) end
  return import_database.new(self.sources, number, target, self.context.note)
end

-- Opens each source database that has keys and is not open yet. Returns the total number of keys in them.
local function discover_databases(self)
  local source_databases, selected <const>, total = self.sources:database_stats(), self.settings.database, 0
  if selected then
    source_databases = { [selected] = source_databases[selected] or { count = 0, fields_expire = false } }
  end
  local importer_by_db_number <const> = {}
  for _, database in ipairs(self.databases) do importer_by_db_number[database.number] = database end
  for number, stats in pairs(source_databases) do
    if self.septa[number] and not importer_by_db_number[number] then
      importer_by_db_number[number] = open_database(self, number)
      table.insert(self.databases, importer_by_db_number[number])
    end
    if importer_by_db_number[number] then
      importer_by_db_number[number].fields_expire, total = stats.fields_expire, total + stats.count
    else
      skip_item(self, "database " .. number, import_target.UNMAPPED_REASON)
    end
  end
  table.sort(self.databases, function(a, b) return a.number < b.number end)
  return total
end

local function copy_all_databases(self)
  local total_keys <const>, keys_read, was_stopped <const> = discover_databases(self), 0, self.is_stopped
  local function on_page(count)
    if self.is_stopped and not was_stopped then
      fatal_error.raise("the import was stopped before all keys were copied", "ECANCELED")
    end
    keys_read = keys_read + count
    report_progress(self, ("%d of about %d keys read"):format(keys_read, total_keys))
  end
  for _, database in ipairs(self.databases) do
    database:delete_stale_keys(on_page)
    database:copy_all(on_page)
  end
  return keys_read
end

local function copy_changed_keys(database, change_set)
  local keys <const>, count = {}, 0
  for _, key in ipairs(change_set.groups and database:changed_streams() or {}) do
    if not change_set.keys[key] then keys[#keys + 1] = key end
  end
  for key in pairs(change_set.keys) do keys[#keys + 1] = key end
  for first = 1, #keys, KEYS_PER_BATCH do
    count = count + database:copy_keys(table.move(keys, first, math.min(first + KEYS_PER_BATCH - 1, #keys), 1, {}))
  end
  return count
end

-- Copies the keys that have changed since the previous call, and returns their number.
local function copy_recent_changes(self, is_final)
  self.sources:synchronize(is_final)
  local change_set <const>, count = self.sources:take_changed_keys(), 0
  if change_set.all then
    self.context.note("a database was flushed or swapped, the server's statistics were reset, or too many keys "
      .. "changed; copying all keys again")
    return math.max(1, copy_all_databases(self))
  end
  if next(change_set.keys) then discover_databases(self) end
  for _, database in ipairs(self.databases) do count = count + copy_changed_keys(database, change_set) end
  return count
end

local function follow_changes(self)
  local context <const>, is_caught_up = self.context, false
  while not self.is_stopped do
    local started_ms <const> = context.now_ms()
    local change_count <const> = copy_recent_changes(self)
    local lag_ms <const> = math.ceil(context.now_ms() - started_ms)
    local lag_text <const> = text.show_duration(lag_ms)
    if not is_caught_up and lag_ms <= CAUGHT_UP_LAG_MS then
      is_caught_up = true
      context.show({ caught_up = true, behind_ms = lag_ms },
        "the import has caught up. To switch over, stop all writers to the Redis server, then press Ctrl-C")
    elseif is_caught_up and lag_ms > BEHIND_MS then
      is_caught_up = false
      context.show({ caught_up = false, behind_ms = lag_ms }, "the import has fallen behind by " .. lag_text)
    end
    if change_count > 0 then
      report_progress(self,
        ("following changes on the Redis server, %s behind: %d keys changed"):format(lag_text, change_count))
    end
    task.sleep(CHANGE_POLL_INTERVAL)
  end
end

local function read_libraries(self)
  local all <const> = {}
  for _, server in ipairs(self.sources.servers) do
    local libraries <const>, message = server:libraries()
    if not libraries then
      skip_item(self, "libraries of functions", "the source must allow FUNCTION LIST (+function|list): " .. message)
    end
    for name, code in pairs(libraries or {}) do
      all[name] = all[name] or code
      if all[name] ~= code then
        skip_item(self, ("function library %s of %s"):format(name, server.address), "it differs between the masters")
      end
    end
  end
  return all
end

-- Copies the function libraries, and returns their number. This runs last, because changes to them are not tracked.
local function copy_libraries(self)
  local copied_count = 0
  for name, code in pairs(read_libraries(self)) do
    local reason <const> = import_target.load_library(self.context.client, code, self.replaces)
    if reason then skip_item(self, "function library " .. name, reason) else copied_count = copied_count + 1 end
  end
  return copied_count
end

---@class myco.import.outcome
---@field databases { database: integer, septum: string, keys: integer }[] The key counts after the import.
---@field not_taken { database: integer?, key: string?, what: string?, why: string }[] What was not imported.
---@field libraries integer? function libraries that were imported
---@field retained { database: integer, septum: string, keys: integer }[]? septa whose keys --replace did not delete
---@field is_written_to boolean? Whether the server still receives writes. It is nil if that is unknown.

local function finish_import(self, is_written_to)
  local outcome <const> = { databases = {}, not_taken = {}, is_written_to = is_written_to }
  outcome.libraries = copy_libraries(self)
  for i, database in ipairs(self.databases) do
    local target <const> = database.target
    outcome.databases[i] = { database = database.number, septum = target.septum, keys = target:count_keys() }
    for key, reason in pairs(database.skipped) do
      table.insert(outcome.not_taken, { database = database.number, key = key, why = reason })
    end
  end
  for item, reason in pairs(self.skipped_items) do table.insert(outcome.not_taken, { what = item, why = reason }) end
  if self.replaces and not self.settings.database then
    outcome.retained = import_target.find_unreplaced_databases(self.context, outcome.databases, self.is_cluster)
  end
  self.sources:check()
  return outcome
end

local function run_import(self)
  local sources <close> = import_sources.new()
  self.sources, self.databases, self.skipped_items, self.reported_ms = sources, {}, {}, self.context.now_ms()
  sources:connect(self.settings, self.context.note)
  if sources.masters and not self.is_cluster then
    self.context.note "the source is a Redis Cluster; to import into the Redis Cluster listener instead, use --cluster"
  end
  local is_tracking <const>, message, code = sources:track_changes()
  if not is_tracking and self.follows then
    fatal_error.raise("cannot follow changes on the Redis server: " .. message, code)
  end
  if not is_tracking then self.context.note("writes made during the import may be missed: " .. message) end
  read_libraries(self) -- Only to report a missing permission now, instead of at the end.
  sources:synchronize(not is_tracking)
  self.context.note(("%d keys read"):format(copy_all_databases(self)))
  if not is_tracking then return finish_import(self, nil) end
  if self.follows then follow_changes(self) end
  copy_recent_changes(self, true)
  task.sleep(NO_WRITES_PERIOD)
  return finish_import(self, copy_recent_changes(self, true) > 0)
end

--- Imports the data of a Redis server or an RDB file, and returns the outcome.
---@param import myco.import
---@return myco.import.outcome?
---@return string? message
---@return string? code
function M.run(import) return fatal_error.catch(run_import, import) end

return M
