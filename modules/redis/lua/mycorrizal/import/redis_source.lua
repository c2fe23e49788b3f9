-- A Redis server from which an import reads. The import never modifies it.

local fatal_error <const> = require "mycorrizal.import.fatal_error"
local loop <const> = require "mycorrizal.io.loop"
local redis <const> = require "mycorrizal.io.redis"

local M <const> = {}

---@class myco.import.source
---@field address string HOST:PORT
---@field settings myco.io.redis.settings
---@field private client myco.io.redis
---@field private selected integer
---@field private has_pexpiretime boolean Whether the server has the command PEXPIRETIME, which Redis 7 added.
local Source <const> = {}
Source.__index = Source

--- Returns the message of an error reply, or nil for any other reply.
---@param reply any
---@return string?
function M.error_text(reply) return type(reply) == "table" and reply.err or nil end

---@param list any[]
---@return table<string, any>
function M.pairs_to_table(list)
  local fields <const> = {}
  for i = 1, #list, 2 do fields[list[i]] = list[i + 1] end
  return fields
end

local function check(address, value, message, code)
  if value == nil then fatal_error.raise(("%s: %s"):format(address, message), code) end
  return value
end

-- Adds a remedy to the error of a failed connection, if there is a likely one.
local function with_remedy(settings, message, code)
  local remedy <const> = message:find ": NOAUTH " and "Use --password-file"
    or message:find "trusted CA" and "Specify its CA with --ca"
    or code == "ECLOSED" and not settings.tls and "If it requires TLS, use rediss://"
  return remedy and ("%s. %s"):format(message:gsub("%.$", ""), remedy) or message, code
end

local function is_redirection(reply)
  local prefix <const> = (M.error_text(reply) or ""):match "^%u+"
  return prefix == "MOVED" or prefix == "ASK"
end

--- Runs commands in a database, and returns their replies, which may include errors. An error that concerns the whole
--- server, such as LOADING, is fatal.
---@param database integer
---@param commands (string|number)[][]
---@return any[]
function Source:pipeline(database, commands)
  if database ~= self.selected then check(self.address, self.client:call("SELECT", database)) end
  self.selected = database
  local replies <const> = check(self.address, self.client:pipeline(commands))
  for _, reply in ipairs(replies) do
    local message <const>, code <const> = redis.reply_error(reply)
    if code == "EBUSY" then
      check(self.address, nil, is_redirection(reply) and "a slot has moved to another master (slot migration or "
        .. "failover). Wait until the cluster is stable, and import again with --replace"
        or reply.err:find "^LOADING " and message .. ". Import again when it has finished" or message, code)
    end
  end
  return replies
end

--- Runs one command, and returns its reply. Any error is fatal.
---@param database integer
---@param ... string|number
---@return any
function Source:call(database, ...)
  local reply <const> = self:pipeline(database, { { ... } })[1]
  if M.error_text(reply) then check(self.address, nil, redis.reply_error(reply)) end
  return reply
end

--- Like pipeline(), but then also reads the expiry time of each key, in the format of PEXPIRETIME.
---@param database integer
---@param commands (string|number)[][]
---@param keys string[]
---@return any[] replies
---@return any[] expiries
function Source:pipeline_with_expiries(database, commands, keys)
  local all <const> = table.move(commands, 1, #commands, 1, {})
  for _, key in ipairs(keys) do all[#all + 1] = { self.has_pexpiretime and "PEXPIRETIME" or "PTTL", key } end
  local replies <const> = self:pipeline(database, all)
  local expiries <const>, now_ms <const> = table.move(replies, #commands + 1, #all, 1, {}), math.floor(loop.wall_ms())
  for i, ttl_ms in ipairs(self.has_pexpiretime and {} or expiries) do
    if math.type(ttl_ms) and ttl_ms >= 0 then expiries[i] = now_ms + math.min(ttl_ms, math.maxinteger - now_ms) end
  end
  return replies, expiries
end

--- Returns the fields of one section of INFO, by name.
---@param section string
---@return table<string, string>
function Source:info_section(section)
  local info_fields <const> = {}
  for name, value in self:call(self.selected, "INFO", section):gmatch "\n([^#:\r]+):([^\r]*)" do
    info_fields[name] = value
  end
  return info_fields
end

--- Returns each non-empty database's key count, and whether any hash field in it has a TTL. Supports Valkey too.
---@return table<integer, { count: integer, fields_expire: boolean }>
function Source:database_stats()
  local databases <const> = {}
  for name, stats in pairs(self:info_section "keyspace") do
    local database_number <const> = math.tointeger(tonumber(name:match "^db(%d+)$"))
    if database_number then
      databases[database_number] = {
        count = math.tointeger(tonumber(stats:match "^keys=(%d+)")) or 0,
        fields_expire = (stats:match "subexpiry=(%d+)" or stats:match "volatile_items=(%d+)" or "0") ~= "0",
      }
    end
  end
  return databases
end

--- Returns the code of the function libraries by name, or nil and the server's error.
---@return table<string, string>?
---@return string? message
function Source:libraries()
  if (self:info_section "memory".number_of_libraries or "0") == "0" then return {} end
  local reply <const>, found <const> = self:pipeline(self.selected, { { "FUNCTION", "LIST", "WITHCODE" } })[1], {}
  if M.error_text(reply) then return nil, reply.err end
  for _, list in ipairs(reply) do
    local library <const> = M.pairs_to_table(list)
    found[library.library_name] = library.library_code
  end
  return found
end

--- Calls CLIENT GETREDIR to raise its count in the command statistics. If the count does not rise, they were reset.
---@return boolean is_allowed
function Source:send_marker() return not M.error_text(self:pipeline(self.selected, { { "CLIENT", "GETREDIR" } })[1]) end

function Source:close() self.client:close() end
Source.__close = Source.close

local function check_server_is_supported(self)
  if self:info_section "server".mycorrizal_version then
    fatal_error.raise("the source is a Mycorrizal node, not a Redis server: use `pulse backup`, or `pulse scan` and "
      .. "`pulse load`", "EINVAL")
  end
  local reply <const> = check(self.address, self.client:pipeline { { "PEXPIRETIME", "" } })[1]
  self.has_pexpiretime = not M.error_text(reply) or is_redirection(reply)
  return self
end

--- Connects to the server, and checks that it is a supported source.
---@param settings myco.io.redis.settings
---@return myco.import.source
function M.open(settings)
  local address <const> = ("%s:%d"):format(settings.host, settings.port)
  local client <const>, open_error, open_code = redis.open(settings)
  if not client then check(address, nil, with_remedy(settings, open_error, open_code)) end
  local self <const> =
    setmetatable({ address = address, settings = settings, client = client, selected = settings.database or 0 }, Source)
  local ok <const>, message, code = fatal_error.catch(check_server_is_supported, self)
  if not ok then
    self:close()
    fatal_error.raise(with_remedy(settings, message, code))
  end
  return self
end

return M
