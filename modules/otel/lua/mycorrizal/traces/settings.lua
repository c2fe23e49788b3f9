-- Reads the settings for trace export. Options override OpenTelemetry's standard environment variables
-- (https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/), which override the defaults.

local core <const> = require "mycorrizal.core"
local http <const> = require "mycorrizal.io.http"
local loader <const> = require "mycorrizal.modules.loader"
local text <const> = require "mycorrizal.text"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

--- The options, in the format of a module definition.
M.OPTIONS = {
  endpoint = {
    type = "string", default = "http://127.0.0.1:4318",
    doc = "URL of an OpenTelemetry collector that accepts OTLP over HTTP",
  },
  headers = {
    type = "string", default = "",
    doc = "headers to send with each export request, as a comma-separated list of NAME=VALUE",
  },
  headers_file = {
    type = "string", default = "", doc = "file with additional headers, one per line; use it for secrets",
  },
  ca = {
    type = "string", default = "", doc = "file of CA certificates to trust (default: the system's CA certificates)",
  },
  certificate = { type = "string", default = "", doc = "file with the client certificate (PEM), for mTLS" },
  key = { type = "string", default = "", doc = "file with the private key of the client certificate (PEM)" },
  compression = { type = "string", default = "none", doc = "compression of export requests: none or gzip" },
  service = {
    type = "string", default = "", doc = "value of the service.name attribute (default: the cluster's name)",
  },
  attributes = {
    type = "string", default = "", doc = "resource attributes for all spans, as a comma-separated list of NAME=VALUE",
  },
  ratio = { type = "number", default = 1, doc = "fraction of the traces started on this node to sample, from 0 to 1" },
  queue = {
    type = "integer", default = 2048, doc = "maximum number of spans queued for export; further spans are dropped",
  },
  batch = { type = "integer", default = 512, doc = "maximum number of spans per export request" },
  every = { type = "string", default = "5s", doc = "maximum time to collect spans for a batch before exporting it" },
  timeout = { type = "string", default = "10s", doc = "maximum time to wait for the collector's response" },
  patience = { type = "string", default = "5m", doc = "how long to retry a batch before dropping it" },
}

---@class myco.traces.settings
---@field is_disabled boolean?
---@field url string
---@field display_url string the URL without its query, for log messages
---@field target string
---@field headers table<string, string>
---@field tls myco.io.tls.files
---@field is_compressed boolean
---@field resource table<string, string>
---@field ratio number
---@field follows_parent boolean
---@field queue integer
---@field batch integer
---@field every_ms number
---@field timeout_ms number
---@field retry_timeout_ms number

-- Raises the error for an invalid setting. M.read() catches it.
local function raise_invalid(source, message, ...)
  error({ source = source, message = source .. ": " .. message:format(...) }, 0)
end

-- Parses a setting. An invalid option raises; an invalid OTEL_ variable is logged and ignored, as the standard says.
local function parse_or_default(default, parse, value, source)
  local ok <const>, result <const> = pcall(parse, value, source)
  if ok then return result end
  if type(result) ~= "table" or not result.source:find "^OTEL_" then error(result, 0) end
  core.warned("otel", result.message .. "; using the default")
  return parse(default, "the default")
end

-- Returns the value and the full name of an environment variable, ignoring empty ones. A "*" in `name` is replaced
-- first with "TRACES_", and then with nothing, which gives the general variable.
local function get_env(name)
  for _, signal_prefix in ipairs { "TRACES_", "" } do
    local full_name <const> = name:gsub("%*", signal_prefix)
    local value <const> = os.getenv(full_name)
    if value and value ~= "" then return value, full_name end
  end
end

-- Returns a setting's value, and the name of its source for error messages.
local function get_setting(options, option, name)
  if options[option] == nil and name and get_env(name) then return get_env(name) end
  return options[option] or M.OPTIONS[option].default, "option " .. option
end

local function parse_count(value, source)
  local number <const> = math.tointeger(tonumber(value))
  if not number or number < 1 then raise_invalid(source, "'%s' is not a positive integer", value) end
  return number
end

-- Environment variables are in milliseconds, and options are durations such as "5s".
local function parse_duration_ms(value, source)
  if source:find "^OTEL_" then return parse_count(value, source) end
  local ms <const>, message = text.parse_duration(value)
  if not ms or ms == 0 then raise_invalid(source, "%s", message or "the duration must be greater than 0") end
  return ms
end

-- Parses a list such as "a=1, b=two%20words" into `result`. Errors do not quote the values, which may be secret.
local function parse_pairs_into(result, list, source)
  for item in list:gmatch "[^,\n]*[^,%s][^,\n]*" do
    local name, value = item:match "^%s*([^%s=]+)%s*=%s*(.-)%s*$"
    if not name then raise_invalid(source, "expected a comma-separated list of NAME=VALUE") end
    result[name] = value:gsub("%%(%x%x)", text.from_hex)
  end
  return result
end

local function parsed_setting(options, option, name, parse)
  return parse_or_default(M.OPTIONS[option].default, parse, get_setting(options, option, name))
end

local function read_address(settings, options)
  local protocol <const>, variable_name <const> = get_env "OTEL_EXPORTER_OTLP_*PROTOCOL"
  if protocol and protocol ~= "http/protobuf" then
    raise_invalid(variable_name,
      "the protocol '%s' is not supported: use http/protobuf, which collectors accept on port 4318", protocol)
  end
  local url, source = get_setting(options, "endpoint", "OTEL_EXPORTER_OTLP_*ENDPOINT")
  if url:find "^[^/]*//[^/]*@" then
    raise_invalid(source, "the URL must not contain a user name or password: put credentials in the headers")
  end
  local base <const>, query <const> = url:match "^([^?]*)(.*)$"
  if not source:find "_TRACES_" and not base:find "/v1/traces$" then
    url = base:gsub("/$", "") .. "/v1/traces" .. query
  end
  local address <const> = http.parse_url(url)
  if not address then raise_invalid(source, "'%s' must have the form http://HOST:PORT or https://HOST:PORT", base) end
  settings.url, settings.display_url, settings.target = url, url:match "^[^?]*", address.target
end

local function check_readable(path, source)
  if path == "" then return nil end
  local file <close>, message = io.open(path, "rb")
  if not file then raise_invalid(source, "%s", message) end
  return path
end

local function read_tls(settings, options)
  local tls <const> = {
    ca = check_readable(get_setting(options, "ca", "OTEL_EXPORTER_OTLP_*CERTIFICATE")),
    certificate = check_readable(get_setting(options, "certificate", "OTEL_EXPORTER_OTLP_*CLIENT_CERTIFICATE")),
    key = check_readable(get_setting(options, "key", "OTEL_EXPORTER_OTLP_*CLIENT_KEY")),
  }
  if (tls.certificate == nil) ~= (tls.key == nil) then
    raise_invalid("client certificate", "set both the certificate and its key, or neither")
  end
  settings.tls = tls
end

local function parse_compression(value, source)
  local name <const> = value:lower()
  if name ~= "gzip" and name ~= "none" then raise_invalid(source, "'%s' is not supported: use gzip or none", value) end
  return name
end

local function read_headers(settings, options)
  local headers <const> = parse_pairs_into({}, get_setting(options, "headers", "OTEL_EXPORTER_OTLP_*HEADERS"))
  if (options.headers_file or "") ~= "" then
    local content <const>, message = text_file.read(options.headers_file)
    if not content then raise_invalid("option headers_file", "%s", message) end
    parse_pairs_into(headers, content, "option headers_file")
  end
  for name, value in pairs(headers) do
    if name:find "[^%w_.-]" or value:find "%c" then
      raise_invalid("headers", "a header name or value contains characters that HTTP does not allow")
    end
  end
  settings.is_compressed =
    parsed_setting(options, "compression", "OTEL_EXPORTER_OTLP_*COMPRESSION", parse_compression) == "gzip"
  headers["Content-Type"], headers["Content-Encoding"] = "application/x-protobuf",
    settings.is_compressed and "gzip" or nil
  settings.headers = headers
end

local function read_resource(settings, options, node)
  local status <const> = node:inspect "status" or {}
  local resource <const> = {
    ["service.name"] = status.cluster or node.name, ["service.instance.id"] = node.name,
    ["telemetry.sdk.name"] = "mycorrizal", ["telemetry.sdk.language"] = "lua",
    ["telemetry.sdk.version"] = core.version(),
  }
  local function parse_attributes(list, source) return parse_pairs_into({}, list, source) end
  for name, value in pairs(parsed_setting(options, "attributes", "OTEL_RESOURCE_ATTRIBUTES", parse_attributes)) do
    resource[name] = value
  end
  local service_name <const> = get_setting(options, "service", "OTEL_SERVICE_NAME")
  if service_name ~= "" then resource["service.name"] = service_name end
  settings.resource = resource
end

local RATIO_BY_SAMPLER <const> = { always_on = 1, always_off = 0, traceidratio = "OTEL_TRACES_SAMPLER_ARG" }

local DEFAULT_SAMPLER <const> = "parentbased_always_on"

local function parse_sampler(name, source)
  local root_sampler <const>, prefix_count <const> = name:lower():gsub("^parentbased_", "")
  if not RATIO_BY_SAMPLER[root_sampler] then
    raise_invalid(source, "unknown sampler '%s': use always_on, always_off or traceidratio, optionally prefixed with "
      .. "parentbased_", name)
  end
  return { ratio = RATIO_BY_SAMPLER[root_sampler], follows_parent = prefix_count == 1 }
end

local function parse_ratio(value, source)
  local ratio <const> = tonumber(value)
  if not (ratio and ratio >= 0 and ratio <= 1) then raise_invalid(source, "'%s' is not between 0 and 1", value) end
  return ratio
end

local function read_sampler(settings, options)
  local sampler <const> =
    parse_or_default(DEFAULT_SAMPLER, parse_sampler, get_env "OTEL_TRACES_SAMPLER" or DEFAULT_SAMPLER,
      "OTEL_TRACES_SAMPLER")
  local ratio, source = options.ratio or sampler.ratio, "option ratio"
  if type(ratio) == "string" then ratio, source = get_env(ratio) or 1, ratio end
  settings.ratio, settings.follows_parent = parse_or_default(1, parse_ratio, ratio, source), sampler.follows_parent
end

local function is_disabled()
  local exporters <const> = (get_env "OTEL_TRACES_EXPORTER" or "otlp"):lower()
  return (get_env "OTEL_SDK_DISABLED" or ""):lower() == "true" or not exporters:find "%f[%w]otlp%f[%W]"
end

local function read_settings(options, node)
  if is_disabled() then return { is_disabled = true } end
  local settings <const> = {
    queue = parsed_setting(options, "queue", "OTEL_BSP_MAX_QUEUE_SIZE", parse_count),
    batch = parsed_setting(options, "batch", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE", parse_count),
    every_ms = parsed_setting(options, "every", "OTEL_BSP_SCHEDULE_DELAY", parse_duration_ms),
    timeout_ms = parsed_setting(options, "timeout", "OTEL_EXPORTER_OTLP_*TIMEOUT", parse_duration_ms),
    retry_timeout_ms = parse_duration_ms(get_setting(options, "patience")),
  }
  read_address(settings, options)
  read_tls(settings, options)
  read_headers(settings, options)
  read_resource(settings, options, node)
  read_sampler(settings, options)
  return settings
end

--- Returns the settings that result from the given options and the environment.
---@param options table
---@param node myco.node
---@return myco.traces.settings?
---@return string? message
---@return string? code
function M.read(options, node)
  local is_valid <const>, message, code = loader.settle({ name = "otel", options = M.OPTIONS } --[[@as any]], options)
  if not is_valid then return nil, message, code end
  local ok <const>, result <const> = pcall(read_settings, options, node)
  if ok then return result end
  if type(result) ~= "table" then error(result, 0) end
  return nil, result.message, "EINVAL"
end

return M
