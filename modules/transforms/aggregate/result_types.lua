-- The types of an aggregate step's results. Groups hold their values as JSON, which lacks types such as bytes and
-- timestamps, so the step notes the types of each input field and gives them to the results that come from it.

local functions <const> = require "transforms.aggregate.functions"
local json <const> = require "mycorrizal.json"

local M <const> = {}

---@alias transforms.aggregate.seen_types table<string, table<string, true>> For each result field, a set of types.

-- Returns the input field of each result field.
local function input_fields(options)
  local inputs <const> = {}
  for _, name in ipairs(options.by or {}) do inputs[name] = name end
  for _, field in ipairs(assert(functions.parse(options.fields))) do
    inputs[field.name] = field.reduce ~= "count" and field.of or nil
  end
  return inputs
end

--- Adds the types in a batch to `seen`. Fails if the results could not tell bytes from text.
---@param seen transforms.aggregate.seen_types
---@param options table
---@param batch myco.record.batch
---@return true?
---@return string? message
---@return string? code
function M.observe(seen, options, batch)
  for name, input in pairs(input_fields(options)) do
    local types <const> = seen[name] or {}
    seen[name] = types
    batch:column_types(input, types)
    if types.bytes and types.text then
      return nil, ("the field %s has both bytes and text, which cannot be aggregated together: cast it to text "
        .. "first, and restart with --from start"):format(input), "EINVAL"
    end
  end
  return true
end

--- Returns the types for typed_json.join(), or nil. A field that has had several types, such as dates and
--- timestamps, gets none, and its results are text.
---@param seen transforms.aggregate.seen_types
---@return string?
function M.encode(seen)
  local result <const> = {}
  for name, types in pairs(seen) do
    local names <const> = {}
    for type_name in pairs(types) do names[#names + 1] = type_name ~= "text" and type_name or nil end
    result[name] = #names == 1 and names[1] or nil
  end
  return next(result) and json.encode(result) or nil
end

return M
