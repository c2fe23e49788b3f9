-- The schemas of the API's successful responses. Each file in schemas/ returns named `types`, and `responses` by
-- "METHOD PATH", in the syntax of schemas/notation.lua. spec/control/openapi_spec.lua compares them with responses.

local notation <const> = require "control.schemas.notation"

local M <const> = {}

local SCHEMA_FILES <const> = { "common", "cluster", "access", "data", "values", "policies", "workflows", "daemons" }
local EMPTY_OBJECT <const> = setmetatable({}, {}) -- mycorrizal.json encodes a plain empty table as an array.

local types, responses

local function load_schemas()
  if types then return end
  types, responses = {}, {}
  for _, name in ipairs(SCHEMA_FILES) do
    local file <const> = require("control.schemas." .. name)
    for key, value in pairs(file.types) do types[key] = notation.compile(value) end
    for key, value in pairs(file.responses or {}) do responses[key] = notation.compile(value) end
  end
end

--- Returns the named schemas, to which responses refer.
---@return table<string, table>
function M.types()
  load_schemas()
  return types
end

--- Returns the schema of a route's JSON response, or nil if the route has none.
---@param route control.call|control.route
---@return table?
function M.for_route(route)
  load_schemas()
  return responses[route[1] .. " " .. route[2]]
end

local function mark_empty_objects(schema, value)
  for _, alternative in ipairs(value[1] == nil and next(value) ~= nil and schema.anyOf or {}) do
    if alternative.type == "object" then schema = alternative end
  end
  if schema["$ref"] then schema = types[schema["$ref"]:match "%w+$"] end
  if schema.type == "object" and next(value) == nil then return EMPTY_OBJECT end
  for key, item in pairs(value) do
    local inner <const> = schema.properties and schema.properties[key] or schema.items or schema.additionalProperties
    if inner and type(item) == "table" then value[key] = mark_empty_objects(inner, item) end
  end
  return value
end

--- Makes the empty tables of a response encode as {} where its schema specifies an object. Lua cannot tell an empty map
--- from an empty list.
---@param route control.call
---@param value any It is changed in place.
---@return any value
function M.fix_empty_objects(route, value)
  local schema <const> = M.for_route(route)
  return schema and type(value) == "table" and mark_empty_objects(schema, value) or value
end

return M
