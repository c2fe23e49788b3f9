-- An SQLite connection. Calls run on a thread of their own, and suspend only the calling task.

local native <const> = require "mycorrizal.modules.native"
local paths <const> = require "mycorrizal.io.path"
local poll <const> = require "mycorrizal.io.poll"

local M <const> = {}

---@class connectors.sqlite.session
---@field closed boolean
---@field private database any The native connection from module.c.
---@field private poll myco.io.poll
---@field private busy boolean? A call is in progress.
local Session <const> = {}
Session.__index = Session

-- On macOS, only `fullfsync` makes a commit survive a power failure. Other systems ignore it.
local DURABILITY_SQL <const> = "pragma synchronous = full; pragma fullfsync = on; "

-- The message format and our error code for each of SQLite's primary result codes.
local KNOWN_ERRORS <const> = {
  [3] = { "permission denied: %s", "EDENIED" },
  [5] = { "another writer has locked the database: %s", "EBUSY" },
  [6] = { "another writer has locked the database: %s", "EBUSY" },
  [8] = { "the database is read-only: %s", "EDENIED" },
  [10] = { "cannot read or write the database file: %s", "EIO" },
  [11] = { "the database file is corrupt: %s", "ECORRUPT" },
  [13] = { "the disk is full: %s", "ENOSPC" },
  [14] = { "cannot open the database file: %s", "ENOTFOUND" },
  [19] = { "%s", "ERANGE" }, -- a constraint
  [20] = { "%s", "ERANGE" }, -- a key of the wrong type
  [26] = { "the file is not an SQLite database: %s", "EINVAL" },
}

local SQLITE_READONLY_DBMOVED <const> = 8 | 4 << 8

local function explain_error(err)
  if err.code == SQLITE_READONLY_DBMOVED then return "the database file was replaced or deleted", "ENOTCONN" end
  local known_error = KNOWN_ERRORS[err.code & 0xff]
  if known_error then return known_error[1]:format(err.message), known_error[2] end
  -- SQLite reports all of the following errors as SQLITE_ERROR, so they are told apart by their text.
  if err.message:find("duplicate column", 1, true) then return err.message, "EEXIST" end
  if err.message:find("ON CONFLICT clause does not match", 1, true) then
    return "the key columns have no unique index: create one, or change `key`", "ENOTFOUND"
  end
  if err.message:find("^no such") or err.message:find("has no column", 1, true) then
    return "the table has changed: " .. err.message, "ENOTFOUND"
  end
  return err.message, "EIO"
end

-- Waits for the result of the request that was just submitted. An interrupted wait leaves the session unusable.
local function await_result(self)
  self.busy = true
  local rows, detail = self.database:take()
  while rows == false do
    self.poll:wait()
    rows, detail = self.database:take()
  end
  self.busy = false
  if not rows then return nil, explain_error(detail) end
  return rows, detail
end

local BUSY_TIMEOUT_S_MAX <const> = 24 * 86400 -- SQLite takes milliseconds, in 31 bits.

--- Opens a database file.
---@param path string
---@param timeout_s number How long to wait for the locks of other writers.
---@param mode "write"|"make"|"read"|nil "make" creates the file if it does not exist.
---@return connectors.sqlite.session?
---@return string? message
---@return string? code
function M.open(path, timeout_s, mode)
  local native_lib, message, code = native.load("sqlite")
  if not native_lib then return nil, message, code end
  local timeout_ms <const> = math.min(timeout_s, BUSY_TIMEOUT_S_MAX) * 1000 // 1
  local database = native_lib.open(paths.for_system(path), timeout_ms, mode or "write")
  local self = setmetatable({ database = database, poll = poll.open(database:event()), closed = false }, Session)
  local is_open
  local _ <close> = setmetatable({}, { __close = function() -- This also runs if the task is cancelled.
    if not is_open then self:close() end
  end })
  local ok
  ok, message, code = await_result(self)
  -- Run a query to check that the file is a database, because SQLite does not read it when opening it.
  if ok then ok, message, code = self:query(DURABILITY_SQL .. "select count(*) from sqlite_schema") end
  if not ok then return nil, ("%s: %s"):format(path, message), code end
  is_open = true
  return self
end

--- Returns whether the session is still usable. Closes it if the previous call was interrupted.
---@return boolean
function Session:is_alive()
  if self.busy then self:close() end
  return not self.closed
end

--- Runs one or more SQL statements, and returns the rows of the last statement that has a result set.
---@param sql string
---@return any[][]?
---@return string? message
---@return string? code
function Session:query(sql)
  self.database:query(sql)
  local rows, message, code = await_result(self)
  if not rows then return nil, message, code end
  return rows
end

--- Runs a query, and reads about `size` bytes of its rows into a batch.
---@param sql string
---@param size integer
---@param batch any
---@param extra_columns integer The number of trailing columns that are not added to the records.
---@param delete_columns integer? For change records: the number of columns in a "delete" record.
---@return integer? rows
---@return string[]|string key_or_message The trailing columns of the last row, as SQL literals.
---@return boolean|string? has_more_or_code True if the size limit was reached, so there may be more rows.
function Session:page(sql, size, batch, extra_columns, delete_columns)
  self.database:page(sql, size)
  local ok, message, code = await_result(self)
  if not ok then return nil, message, code end
  return self.database:fill(batch, extra_columns, delete_columns)
end

--- Returns the column names of a query's result.
---@param sql string
---@return string[]?
---@return string? message
---@return string? code
function Session:columns(sql)
  self.database:page(sql .. " limit 0", 1)
  local ok, message, code = await_result(self)
  if not ok then return nil, message, code end
  return self.database:columns()
end

--- Runs a statement for each of the rows `from` to `to`, and returns the rows that SQLite rejects.
---@param sql string
---@param rows any
---@param from integer
---@param to integer
---@param columns integer
---@param rows_per_item integer? The number of consecutive rows that one run of the statement uses.
---@param must_find boolean? Reject the rows for which the statement changes nothing.
---@return { number: integer, reason: string? }[]? rejected `number` is 0 for the first of these rows. Only a row that
--- was not found has no `reason`.
---@return string? message
---@return string? code
function Session:write(sql, rows, from, to, columns, rows_per_item, must_find)
  self.database:write(sql, rows, from, to, columns, rows_per_item or 1, must_find or false)
  local ok, rejected, code = await_result(self)
  if not ok then return nil, rejected, code end
  return rejected
end

--- Quotes an identifier for SQL.
---@param name string
---@return string
function M.quote_name(name) return '"' .. name:gsub('"', '""') .. '"' end

---@param text string
---@return string
function M.quote_text(text) return "'" .. text:gsub("'", "''") .. "'" end

function Session:close()
  if self.closed then return end
  self.closed = true
  self.poll:close()
  self.database:close()
end

return M
