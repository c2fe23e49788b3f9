-- The connector for MySQL and MariaDB tables. The destination uses multi-row inserts, or upserts if there is a key, and
-- commits the source position in the same transaction. The source is in source.lua. For the server's behaviour, see
-- insert-on-duplicate.html, innodb-error-handling.html and packet-too-large.html in
-- https://dev.mysql.com/doc/refman/8.0/en/, and https://mariadb.com/kb/en/mariadb-error-codes/.

local dry_run <const> = require "connectors.mysql.dry_run"
local errors <const> = require "connectors.mysql.errors"
local mysql_session <const> = require "connectors.mysql.session"
local sql_writer <const> = require "mycorrizal.connector.sql_writer"
local triggers <const> = require "connectors.mysql.triggers"
local write <const> = require "connectors.mysql.write"

local destination_connector <const> = sql_writer.destination {
  name = "mysql", batch = "512KiB", options = { triggers = triggers.OPTION },
  unchecked = "triggers, foreign keys, the ALTER privilege or conflicts with existing rows",
  connection = require "connectors.mysql.connection_options",
  dialect = require "connectors.mysql.create_table",
  positions = require "connectors.mysql.positions",
  targets = require "connectors.mysql.target_table",
  shadows = require "connectors.mysql.shadow_table",
  preview = dry_run, stops_at_failure = true, literal = mysql_session.quote_text,
  before_changes = "set foreign_key_checks = 0; ", -- As on a replica: the source sends cascaded changes itself.
  open_session = function(handle) return mysql_session.open(handle.address) end,
  may_keep_positions = function(handle) return dry_run.may_keep_positions(handle.session) end,
  qualify = function(session, name) return ("%s.%s"):format(session.database, name) end,
  write_group = function(...)
    local ok <const>, err = write.write_group(...)
    if not ok then return nil, errors.explain(err) end
    return true
  end,
}

return {
  name = "mysql", title = "MySQL", kind = "both", native = "mysql",
  doc = "Reads or writes rows in MySQL and MariaDB tables.",
  source = require "connectors.mysql.source",
  destination = destination_connector,
  lookup = require "connectors.mysql.lookup",
}
