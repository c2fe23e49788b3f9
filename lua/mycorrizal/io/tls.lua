-- Wraps a connection in TLS. The result has the same read and write interface as a plain connection.

local core <const> = require "mycorrizal.core"

local M <const> = {}

---@class myco.io.tls.files Paths of PEM files.
---@field ca string? The CA that must have signed the peer's certificate. On a client, it replaces the system's CAs.
---@field certificate string? The certificate to present to the peer.
---@field key string?

---@class myco.io.tls
---@field from string? The peer's address, for an accepted connection.
---@field private connection myco.io.stream
---@field private tls userdata
---@field private plaintext string Decrypted bytes that have not been read yet.
---@field private ended boolean?
local Connection <const> = {}
Connection.__index = Connection

local function advance_tls(self, received, outgoing)
  local ciphertext, plaintext, ready, ended = core.tls_step(self.tls, received, outgoing)
  if not ciphertext then
    if ended ~= "" then self.connection:write(ended) end -- on failure, `ended` is the TLS alert for the peer
    return nil, "TLS: " .. plaintext, ready
  end
  self.plaintext, self.ended = self.plaintext .. plaintext, ended
  if ciphertext ~= "" then
    local ok, message, code = self.connection:write(ciphertext)
    if not ok then return nil, message, code end
  end
  return true, ready
end

--- Waits for data and returns at least one byte. Returns nil, message, code at the end of the stream.
---@return string? bytes
---@return string? message
---@return string? code
function Connection:read()
  while self.plaintext == "" do
    if self.ended then return nil, "the peer closed the connection", "ECLOSED" end
    local bytes, message, code = self.connection:read()
    if not bytes then return nil, message, code end
    local ok
    ok, message, code = advance_tls(self, bytes, "")
    if not ok then return nil, message, code end
  end
  local plaintext = self.plaintext
  self.plaintext = ""
  return plaintext
end

--- Returns whether read() would return without waiting.
---@return boolean
function Connection:is_ready()
  return self.plaintext ~= "" or self.ended or self.connection:is_ready()
end

--- Returns whether the peer has closed the connection normally. A reset is not a normal end.
---@return boolean
function Connection:is_complete() return self.ended or self.connection:is_complete() end

--- Writes all the bytes, and returns once the operating system has accepted them.
---@param bytes string
---@return true?
---@return string? message
---@return string? code
function Connection:write(bytes)
  local ok, message, code = advance_tls(self, "", bytes)
  return ok, not ok and message or nil, code
end

function Connection:close() self.connection:close() end
Connection.__close = Connection.close

-- Performs the TLS handshake. Takes ownership of the connection, and closes it on failure.
local function handshake(connection, tls, message, code)
  local is_open = false
  local _ <close> = setmetatable({}, { __close = function() -- also runs when the task is cancelled
    if not is_open then connection:close() end
  end })
  if not tls then return nil, "TLS: " .. message, code end
  local self <const> =
    setmetatable({ connection = connection, from = connection.from, tls = tls, plaintext = "" }, Connection)
  local ok, ready, failure = advance_tls(self, "", "")
  while ok and not ready do
    local bytes, read_error, read_code = connection:read()
    if not bytes then return nil, read_error, read_code end
    ok, ready, failure = advance_tls(self, bytes, "")
  end
  if not ok then return nil, ready, failure end
  is_open = true
  return self
end

--- Starts TLS as a client, and takes ownership of the connection. The server's certificate must match `host`.
---@param connection myco.io.stream
---@param host string name or address
---@param tls_files myco.io.tls.files
---@return myco.io.tls?
---@return string? message
---@return string? code
function M.connect(connection, host, tls_files)
  return handshake(connection, core.tls_open(host, tls_files.ca, tls_files.certificate, tls_files.key))
end

--- Starts TLS as a server, and takes ownership of the connection. With a CA, clients need a certificate signed by it.
---@param connection myco.io.stream
---@param tls_files myco.io.tls.files
---@return myco.io.tls?
---@return string? message
---@return string? code
function M.accept(connection, tls_files)
  return handshake(connection, core.tls_open(nil, tls_files.ca, tls_files.certificate, tls_files.key))
end

--- The certificate of a listener. It is reloaded when its files change, unless the new files are invalid.
---@class myco.io.tls.server
---@field private handle userdata
local Server <const> = {}
Server.__index = Server

--- Like M.accept(), with the listener's current certificate. Takes ownership of the connection.
---@param connection myco.io.stream
---@return myco.io.tls?
---@return string? message
---@return string? code
function Server:accept(connection) return handshake(connection, core.tls_accept(self.handle)) end

function Server:close() core.tls_server_close(self.handle) end

--- Loads the certificate of a listener. Its files are included in every certificate reload until Server:close().
---@param tls_files myco.io.tls.files
---@return myco.io.tls.server?
---@return string? message
---@return string? code
function M.new_server(tls_files)
  local handle, message, code = core.tls_server(tls_files.ca, tls_files.certificate, tls_files.key)
  if not handle then return nil, message, code end
  return (setmetatable({ handle = handle }, Server))
end

--- Checks that the files are usable by a client of `host`, or by a server if `host` is nil.
---@param tls_files myco.io.tls.files
---@param host string?
---@return true?
---@return string? message
---@return string? code
function M.check_files(tls_files, host)
  local tls_session, message, code = core.tls_open(host, tls_files.ca, tls_files.certificate, tls_files.key)
  if not tls_session then return nil, message, code end
  return true
end

M.check = M.check_files -- Its name in version 0.1.0.

return M
