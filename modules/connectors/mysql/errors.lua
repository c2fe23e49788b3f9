-- Converts MySQL and MariaDB errors to messages for the user and to our error codes. The error numbers are listed in
-- https://mariadb.com/kb/en/mariadb-error-codes/ and https://dev.mysql.com/doc/mysql-errors/8.0/en/

local M <const> = {}

local UNREACHABLE <const> = { "the server is unreachable: %s", "ENOTCONN" }
local LOGIN_REJECTED_ERROR <const> = { "the server rejected the login: %s", "EDENIED" }
local DENIED_ERROR <const> = { "permission denied: %s", "EDENIED" }
local TABLE_CHANGED <const> = { "the table has changed: %s", "ENOTFOUND" }
local DISK_FULL <const> = { "the server's disk is full: %s", "ENOSPC" }
local CONNECTION_LIMIT <const> = { "the server has too many connections: %s", "EUNAVAILABLE" }
local READ_ONLY <const> = { "the server is read-only: %s", "EUNAVAILABLE" }

local KNOWN_ERRORS <const> = {
  [1045] = { "wrong user name or password: %s", "EDENIED" },
  [1130] = LOGIN_REJECTED_ERROR, [1129] = LOGIN_REJECTED_ERROR, [1698] = LOGIN_REJECTED_ERROR,
  [1044] = DENIED_ERROR, [1142] = DENIED_ERROR, [1143] = DENIED_ERROR, [1227] = DENIED_ERROR, [1370] = DENIED_ERROR,
  [1049] = { "the database does not exist: %s", "ENOTFOUND" }, [1146] = { "the table does not exist: %s", "ENOTFOUND" },
  [1054] = TABLE_CHANGED, [1136] = TABLE_CHANGED, [1290] = READ_ONLY, [1792] = READ_ONLY, [1836] = READ_ONLY,
  [3] = DISK_FULL, [28] = DISK_FULL, [1021] = DISK_FULL, [1026] = DISK_FULL, [1114] = DISK_FULL,
  [1041] = CONNECTION_LIMIT, [1040] = CONNECTION_LIMIT, [1203] = CONNECTION_LIMIT, [1226] = CONNECTION_LIMIT,
  [1205] = { "timed out waiting for a lock that another session holds: %s", "EBUSY" },
  [1213] = { "the server rolled back the transaction because it conflicted with another one: %s", "ECONFLICT" },
  [1053] = UNREACHABLE, [1927] = UNREACHABLE, [1152] = UNREACHABLE, [1158] = UNREACHABLE, [1159] = UNREACHABLE,
  [1160] = UNREACHABLE, [1161] = UNREACHABLE, [4031] = UNREACHABLE,
}

-- Data errors outside the SQLSTATE classes 22 and 23, such as an invalid value, a failed CHECK, or a trigger's SIGNAL.
local DATA_ERRORS <const> = {
  [1265] = true, [1364] = true, [1366] = true, [1526] = true, [1644] = true, [3819] = true, [4025] = true,
  [4078] = true,
}
local ER_PACKET_TOO_LARGE <const> = 1153

-- The client library has one error number for all TLS failures, so CONNECT_ERRORS tells them apart by their text.
local UNTRUSTED_CA_MESSAGE <const> =
  "the server's certificate is not signed by a trusted CA: set `ca` to the CA's certificate file"
local CONNECT_ERRORS <const> = {
  { "certificate has expired", "the server's certificate has expired", "ENOTCONN" },
  { "self%-signed certificate", UNTRUSTED_CA_MESSAGE, "ENOTCONN" },
  { "unable to get", UNTRUSTED_CA_MESSAGE, "ENOTCONN" },
  { "Validation of SSL server", "the server's certificate does not match the host name", "ENOTCONN" },
  { "server does not support it", "the server does not support TLS, but the `tls` option requires it", "ENOTCONN" },
}

--- Returns whether an error means that the connection is lost.
---@param err table An error from a session.
---@return boolean
function M.is_connection_lost(err)
  return err.code >= 2000 and err.code < 3000 or err.code == 1053 or err.code == 1927 or err.code == 4031
end

--- Returns whether an error was caused by the rows, so that splitting the batch can isolate the bad row.
---@param err table An error from a session.
---@return boolean
function M.is_data_error(err)
  local sqlstate_class <const> = (err.state or ""):sub(1, 2)
  return sqlstate_class == "22" or sqlstate_class == "23" or DATA_ERRORS[err.code] or err.code == ER_PACKET_TOO_LARGE
end

--- Returns whether an error means that the first row exceeds max_allowed_packet.
---@param err table
---@return boolean
function M.is_too_large(err) return err.code == ER_PACKET_TOO_LARGE end

--- Returns the error for a single row that exceeds the server's max_allowed_packet.
---@param packet_max integer
---@return table
function M.too_large_error(packet_max)
  local message <const> = ("the row is larger than the server accepts (max_allowed_packet is %d): raise that setting "
    .. "on the server"):format(packet_max)
  return { code = ER_PACKET_TOO_LARGE, message = message }
end

--- Returns an error's message without the row number, which refers to the statement and not to the batch.
---@param err table
---@return string
function M.message_of(err) return (err.message:gsub(" at row %d+$", "")) end

---@param err table An error from a session.
---@return string message
---@return string code
function M.explain(err)
  if M.is_connection_lost(err) then return UNREACHABLE[1]:format(err.message), UNREACHABLE[2] end
  local known_error <const> = KNOWN_ERRORS[err.code]
  if known_error then return known_error[1]:format(M.message_of(err)), known_error[2] end
  if M.is_data_error(err) then return M.message_of(err), "EINVAL" end
  return ("the server returned an error: %s (error %d)"):format(M.message_of(err), err.code), "EIO"
end

--- Translates an error that occurred while connecting into a message and an error code.
---@param err table
---@return string message
---@return string code
function M.explain_connect_error(err)
  for _, known_error in ipairs(CONNECT_ERRORS) do
    if err.message:find(known_error[1]) then return known_error[2], known_error[3] end
  end
  return M.explain(err)
end

return M
