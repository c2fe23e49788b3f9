-- The connector for SQLite tables. The destination commits the rows and the source position in one transaction. The
-- source is in source.lua. For locking and errors, see wal.html and rescode.html in https://www.sqlite.org/.

local core <const> = require "mycorrizal.core"
local keyless_delete <const> = require "connectors.sqlite.keyless_delete"
local sql_destination <const> = require "mycorrizal.connector.sql_destination"
local sql_writer <const> = require "mycorrizal.connector.sql_writer"
local sqlite_session <const> = require "connectors.sqlite.session"
local target_table <const> = require "connectors.sqlite.target_table"
local writable_path <const> = require "mycorrizal.connector.writable_path"

local MISSING_ROW_REASON <const> = "cannot apply the update: the row does not exist, and the change record lacks the "
  .. "columns needed to insert it: set `replica identity full` on the source table, and copy the table again"

-- Opens the database. Where a real run would create the file, a dry run uses an empty in-memory database.
local function open_session(handle)
  local options <const>, is_dry <const> = handle.options, handle.context.dry
  local session <const>, message, code =
    sqlite_session.open(handle.address, options.patience, options.create and not is_dry and "make" or "write")
  if code ~= "ENOTFOUND" or not options.create or not handle.is_preview then return session, message, code end
  local is_writable <const>, reason = writable_path.check_file(handle.address, true)
  if not is_writable then return nil, reason end
  return sqlite_session.open(":memory:", options.patience, "write")
end

local function write_group(session, group, failures)
  local rows <const> = group.part.rows
  if group.what == "truncate" then
    return session:query("delete from " .. sqlite_session.quote_name(group.part.target.table))
  end
  local rows_per_change = group.what == "move" and 2 or 1
  local deletes_by_value <const> = sql_destination.deletes_by_value(group)
  if deletes_by_value then
    local ok <const>, message, code = keyless_delete.bulk_delete(session, group)
    if ok ~= false then return ok, message, code end
  end
  local must_find_row = not group.may_miss and (deletes_by_value or group.what == "move" or group.what == "update")
  local rejected_rows, message, code = session:write(
    target_table.write_sql(group), rows, group.from, group.to, #group.columns, rows_per_change, must_find_row)
  if not rejected_rows then return nil, message, code end
  for _, rejection in ipairs(rejected_rows) do
    local reason <const> = rejection.reason or deletes_by_value and sql_destination.NO_EQUAL_ROW or MISSING_ROW_REASON
    failures[#failures + 1] = { row = rows:row(group.from + rejection.number * rows_per_change), reason = reason }
  end
  core.fault "sqlite.rows"
  return true
end

local destination_connector <const> = sql_writer.destination {
  name = "sqlite", batch = "1MiB", unchecked = "triggers, foreign keys or conflicts with existing rows",
  connection = require "connectors.sqlite.connection_options",
  dialect = require "connectors.sqlite.create_table",
  positions = require "connectors.sqlite.positions",
  preview = require "connectors.sqlite.dry_run",
  shadows = require "connectors.sqlite.shadow_table",
  targets = target_table, open_session = open_session, write_group = write_group,
  may_keep_positions = function(handle) return writable_path.check_file(handle.address, true) end,
}

return {
  name = "sqlite", title = "SQLite", kind = "both", native = "sqlite",
  doc = "Reads or writes rows in the tables of an SQLite database.",
  source = require "connectors.sqlite.source",
  destination = destination_connector,
  lookup = require "connectors.sqlite.lookup",
}
