-- Converts PostgreSQL errors to messages for the user and to our error codes.

local M <const> = {}

-- The message format and the error code for each SQLSTATE or SQLSTATE prefix. %s is the server's message.
local KNOWN_ERRORS <const> = {
  ["28P01"] = { "the password is wrong: %s", "EDENIED" },
  ["28"] = { "the server rejected the login: %s", "EDENIED" },
  ["3D000"] = { "the database does not exist: %s", "ENOTFOUND" },
  ["42P01"] = { "the table does not exist: %s", "ENOTFOUND" },
  ["42703"] = { "the table has changed: %s", "ENOTFOUND" },
  ["42501"] = { "permission denied: %s", "EDENIED" },
  ["42P10"] = { "the key columns have no unique index: %s", "ENOTFOUND" },
  ["53100"] = { "the server's disk is full: %s", "ENOSPC" },
  ["53200"] = { "the server is out of memory: %s", "EUNAVAILABLE" },
  ["53300"] = { "the server has too many connections: %s", "EUNAVAILABLE" },
  ["54"] = { "a limit of the server is exceeded: %s", "ERANGE" },
  ["57P"] = { "the server is unreachable: %s", "ENOTCONN" },
  ["25006"] = { "the server is a read-only replica: %s", "EUNAVAILABLE" },
  ["55P03"] = { "timed out waiting for a lock that another session holds: %s", "EBUSY" },
  ["25P03"] = { "the server closed the session because it was idle for too long: %s", "ENOTCONN" },
  ["40"] = { "the server rolled back the transaction because it conflicted with another one: %s", "ECONFLICT" },
  ["08"] = { "the server is unreachable: %s", "ENOTCONN" },
}

-- The connection errors that libpq reports without a SQLSTATE: the text to match, our message, and the error code.
local CONNECT_ERRORS <const> = {
  { "no password supplied",
    "the server requires a password: provide one with password_file or PGPASSFILE", "EDENIED" },
  { "certificate verify failed",
    "the server's certificate has expired or is not signed by a CA in sslrootcert", "ENOTCONN" },
  { "does not match host name", "the server's certificate does not match the host name", "ENOTCONN" },
}

--- Returns whether an error was caused by the rows, so that splitting the batch can isolate the bad row.
---@param err table An error from a session.
---@return boolean
function M.is_data_error(err)
  local sqlstate_class = (err.state or ""):sub(1, 2)
  return sqlstate_class == "22" or sqlstate_class == "23"
end

-- The SQLSTATE classes of unsupported features, triggers, privileges and definitions, views, and exceeded limits.
local TABLE_ERROR_CLASSES <const> = {
  ["0A"] = true, ["27"] = true, ["2F"] = true, ["42"] = true, ["44"] = true, ["54"] = true, P0 = true,
}

--- Returns whether an error of a statement was caused by its table, and not by the rows or the server's condition.
---@param err table An error from a session.
---@return boolean
function M.is_table_error(err) return TABLE_ERROR_CLASSES[(err.state or ""):sub(1, 2)] or err.state == "55000" end

--- Returns an error's message together with its column and its detail.
---@param err table
---@return string
function M.message_of(err)
  local detail = err.detail and (" (%s)"):format(err.detail:gsub("%.$", "")) or ""
  local column = err.column or (err.context or ""):match(", column ([^:]+):")
  return ("%s%s%s"):format(column and column .. ": " or "", err.message, detail)
end

---@param err table An error from a session.
---@return string message
---@return string code
function M.explain(err)
  local sqlstate = err.state
  if not sqlstate then return "the server is unreachable: " .. tostring(err.message):match("^[^\n]*"), "ENOTCONN" end
  local known_error = KNOWN_ERRORS[sqlstate] or KNOWN_ERRORS[sqlstate:sub(1, 3)] or KNOWN_ERRORS[sqlstate:sub(1, 2)]
  if M.is_data_error(err) then return M.message_of(err), "EINVAL" end
  if known_error then return known_error[1]:format(M.message_of(err)), known_error[2] end
  return ("the server returned an error: %s (SQLSTATE %s)"):format(M.message_of(err), sqlstate), "EIO"
end

--- Translates libpq's connection error into a message and a code. If several hosts failed, it reports the last error.
---@param message string
---@return string message
---@return string code
function M.explain_connect_error(message)
  local sqlstate, server_message, last_line
  for line in message:gmatch("[^\n]+") do
    local candidate, remainder = line:match("%f[%w]([%d%u]*%d[%d%u]*):%s+(.*)$") -- As in "FATAL:  28P01: password …".
    if candidate and #candidate == 5 then sqlstate, server_message = candidate, remainder end
    if not line:find "^LOCATION:" and not line:find "^\t" then last_line = line end -- Hints are indented.
  end
  if sqlstate then return M.explain { state = sqlstate, message = server_message } end
  for _, known_error in ipairs(CONNECT_ERRORS) do
    if message:find(known_error[1], 1, true) then return known_error[2], known_error[3] end
  end
  return "the server is unreachable: " .. (last_line or ""):gsub("^connection to server ", ""), "ENOTCONN"
end

return M
