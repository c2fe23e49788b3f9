-- How traces are exported: what the options say, else the variables that all of OpenTelemetry's libraries read
-- (https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/), else the defaults.

local core <const> = require "mycorrizal.core"
local http <const> = require "mycorrizal.io.http"
local modules <const> = require "mycorrizal.module"
local text <const> = require "mycorrizal.text"

local M <const> = {}

--- As a module describes its own.
M.OPTIONS = {
  endpoint = {
    type = "string", default = "http://127.0.0.1:4318", doc = "of a collector that speaks OTLP over HTTP",
  },
  headers = { type = "string", default = "", doc = "of each request to it: NAME=VALUE, with commas between" },
  headers_file = { type = "string", default = "", doc = "file with more of them, one a line: those that are secret" },
  ca = { type = "string", default = "", doc = "file of certificates to trust instead of the system's" },
  compression = { type = "string", default = "none", doc = "or gzip" },
  service = { type = "string", default = "", doc = "service.name; without it the name of the cluster" },
  attributes = { type = "string", default = "", doc = "of all spans' resource: NAME=VALUE, with commas between" },
  ratio = { type = "number", default = 1, doc = "of the traces that begin here so many are sampled: 0 to 1" },
  queue = { type = "integer", default = 2048, doc = "spans that may wait; more are dropped" },
  batch = { type = "integer", default = 512, doc = "spans of one request at most" },
  every = { type = "string", default = "5s", doc = "how long a span waits for a batch to become full" },
  timeout = { type = "string", default = "10s", doc = "for the answer to a request" },
  patience = { type = "string", default = "5m", doc = "how long a batch is tried again" },
}

---@class myco.traces.settings
---@field is_disabled boolean?
---@field url string
---@field shown string the same, for the log
---@field target string
---@field fields table<string, string>
---@field ca string?
---@field is_packed boolean
---@field resource table<string, string>
---@field ratio number
---@field follows_parent boolean
---@field queue integer
---@field batch integer
---@field every_ms number
---@field timeout_ms number
---@field patience_ms number

-- Each reader below raises { message }, which read() catches.
local function refuse(source, message, ...) error({ message = source .. ": " .. message:format(...) }, 0) end

-- ── Where a setting comes from ──

-- An empty variable is as good as none. With * in its name: that of traces, else that of all signals.
local function variable(name)
  for _, signal in ipairs { "TRACES_", "" } do
    local whole <const> = name:gsub("%*", signal)
    local value <const> = os.getenv(whole)
    if value and value ~= "" then return value, whole end
  end
end

-- Its value, and the name of what said it.
local function setting(given, option, name)
  if given[option] == nil and name and variable(name) then return variable(name) end
  return given[option] or M.OPTIONS[option].default, "option " .. option
end

local function count(value, source)
  local number <const> = math.tointeger(tonumber(value))
  if not number or number < 1 then refuse(source, "'%s' is no whole number above 0", value) end
  return number
end

-- Variables say milliseconds.
local function duration_ms(value, source)
  if source:find "^OTEL_" then return count(value, source) end
  local ms <const>, message = text.parse_duration(value)
  if not ms or ms == 0 then refuse(source, "%s", message or "it is no time") end
  return ms
end

-- "a=1, b=two%20words"; values may be secret, and are never shown.
local function pairs_into(found, list, source)
  for item in list:gmatch "[^,\n]*[^,%s][^,\n]*" do
    local name, value = item:match "^%s*([^%s=]+)%s*=%s*(.-)%s*$"
    if not name then refuse(source, "this is not NAME=VALUE, with commas between") end
    found[name] = value:gsub("%%(%x%x)", text.from_hex)
  end
  return found
end

-- ── The settings ──

local function read_address(settings, given)
  local protocol <const>, named <const> = variable "OTEL_EXPORTER_OTLP_*PROTOCOL"
  if protocol and protocol ~= "http/protobuf" then
    refuse(named, "of '%s' and its like this speaks http/protobuf, which collectors take on port 4318", protocol)
  end
  local url, source = setting(given, "endpoint", "OTEL_EXPORTER_OTLP_*ENDPOINT")
  if url:find "^[^/]*//[^/]*@" then refuse(source, "a user and a password belong into the headers") end
  local base <const>, query <const> = url:match "^([^?]*)(.*)$"
  if not source:find "_TRACES_" and not base:find "/v1/traces$" then
    url = base:gsub("/$", "") .. "/v1/traces" .. query
  end
  local address <const> = http.parse_url(url)
  if not address then refuse(source, "'%s' is not http://HOST:PORT or https://HOST:PORT", base) end
  settings.url, settings.shown, settings.target = url, url:match "^[^?]*", address.target
  local ca <const>, said <const> = setting(given, "ca", "OTEL_EXPORTER_OTLP_*CERTIFICATE")
  if ca == "" then return end
  local file <close>, message = io.open(ca, "rb")
  if not file then refuse(said, "%s", message) end
  settings.ca = ca
end

local function read_fields(settings, given)
  local fields <const> = pairs_into({}, setting(given, "headers", "OTEL_EXPORTER_OTLP_*HEADERS"))
  if (given.headers_file or "") ~= "" then
    local file <close>, message = io.open(given.headers_file, "rb")
    local content <const> = file and file:read "a"
    if not content then refuse("option headers_file", "%s", message or "it can't be read") end
    pairs_into(fields, content, "option headers_file")
  end
  for name, value in pairs(fields) do
    if name:find "[^%w_.-]" or value:find "%c" then refuse("headers", "HTTP can't say one of them") end
  end
  local compression <const>, source <const> = setting(given, "compression", "OTEL_EXPORTER_OTLP_*COMPRESSION")
  if compression ~= "gzip" and compression ~= "none" then
    refuse(source, "'%s' is neither gzip nor none", compression)
  end
  settings.is_packed = compression == "gzip"
  fields["Content-Type"], fields["Content-Encoding"] = "application/x-protobuf", settings.is_packed and "gzip" or nil
  settings.fields = fields
end

local function read_resource(settings, given, node)
  local status <const> = node:inspect "status" or {}
  local resource <const> = pairs_into({
    ["service.name"] = status.cluster or node.name, ["service.instance.id"] = node.name,
    ["telemetry.sdk.name"] = "mycorrizal", ["telemetry.sdk.language"] = "lua",
    ["telemetry.sdk.version"] = core.version(),
  }, setting(given, "attributes", "OTEL_RESOURCE_ATTRIBUTES"))
  local service <const> = setting(given, "service", "OTEL_SERVICE_NAME")
  if service ~= "" then resource["service.name"] = service end
  settings.resource = resource
end

local RATIOS <const> = { always_on = 1, always_off = 0, traceidratio = "OTEL_TRACES_SAMPLER_ARG" }

local function read_sampler(settings, given)
  local sampler <const>, named <const> = variable "OTEL_TRACES_SAMPLER"
  local root <const>, parents <const> = (sampler or "parentbased_always_on"):lower():gsub("^parentbased_", "")
  local ratio, source = given.ratio or RATIOS[root], "option ratio"
  if not RATIOS[root] then
    refuse(named, "'%s' is none of always_on, always_off, traceidratio, or these after parentbased_", sampler)
  end
  if type(ratio) == "string" then ratio, source = variable(ratio) or 1, ratio end
  local number <const> = tonumber(ratio)
  if not (number and number >= 0 and number <= 1) then refuse(source, "'%s' is not between 0 and 1", ratio) end
  settings.ratio, settings.follows_parent = number, parents == 1
end

local function is_disabled()
  local exporters <const> = (variable "OTEL_TRACES_EXPORTER" or "otlp"):lower()
  return (variable "OTEL_SDK_DISABLED" or ""):lower() == "true" or not exporters:find "%f[%w]otlp%f[%W]"
end

local function read(given, node)
  if is_disabled() then return { is_disabled = true } end
  local settings <const> = {
    queue = count(setting(given, "queue", "OTEL_BSP_MAX_QUEUE_SIZE")),
    batch = count(setting(given, "batch", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE")),
    every_ms = duration_ms(setting(given, "every", "OTEL_BSP_SCHEDULE_DELAY")),
    timeout_ms = duration_ms(setting(given, "timeout", "OTEL_EXPORTER_OTLP_*TIMEOUT")),
    patience_ms = duration_ms(setting(given, "patience")),
  }
  read_address(settings, given)
  read_fields(settings, given)
  read_resource(settings, given, node)
  read_sampler(settings, given)
  return settings
end

--- The settings of these options, in this environment.
---@param given table
---@param node myco.node
---@return myco.traces.settings?
---@return string? message
---@return string? code
function M.read(given, node)
  local fine <const>, message, code = modules.settle({ name = "otel", options = M.OPTIONS } --[[@as any]], given)
  if not fine then return nil, message, code end
  local ok <const>, found <const> = pcall(read, given, node)
  if ok then return found end
  if type(found) ~= "table" then error(found, 0) end
  return nil, found.message, "EINVAL"
end

return M
