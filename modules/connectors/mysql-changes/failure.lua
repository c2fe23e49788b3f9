-- Error handling within this source. A failure at any depth discards the current batch, so the source's functions raise
-- their failures, and its entry points turn them into the usual `nil, message, code`.

local errors <const> = require "connectors.mysql.errors"
local table_errors <const> = require "mycorrizal.connector.table_errors"

local M <const> = {}

local FailureMetatable <const> = {}

--- The server's errors for a query of a table that was dropped or altered meanwhile.
M.TABLE_CHANGED_ERRORS = { [1049] = true, [1054] = true, [1146] = true, [1412] = true }

local RESTART_ADVICE <const> = "run the workflow with --from start to copy all tables again, or with --from now to "
  .. "skip the missing changes"

--- Raises a failure.
---@param message string
---@param code string
function M.raise(message, code) error(setmetatable({ message = message, code = code }, FailureMetatable)) end

--- Raises a failure that stops the workflow because the source cannot deliver all changes.
---@param cause string
---@param remedy string? What to do before the restart.
function M.raise_gap(cause, remedy)
  M.raise(("%s. To continue, %s%s"):format(cause, remedy and remedy .. ", and then " or "", RESTART_ADVICE), "EINVAL")
end

--- Returns `value`, or raises the failure if it is nil. Wrap it around a call that returns `nil, message, code`.
---@generic T
---@param value T?
---@param message any
---@param code any
---@return T
function M.check(value, message, code)
  if not value then M.raise(message, code) end
  return value
end

--- Returns the result of a session's method, or raises the server's error as a failure.
---@generic T
---@param value T?
---@param err any
---@return T
function M.check_sql_result(value, err)
  if not value then M.raise(errors.explain(err)) end
  return value
end

--- Runs SQL and returns its rows. Raises a failure if the server reports an error.
---@param session connectors.mysql.session
---@param sql string
---@return string[][]
function M.query(session, sql) return M.check_sql_result(session:execute(sql)) end

local function convert_pcall_results(is_ok, first, ...)
  if is_ok then return first, ... end
  if getmetatable(first) ~= FailureMetatable then error(first, 0) end
  return nil, first.message, first.code
end

--- Calls `fn` and returns its results. If it raises this module's error type, returns nil, message, code instead. Other
--- errors propagate.
---@param fn function
---@param ... any
---@return any ...
function M.catch(fn, ...) return convert_pcall_results(pcall(fn, ...)) end

--- Calls `fn`, which concerns only one table, and returns its first two results. A failure may pause that table.
---@param handle connectors.binlog.handle
---@param name string
---@param fn function
---@param ... any
---@return any
---@return any
function M.for_table(handle, name, fn, ...)
  local first <const>, second <const>, code <const> = M.catch(fn, ...)
  if code then M.check(table_errors.check(handle.context, name, nil, second, code)) end
  return first, second
end

return M
