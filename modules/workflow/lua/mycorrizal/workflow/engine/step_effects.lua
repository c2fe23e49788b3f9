-- Describes what each transform does to the columns of its records, as far as its options tell.

local declared_types <const> = require "mycorrizal.connector.declared_types"

local M <const> = {}

--- A field name can be a path such as user.name. In `assigned` and `converted`, false stands for an unknown type.
---@class myco.workflow.step_effect
---@field filters boolean? The step selects records, and leaves their fields unchanged.
---@field kept table<string, true>? The only fields that remain.
---@field removed table<string, true>?
---@field renamed table<string, string>?
---@field assigned table<string, string|false>? The type names of the fields that the step sets.
---@field converted table<string, string|false>? The same for fields that it changes only if a record has them.
---@field consumed table<string, true>? Fields that the step removes only from the records that it changes.
---@field split { field: string, into: string?, spread: boolean? }? The step makes a record of each element of a list.
---@field obscures boolean? The converted values no longer have the meaning, or the type, of the originals.
---@field edits_text boolean? The step may change any string, or remove it.
---@field is_unknown boolean? The step may change, add or remove any field, as a Lua function can.

local function map_to(value, names)
  local map <const> = {}
  for _, name in pairs(names) do map[name] = value end
  return map
end

local function map_values(fields, convert)
  local map <const> = {}
  for name, value in pairs(fields) do map[name] = convert(value) end
  return map
end

local function type_of_constant(value)
  return math.type(value) == "integer" and "integer"
    or ({ number = "number", string = "text", boolean = "boolean" })[type(value)] or false
end

local effects <const> = {}

for _, kind in ipairs { "filter", "route", "sample", "deduplicate" } do
  effects[kind] = function() return { filters = true } end
end

function effects.keep(options) return { kept = map_to(true, options.fields) } end
function effects.drop(options) return { removed = map_to(true, options.fields) } end
function effects.rename(options) return { renamed = options.fields } end
function effects.set(options) return { assigned = map_values(options.fields, type_of_constant) } end
function effects.compute(options) return { assigned = map_values(options.fields, function() return false end) } end
function effects.format(options) return { assigned = map_values(options.fields, function() return "text" end) } end
function effects.hash(options) return { converted = map_to("text", options.fields), obscures = true } end
function effects.mask(options) return { converted = map_to(false, options.fields), obscures = true } end
function effects.trim() return { edits_text = true } end
effects.clean = effects.trim

function effects.cast(options)
  return {
    converted = map_values(options.fields, function(type_name)
      return options.otherwise ~= "keep" and declared_types.column("", type_name) ~= nil and type_name
    end),
  }
end

function effects.tag(options)
  local assigned <const> = map_to("integer", { options.line, options.offset })
  if options.input then assigned[options.input] = "text" end
  return { assigned = assigned }
end

function effects.parse(options)
  if not options.into and options.as ~= "time" then return nil end
  local consumed <const> = options.into and not options.keep and { [options.field] = true } or nil
  return { assigned = map_to(false, { options.field, options.into }), consumed = consumed }
end

function effects.split(options)
  if options.spread then return { is_unknown = true, split = options } end
  return { assigned = map_to(false, { options.field, options.into }), split = options }
end

function effects.enrich(options)
  local fields <const> = options.into and { options.into } or options.fields
  return fields and { assigned = map_to(false, fields) }
end

--- Returns the effect of a transform.
---@param step myco.workflow.step|{ kind: string, options: table }
---@return myco.workflow.step_effect
function M.of(step) return effects[step.kind] and effects[step.kind](step.options) or { is_unknown = true } end

return M
