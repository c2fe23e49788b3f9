-- Rows of a table or a query, looked up by a column.

local by_key <const> = require "mycorrizal.connector.sql_lookup"
local columns <const> = require "connectors.mysql.columns"
local rows <const> = require "mycorrizal.connector.sql_source"
local server <const> = require "connectors.mysql.connection_options"
local sessions <const> = require "connectors.mysql.session"
local source <const> = require "connectors.mysql.source"
local trouble <const> = require "connectors.mysql.errors"

-- A text that a date can't be compared with; its class says nothing.
local WRONG_VALUE <const> = 1525

local function close(handle)
  if handle.session then handle.session:close() end
  handle.session = nil
end

-- What is asked, but for the keys.
local function prepare(handle, wanted)
  local from, message, code = columns.from(handle.session, handle.options)
  if not from then return nil, message, code end
  local found, read
  found, message, code = columns.find(handle.session, from)
  if found then read, message, code = by_key.columns(found.names, wanted) end
  if not found or not read then return nil, message, code end
  local all
  all, handle.floats = columns.select(found, read)
  handle.sql = ("select %s from %s where r.%s in ("):format(all, from.sql, sessions.name(wanted.key))
  return true
end

local function connect(handle, wanted)
  if handle.session and handle.session:is_alive() then return true end
  close(handle)
  local message, code
  handle.session, message, code = sessions.open(handle.server, true)
  if not handle.session then return nil, message, code end
  local done, failed = handle.session:ask "set session transaction read only"
  if not done then return nil, trouble.explain(failed) end
  done, message, code = prepare(handle, wanted)
  if not done then close(handle) end
  return done, message, code
end

local function read(handle, keys)
  local texts <const> = {}
  for i, key in ipairs(keys) do texts[i] = handle.session:text(key) end
  handle.batch:turn()
  local count, failed, is_cut = handle.session:page(
    handle.sql .. table.concat(texts, ", ") .. ")", by_key.SIZE, handle.batch, 0, handle.floats)
  if count then return handle.batch, is_cut end
  local message, code = trouble.explain(failed)
  return nil, message, failed.code == WRONG_VALUE and "EINVAL" or code
end

local function open(options, context, wanted)
  local done, message, code = rows.check(options)
  if not done then return nil, message, code end
  local place
  place, message, code = server.read(options, context)
  if not place then return nil, message, code end
  local handle <const> = { options = options, server = place, batch = context.engine:batch(1 << 30) }
  return by_key.open({
    connect = function() return connect(handle, wanted) end, read = function(keys) return read(handle, keys) end,
    close = function() close(handle) end,
  }, wanted, context)
end

return { options = source.options, open = open, find = by_key.find, close = by_key.close }
