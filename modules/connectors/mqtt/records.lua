-- Converts MQTT messages to records. A JSON payload becomes fields, and any other payload is stored in `payload`.
-- Metadata is stored in fields that start with `_`, which a sender cannot forge.

local typed_json <const> = require "mycorrizal.connector.typed_json"

local M <const> = {}

-- Metadata has temporary names while the payload is parsed, so that the payload's fields cannot overwrite it.
local METADATA_FIELDS <const> = {
  ["\1topic"] = "_topic", ["\1retained"] = "_retained", ["\1properties"] = "_properties",
}

--- Returns a function that converts messages to JSON lines, one line per message.
---@param engine myco.record.engine
---@return fun(messages: connectors.mqtt.message[]): string
function M.new_converter(engine)
  local reserved_names <const> = {}
  for _, name in pairs(METADATA_FIELDS) do reserved_names[#reserved_names + 1] = name end
  local steps <const> = assert(engine:steps {
    { "parse", field = "payload", as = "json", otherwise = "keep" },
    { "drop", fields = reserved_names },
    { "rename", fields = METADATA_FIELDS },
  })
  return function(messages)
    local rows <const> = {}
    for i, message in ipairs(messages) do
      rows[i] = {
        payload = message.payload, ["\1topic"] = message.topic, ["\1retained"] = message.retained or nil,
        ["\1properties"] = message.properties,
      }
    end
    local batch <const> = engine:rows(rows)
    steps:run(batch)
    return typed_json.lines(batch)
  end
end

return M
