-- Where a cluster is, and who logs in there: the same options for a source and a destination, and what librdkafka calls
-- them: https://github.com/confluentinc/librdkafka/blob/v2.0.2/CONFIGURATION.md

local passwords <const> = require "mycorrizal.workflow.password"

local M <const> = {}

M.OPTIONS = {
  brokers = {
    type = "string", address = true, default = "127.0.0.1:9092",
    doc = "HOST:PORT of some of the cluster's, with commas between them",
  },
  tls = { type = "boolean", address = true, doc = "whether to speak TLS; a `ca` or a `certificate` says so, too" },
  ca = { type = "string", address = true, doc = "a file of certificates to trust instead of the system's" },
  certificate = {
    type = "string", address = true,
    doc = "file in PEM, by which this client shows who it is, with the key behind it",
  },
  user = { type = "string", address = true, doc = "who logs in" },
  password_file = { type = "string", address = true, doc = "a file with the password" },
  mechanism = {
    type = "string", address = true, default = "SCRAM-SHA-512",
    choices = { "SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN" }, doc = "how the password is shown",
  },
  settings = {
    type = "table", address = true, default = {}, doc = 'others, as librdkafka names them: { ["client.rack"] = "a" }',
  },
  timeout = { type = "duration", default = "30s", min = 1, doc = "for an answer" },
}

---@class connectors.kafka.server
---@field settings table<string, string|number> of librdkafka
---@field patience_ms integer

local function place_of(context, path)
  return path and (path:find "^/" and path or ("%s/%s"):format(context.base or ".", path))
end

-- The library says of a file that is not there only that TLS failed.
local function check_file(name, path)
  local file <close>, message = io.open(path, "rb")
  if not file then return nil, ("%s: %s"):format(name, message), "EINVAL" end
  return true
end

local function add_tls(settings, options, context)
  for name, known in pairs { ca = { "ca" }, certificate = { "certificate", "key" } } do
    local path <const> = place_of(context, options[name])
    local done, message, code = true, nil, nil
    if path then done, message, code = check_file(name, path) end
    if not done then return nil, message, code end
    for _, word in ipairs(known) do settings[("ssl.%s.location"):format(word)] = path end
  end
  settings["ssl.endpoint.identification.algorithm"] = "https"
  return true
end

--- What a client is told.
---@param options table
---@param context table
---@return connectors.kafka.server?
---@return string? message
---@return string? code
function M.read(options, context)
  for broker in (options.brokers .. ","):gmatch "%s*([^,]*),?" do
    if broker:find "[/@%s]" then
      return nil, "brokers: write HOST:PORT, with commas between several; user and password stand beside it", "EINVAL"
    end
  end
  local is_secure = options.tls
  if is_secure == nil then is_secure = options.ca ~= nil or options.certificate ~= nil end
  local settings <const> = {
    ["bootstrap.servers"] = options.brokers, ["client.id"] = "mycorrizal",
    ["security.protocol"] = (options.user and "SASL_" or "") .. (is_secure and "SSL" or "PLAINTEXT"),
    ["reconnect.backoff.max.ms"] = 2000,
  }
  if is_secure then
    local done, message, code = add_tls(settings, options, context)
    if not done then return nil, message, code end
  end
  if options.user then
    settings["sasl.username"], settings["sasl.mechanisms"] = options.user, options.mechanism
    if not options.password_file then return nil, "user: say password_file, too", "EINVAL" end
    local message, code
    settings["sasl.password"], message, code = passwords.read(options.password_file, context)
    if not settings["sasl.password"] then return nil, message, code end
  end
  for name, value in pairs(options.settings) do settings[name] = value end
  return { settings = settings, patience_ms = options.timeout * 1000 // 1 | 0 }
end

return M
