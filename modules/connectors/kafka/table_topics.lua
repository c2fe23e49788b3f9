-- Decides how the records of each source table become messages: their topic, their key, and the constant parts of
-- Debezium's envelope. encode_messages.c and debezium_write.c read the result.

local json <const> = require "mycorrizal.json"
local table_schema <const> = require "mycorrizal.connector.table_schema"

local M <const> = {}

local TABLE_PLACEHOLDER <const> = "{_table}"
local ENCODING_BY_TYPE <const> = {
  boolean = "boolean", integer = "integer", float = "float", bytes = "bytes", json = "json", array = "json",
  uuid = "uuid", date = "date", time = "time", timestamp = "timestamp",
}

---@class connectors.kafka.route
---@field name string the table's name in the field `_table`, or ""
---@field topic string
---@field key string[] the fields of the message key
---@field kinds table<string, string>? the encoding of each field that the source has described
---@field source string? the constant members of the envelope's `source`, as JSON
---@field key_schema string? the JSON text that closes the key's schema, after its list of fields
---@field before_schema string? the JSON text that closes the schema of the envelope's `before`, after its fields
---@field after_schema string? the JSON text that closes the schema of `after`, and completes the envelope's schema

--- Returns whether the option `topic` contains the placeholder {_table}, so that each table gets its own topic.
---@param topic string
---@return boolean
function M.is_template(topic) return topic:find(TABLE_PLACEHOLDER, 1, true) ~= nil end

-- Returns a table's topic. Characters that Kafka rejects become hex codes, so different tables get different topics.
local function topic_for_table(template, name)
  local escaped_name <const> = name:gsub("[^A-Za-z0-9._-]", function(byte) return ("_%02x"):format(byte:byte()) end)
  return (template:gsub(TABLE_PLACEHOLDER, escaped_name))
end

local function column_encoding(column)
  if column.zone then return column.type == "timestamp" and "zoned" or "string" end
  if column.type == "integer" and column.unsigned and column.bits == 64 then return "string" end
  return ENCODING_BY_TYPE[column.type] or "string"
end

local function source_members_json(name, description, workflow)
  local schema, table_name = name:match "^([^.]*)%.(.*)$"
  if description and name == ("%s.%s"):format(description.schema, description.table) then
    schema, table_name = description.schema, description.table
  end
  local is_mysql <const> = description and (description.engine == "mysql" or description.engine == "mariadb")
  local members <const> = { '"connector":"mycorrizal"', '"name":' .. json.encode(workflow) }
  if schema then members[3] = (is_mysql and '"db":' or '"schema":') .. json.encode(schema) end
  if name ~= "" then members[#members + 1] = '"table":' .. json.encode(table_name or name) end
  return table.concat(members, ",")
end

local function field_schema_json(type, name)
  return ('{"type":"%s","optional":true,"field":"%s"}'):format(type, name)
end

local function add_schemas(route)
  local source_fields <const> = { field_schema_json("int64", "ts_ms"), field_schema_json("boolean", "copying") }
  for _, name in ipairs { "connector", "name", "snapshot", "db", "schema", "table" } do
    source_fields[#source_fields + 1] = field_schema_json("string", name)
  end
  local row_format <const> = '],"optional":true,"name":"%s.Value","field":"%s"},'
  route.key_schema = ('],"optional":false,"name":"%s.Key"}'):format(route.topic)
  route.before_schema = row_format:format(route.topic, "before")
  route.after_schema = row_format:format(route.topic, "after")
    .. ('{"type":"struct","fields":[%s],"optional":false,"field":"source"},'):format(table.concat(source_fields, ","))
    .. '{"type":"string","optional":false,"field":"op"},' .. field_schema_json("int64", "ts_ms")
    .. ('],"optional":false,"name":"%s.Envelope"}'):format(route.topic)
end

--- Returns the topic, the key fields and the Debezium schema to use for a table's records.
---@param options table The destination's options.
---@param workflow string
---@param name string the value of the field `_table`, or ""
---@param description myco.table_schema? It may be partial.
---@return connectors.kafka.route?
---@return string? message
---@return string? code
function M.new(options, workflow, name, description)
  if name == "" and M.is_template(options.topic) then
    return nil, "a record has no _table field, but the option `topic` contains " .. TABLE_PLACEHOLDER, "EINVAL"
  end
  local route <const> = { name = name, topic = topic_for_table(options.topic, name), key = options.key or {} }
  if options.as ~= "debezium" then return route end
  if not options.key and (not description or description.is_partial) then
    return nil, "the primary key is unknown, because the source does not describe its tables or a transform changes "
      .. "the records: set the option `key`", "EINVAL"
  end
  for i, column in ipairs(not options.key and description and description.key or {}) do
    route.key[i] = table_schema.field(column)
  end
  route.kinds, route.source = {}, source_members_json(name, description, workflow)
  for _, column in ipairs(description and description.columns or {}) do
    local is_known <const> = not column.is_preferred and (not column.is_loose or column.type == "float")
    route.kinds[table_schema.field(column.name)] = is_known and column_encoding(column) or nil
  end
  if options.schema then add_schemas(route) end
  return route
end

return M
