-- The connection and login options of the Kafka source and destination, and their translation to librdkafka settings:
-- https://github.com/confluentinc/librdkafka/blob/v2.0.2/CONFIGURATION.md

local password_file <const> = require "mycorrizal.connector.password_file"
local relative_path <const> = require "mycorrizal.connector.relative_path"

local M <const> = {}

M.OPTIONS = {
  brokers = {
    type = "string", address = true, default = "127.0.0.1:9092",
    doc = "bootstrap brokers, as a comma-separated list of HOST:PORT",
  },
  tls = { type = "boolean", address = true, doc = "connect with TLS (default: true if `ca` or `certificate` is set)" },
  ca = {
    type = "string", address = true, doc = "file of CA certificates to trust (default: the system's CA certificates)",
  },
  certificate = {
    type = "string", address = true,
    doc = "PEM file with the client certificate followed by its private key, for mTLS",
  },
  user = { type = "string", address = true, doc = "user name for authentication" },
  password_file = { type = "string", address = true, doc = "file that contains the password" },
  mechanism = {
    type = "string", address = true, default = "SCRAM-SHA-512",
    choices = { "SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN" }, doc = "SASL mechanism for password authentication",
  },
  settings = {
    type = "table", address = true, default = {},
    doc = 'additional librdkafka settings, such as { ["client.rack"] = "a" }',
  },
  timeout = { type = "duration", default = "30s", min = 1, doc = "maximum time to wait for a response" },
}

---@class connectors.kafka.server
---@field settings table<string, string|number> The librdkafka settings.
---@field timeout_ms integer

-- Fails if a file cannot be opened. For a missing file, librdkafka would report only that TLS failed.
local function check_file(name, path)
  local file <close>, message = io.open(path, "rb")
  if not file then return nil, ("%s: %s"):format(name, message), "EINVAL" end
  return true
end

local function add_tls_settings(settings, options, context)
  for name, setting_names in pairs { ca = { "ca" }, certificate = { "certificate", "key" } } do
    local path <const> = relative_path(options[name], context)
    local ok, message, code = true, nil, nil
    if path then ok, message, code = check_file(name, path) end
    if not ok then return nil, message, code end
    for _, setting in ipairs(setting_names) do settings[("ssl.%s.location"):format(setting)] = path end
  end
  settings["ssl.endpoint.identification.algorithm"] = "https"
  return true
end

--- Validates the connection options, and converts them to the settings for a client.
---@param options table
---@param context table
---@return connectors.kafka.server?
---@return string? message
---@return string? code
function M.read(options, context)
  for broker in (options.brokers .. ","):gmatch "%s*([^,]*),?" do
    if broker:find "[/@%s]" then
      return nil, "brokers: expected a comma-separated list of HOST:PORT; set credentials with `user` and "
        .. "`password_file`", "EINVAL"
    end
  end
  local uses_tls = options.tls
  if uses_tls == nil then uses_tls = options.ca ~= nil or options.certificate ~= nil end
  local settings <const> = {
    ["bootstrap.servers"] = options.brokers, ["client.id"] = "mycorrizal",
    ["security.protocol"] = (options.user and "SASL_" or "") .. (uses_tls and "SSL" or "PLAINTEXT"),
    ["reconnect.backoff.max.ms"] = 2000,
    ["allow.auto.create.topics"] = "false", -- Otherwise a producer creates a topic just by requesting its metadata.
  }
  if uses_tls then
    local ok, message, code = add_tls_settings(settings, options, context)
    if not ok then return nil, message, code end
  end
  if options.user then
    settings["sasl.username"], settings["sasl.mechanisms"] = options.user, options.mechanism
    if not options.password_file then
      return nil, "the option `user` also requires the option `password_file`", "EINVAL"
    end
    local message, code
    settings["sasl.password"], message, code = password_file.read(options.password_file, context)
    if not settings["sasl.password"] then return nil, message, code end
  end
  for name, value in pairs(options.settings) do settings[name] = value end
  if context.dry then settings["allow.auto.create.topics"] = "false" end -- A dry run creates nothing.
  local sasl_mechanism <const> = settings["sasl.mechanism"] or settings["sasl.mechanisms"]
  if sasl_mechanism == "OAUTHBEARER" and not settings["sasl.oauthbearer.method"]
    and not settings["enable.sasl.oauthbearer.unsecure.jwt"] then -- librdkafka would wait for us to supply a token.
    return nil, "the SASL mechanism OAUTHBEARER is not supported: use SCRAM, PLAIN or a client certificate", "EINVAL"
  end
  return { settings = settings, timeout_ms = options.timeout * 1000 // 1 | 0 }
end

return M
