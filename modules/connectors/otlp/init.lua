-- Sends records as OpenTelemetry logs, with OTLP over HTTP. The field numbers are those of
-- opentelemetry/proto/logs/v1/logs.proto and opentelemetry/proto/collector/logs/v1/logs_service.proto.

local bulk_sender <const> = require "mycorrizal.connector.bulk_sender"
local log_fields <const> = require "mycorrizal.connector.log_fields"
local protobuf <const> = require "mycorrizal.protobuf"
local values <const> = require "connectors.otlp.values"

local bytes_field <const> = protobuf.bytes_field

local OPTIONS <const> = {
  resource = {
    type = "table", essential = true,
    doc = 'OpenTelemetry resource attributes to add to every record, such as { ["service.name"] = "shop" }; '
      .. "service.name defaults to the name of the workflow",
  },
  resource_fields = {
    type = "table",
    doc = 'record fields to send as OpenTelemetry resource attributes, such as { ["k8s.pod.name"] = "pod" }',
  },
  body_field = {
    type = "string",
    doc = "top-level field that holds the text (body) of the log record (default: message, msg or line)",
  },
  severity_field = {
    type = "string",
    doc = "field that holds the severity (default: severity, level, severity_text, levelname or log.level)",
  },
  time_field = log_fields.TIME_OPTION,
}

local PROTOBUF_CONTENT_TYPE <const> = "application/x-protobuf"
local ENCODED_SCOPE <const> = bytes_field(1, bytes_field(1, "mycorrizal"))
local BODY_FIELD_RANKS <const> = { message = 1, msg = 2, line = 3 } -- The lowest rank becomes the log's body.
local SEVERITY_NUMBERS <const> = {
  trace = 1, debug = 5, info = 9, information = 9, informational = 9, notice = 10, warn = 13, warning = 13, err = 17,
  error = 17, crit = 18, critical = 18, alert = 19, emerg = 21, emergency = 21, fatal = 21, panic = 21,
  finest = 1, verbose = 1, finer = 5, fine = 6, config = 7, severe = 17, dpanic = 19,
  trc = 1, vrb = 1, dbg = 5, inf = 9, wrn = 13, ftl = 21,
}
for _, name in ipairs { "trace", "debug", "info", "warn", "error", "fatal" } do
  for level = 2, 4 do SEVERITY_NUMBERS[name .. level] = SEVERITY_NUMBERS[name] + level - 1 end
end
local SEVERITY_FIELDS <const> = {
  "severity", "level", "severity_text", "levelname", "log.level", "severityText", "SeverityText", "Level", "LogLevel",
}
local TRACE_ID_FIELDS <const> = { "trace_id", "traceId", "traceID", "TraceId", "traceid", "trace.id", "otelTraceID" }
local SPAN_ID_FIELDS <const> = { "span_id", "spanId", "spanID", "SpanId", "spanid", "span.id", "otelSpanID" }
local TRACE_FLAGS_FIELDS <const> = { "trace_flags", "traceFlags", "TraceFlags" }

-- OTLP allows a retry only after these statuses.
local RETRYABLE_STATUSES <const> = { [429] = true, [502] = true, [503] = true, [504] = true }

local function open(options, context)
  local resource <const>, _, message = log_fields.labels(options, "resource", "resource_fields")
  if not resource then return nil, message end
  log_fields.set_default(resource, "service.name", context.name)
  return {
    resource = resource, options = options,
    body_ranks = options.body_field and { [options.body_field] = 1 } or BODY_FIELD_RANKS,
  }
end

local function encode_resource_attribute(name, value) return values.attribute(1, name, values.encode_string(value)) end

-- Encodes a record as the body and attributes of an OTLP LogRecord. The best field in `body_ranks` becomes the body.
local function encode_body_and_attributes(line, body_ranks)
  local attributes <const> = {}
  local body, body_rank, body_index
  local ok <const>, reason <const> = values.each_field(line, function(name, value)
    attributes[#attributes + 1] = values.attribute(6, name, value)
    local rank <const> = value ~= "" and body_ranks[name]
    if rank and rank < (body_rank or math.huge) then body, body_rank, body_index = value, rank, #attributes end
  end)
  if not ok then return nil, reason end
  if body then attributes[body_index] = bytes_field(5, body) end
  return table.concat(attributes)
end

-- Returns a function that gives a row's value in the first of the fields `names` that has one.
local function first_of(batch, names)
  local columns <const> = {}
  for i, name in ipairs(names) do columns[i] = batch:column(name) end
  return function(row)
    for _, column in ipairs(columns) do
      if column[row] then return column[row] end
    end
  end
end

-- A numeric level has no severity number, because logging libraries disagree about its meaning.
local function encode_severity(name, number_text)
  name = name and utf8.len(name) and name
  local number = math.tointeger(tonumber(number_text or ""))
  if not number or number < 1 or number > 24 then number = name and SEVERITY_NUMBERS[name:lower()] end
  return (number and protobuf.number_field(2, number) or "") .. (name and bytes_field(3, name) or "")
end

local function decode_hex_byte(digits) return string.char(tonumber(digits, 16)) end

-- Encodes an ID of `size` bytes. Returns "" for one that is not valid, which a receiver would reject.
local function encode_id(field, hex, size)
  if not hex or #hex ~= 2 * size or hex:find "%X" or not hex:find "[^0]" then return "" end
  return bytes_field(field, (hex:gsub("..", decode_hex_byte)))
end

-- Returns a function that encodes the trace context of a row.
local function trace_encoder(batch)
  local trace_id_of <const>, span_id_of <const> = first_of(batch, TRACE_ID_FIELDS), first_of(batch, SPAN_ID_FIELDS)
  local flags_of <const>, parents <const> = first_of(batch, TRACE_FLAGS_FIELDS), batch:column "traceparent"
  return function(row)
    local trace_id, span_id, flags = trace_id_of(row), span_id_of(row), flags_of(row)
    if not trace_id and parents[row] then
      trace_id, span_id, flags = parents[row]:match "^%x%x%-(%x+)%-(%x+)%-(%x%x)"
    end
    local encoded <const> = encode_id(9, trace_id, 16)
    if encoded == "" then return "" end
    return (flags and flags:find "^%x%x?$" and string.pack("<BI4", 8 << 3 | 5, tonumber(flags, 16)) or "")
      .. encoded .. encode_id(10, span_id, 8)
  end
end

local function new_encoder(state, batch)
  local options <const> = state.options
  local resource_for_row <const> = log_fields.label_encoder(batch, state.resource, encode_resource_attribute, "")
  local time_for_row <const> = log_fields.times(batch, options.time_field)
  local severity_of <const> = first_of(batch, options.severity_field and { options.severity_field } or SEVERITY_FIELDS)
  local severity_numbers <const>, trace_for_row <const> = batch:column "severity_number", trace_encoder(batch)
  local now_ns <const> = log_fields.reserve_now(select(2, batch:sample(1, 0)))
  return function(row, line)
    local resource <const>, resource_problem <const> = resource_for_row(row)
    local time_ns <const>, time_problem <const> = time_for_row(row)
    local content <const>, content_problem <const> = encode_body_and_attributes(line, state.body_ranks)
    if not resource or time_problem or not content then
      return nil, resource_problem or time_problem or content_problem
    end
    local time_fields <const> = (time_ns and protobuf.fixed64_field(1, time_ns) or "")
      .. protobuf.fixed64_field(11, now_ns + row)
    local severity <const> = encode_severity(severity_of(row), severity_numbers[row])
    return bytes_field(2, time_fields .. severity .. content .. trace_for_row(row)), nil, resource
  end
end

local function build_body(entries)
  local resource_logs <const> = {}
  for i, group in ipairs(bulk_sender.groups(entries)) do
    resource_logs[i] = bytes_field(1,
      bytes_field(1, group.name) .. bytes_field(2, ENCODED_SCOPE .. table.concat(group)))
  end
  return table.concat(resource_logs)
end

local function is_protobuf(response) return (response.fields["content-type"] or ""):lower():find "protobuf" ~= nil end

-- Returns the number of rejected records and the receiver's message, or nil if the response is malformed.
local function read_partial_success(response)
  if response.body == "" then return 0, "" end
  local decoded <const>, is_valid <const> = protobuf.decode(response.body)
  local partial_bytes <const> = decoded[1] or ""
  if not is_protobuf(response) or not is_valid or type(partial_bytes) ~= "string" then return nil end
  local partial_success <const>, is_partial_valid <const> = protobuf.decode(partial_bytes)
  local rejected <const>, message <const> = partial_success[1] or 0, partial_success[2] or ""
  if not is_partial_valid or type(rejected) ~= "number" or rejected < 0 or type(message) ~= "string" then return nil end
  return rejected, message
end

-- Returns a failure for every record if the response reports a partial success: it does not identify the rejected
-- records, and the protocol forbids sending the request again.
local function read_response(response, count)
  local rejected_count <const>, message <const> = read_partial_success(response)
  if not rejected_count then return nil end
  if rejected_count == 0 then return {}, message ~= "" and message or nil end
  local summary <const> = rejected_count >= count and "the OTLP receiver rejected the record"
    or ("the receiver rejected %d of the %d records in the request without identifying them, so this record may have "
      .. "been stored"):format(rejected_count, count)
  local result <const>, results <const> = { reason = summary .. ": " .. (message ~= "" and message or "no reason") }, {}
  for i = 1, count do results[i] = result end
  return results
end

-- Returns the message from the body of an error response, which is a google.rpc.Status.
local function explain_error(response)
  local message <const> = is_protobuf(response) and protobuf.decode(response.body)[2]
  return type(message) == "string" and message or nil
end

-- The collector responds with 500 if its pipeline rejects the data. Any other status that is not about the records,
-- such as 401, stops the workflow, so that it does not fail every record.
local function error_code(response)
  if RETRYABLE_STATUSES[response.status] then return "EBUSY" end
  return response.status ~= 500 and bulk_sender.retry_code(response.status) and "EINVAL" or nil
end

-- OTLP forbids sending rejected records again. After 413, the receiver has not read them.
local function may_split(response) return response.status == 413 end

return bulk_sender.destination {
  name = "otlp", title = "OpenTelemetry logs (OTLP)",
  doc = "Sends records as logs to an OpenTelemetry collector or another OTLP/HTTP receiver.",
  options = OPTIONS, api = "OTLP over HTTP", path = "/v1/logs", content_type = PROTOBUF_CONTENT_TYPE,
  check = function(options) return select(2, log_fields.labels(options, "resource", "resource_fields")) end,
  open = open, encoder = new_encoder, body = build_body, read = read_response, explain = explain_error,
  error_code = error_code, may_split = may_split,
}
