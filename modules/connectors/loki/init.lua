-- Sends records to the push API of Grafana Loki, in its JSON encoding.

local bulk_sender <const> = require "mycorrizal.connector.bulk_sender"
local json <const> = require "mycorrizal.json"
local log_fields <const> = require "mycorrizal.connector.log_fields"

local OPTIONS <const> = {
  labels = {
    type = "table", essential = true,
    doc = 'Loki labels to add to every log entry, such as { site = "berlin" }; the label `job` defaults to the name of '
      .. "the workflow",
  },
  label_fields = {
    type = "table", doc = 'record fields to send as Loki labels, such as { "host", app = "kubernetes.app" }',
  },
  line_field = { type = "string", doc = "field that holds the log line (default: the line is the record as JSON)" },
  time_field = log_fields.TIME_OPTION,
  tenant = { type = "string", address = true, doc = "tenant ID, for the X-Scope-OrgID header" },
}

local function parse_labels(options)
  local labels <const>, option, message = log_fields.labels(options, "labels", "label_fields")
  if not labels then return nil, option, message end
  for _, label in ipairs(labels) do
    if not label.name:find "^[A-Za-z_][A-Za-z0-9_]*$" or label.name:find "^__" then
      return nil, label.field and "label_fields" or "labels",
        ("'%s' is not a valid label name. Use letters, digits and underscores, and start with a letter%s")
          :format(label.name, label.field and (", as in label_fields = { app = %q }"):format(label.field) or "")
    end
  end
  return labels
end

local function open(options, context)
  local labels <const>, _, message = parse_labels(options)
  if not labels then return nil, message end
  log_fields.set_default(labels, "job", context.name)
  return { labels = labels, options = options, repeats = {} }
end

local function encode_label(name, value) return ('"%s":%s'):format(name, json.encode(value)) end

local function new_encoder(state, batch)
  local line_field <const> = state.options.line_field
  local lines <const> = line_field and batch:column(line_field)
  local stream_for_row <const> = log_fields.label_encoder(batch, state.labels, encode_label, ",")
  local time_for_row <const> = log_fields.times(batch, state.options.time_field)
  local now_ns <const> = log_fields.reserve_now(select(2, batch:sample(1, 0)))
  local previous_counts <const>, duplicate_counts <const> = state.repeats, {}
  state.repeats = duplicate_counts
  return function(row, line)
    if lines then line = lines[row] end
    if not line or not utf8.len(line) then
      return nil, ("the field %s, which holds the log line, is missing or not UTF-8"):format(line_field)
    end
    local stream <const>, label_problem <const> = stream_for_row(row)
    local time_ns, time_problem <const> = time_for_row(row)
    if not stream or time_problem then return nil, label_problem or time_problem end
    if time_ns then
      -- Loki discards an entry with the same labels, time and line as another, so shift each repeat by 1 ns.
      local key <const> = time_ns .. stream .. line
      duplicate_counts[key] = (duplicate_counts[key] or previous_counts[key] or -1) + 1
      time_ns = time_ns + duplicate_counts[key]
    end
    return ('["%d",%s]'):format(time_ns or now_ns + row, json.encode(line)), nil, stream
  end
end

local function build_body(entries)
  local streams <const> = {}
  for i, group in ipairs(bulk_sender.groups(entries)) do
    streams[i] = '{"stream":{' .. group.name .. '},"values":[' .. table.concat(group, ",") .. "]}"
  end
  return '{"streams":[' .. table.concat(streams, ",") .. "]}"
end

-- Only an empty response confirms a push. Loki sends the status 260 when it discards a blocked tenant's entries.
local function read_response(response)
  return (response.status == 204 or response.status == 200 and response.body == "") and {} or nil
end

-- Loki stores the valid entries of a rejected request. Their repeats are then too old if later ones were stored.
local function explain_error(response)
  return response.body:find("too far behind", 1, true)
    and "too old, but may have been stored by an earlier attempt: " .. response.body or nil
end

return bulk_sender.destination {
  name = "loki", title = "Grafana Loki", doc = "Sends records as log entries to Grafana Loki.",
  options = OPTIONS, api = "Loki's push API", path = "/loki/api/v1/push", content_type = "application/json",
  headers = function(options) return { ["X-Scope-OrgID"] = options.tenant } end,
  check = function(options) return select(2, parse_labels(options)) end,
  open = open, encoder = new_encoder, body = build_body, read = read_response, explain = explain_error,
}
