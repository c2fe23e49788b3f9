-- Describes which fields each transform reads. A path such as user.name counts as its top-level field.

local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"

local M <const> = {}

---@class myco.workflow.step_inputs
---@field reads table<string, true> The fields whose values the step uses, other than to convert them in place.
---@field derives table<string, table<string, true>> For each field that the step sets, the fields that it is made from.
---@field selects boolean The step keeps or drops each record according to `reads`.
---@field is_opaque boolean The step is a function or a program, which may also read any other field.

local KEYWORDS <const> = {
  ["and"] = true, ["or"] = true, ["not"] = true, ["in"] = true, is = true, null = true, ["true"] = true,
  ["false"] = true,
}

--- Returns the top-level field of a path.
---@param path string
---@return string
function M.root(path) return path:match "^[^.]*" end

local function roots(paths)
  local fields <const> = {}
  for _, path in pairs(paths) do fields[M.root(path)] = true end
  return fields
end

local function expression_fields(expression)
  local paths <const> = {}
  local at, _, first = expression:find "([%a_\128-\255'\"`%d])"
  while at do
    local is_quoted <const> = first:find "['\"`]"
    local word <const>, after = expression:match(is_quoted and ".(.-)" .. first .. "()" or "([%w_.\128-\255]+)()", at)
    local is_name <const> = not is_quoted and not first:find "%d" and not KEYWORDS[word:lower()]
    if first == "`" or is_name and not expression:find("^%s*%(", after) then paths[#paths + 1] = word end
    at, _, first = expression:find("([%a_\128-\255'\"`%d])", after)
  end
  return roots(paths)
end

local function template_fields(template)
  local paths <const> = {}
  for path in template:gsub("{{", ""):gmatch "{%s*([^:}]-)%s*[:}]" do paths[#paths + 1] = path end
  return roots(paths)
end

-- Each function returns the fields that a step reads for the field `path`, or for all its results if `path` is nil.
local readers <const> = {}

function readers.filter(options) return expression_fields(options.where) end
function readers.compute(options, path) return path and expression_fields(options.fields[path]) end
function readers.format(options, path) return path and template_fields(options.fields[path]) end
function readers.sample(options) return roots { options.by } end
function readers.deduplicate(options) return roots(options.by) end
function readers.parse(options) return roots { options.field } end
function readers.apply(options) return roots(options.reads) end
readers.enrich, readers.split = readers.sample, readers.parse

function readers.route(options)
  local conditions <const> = {}
  for i, route in ipairs(options.routes) do conditions[i] = route:match ":(.*)" end
  return expression_fields(table.concat(conditions, " or "))
end

local function describe(step)
  local options <const>, effect <const>, reader <const> = step.options, step_effects.of(step), readers[step.kind]
  local reads <const>, derives <const> = reader and reader(options) or {}, {}
  local function derive(path, fields)
    local field <const> = M.root(path)
    derives[field] = derives[field] or {}
    if field ~= path then fields[field] = true end -- The rest of the map stays.
    for input in pairs(fields) do derives[field][input], reads[input] = true, true end
  end
  for path in pairs(step.kind == "route" and { [options.into] = true } or effect.assigned or {}) do
    derive(path, reader and reader(options, path) or {})
  end
  for from, to in pairs(effect.renamed or {}) do
    if (from .. to):find(".", 1, true) then derive(to, roots { from }) end
  end
  return {
    reads = reads, derives = derives, is_opaque = effect.is_unknown and not reader or false,
    selects = step.kind == "filter" or step.kind == "sample" and options.by ~= nil
      or step.kind == "enrich" and options.otherwise == "drop",
  }
end

local descriptions <const> = setmetatable({}, { __mode = "k" })

--- Returns the inputs of a transform.
---@param step myco.workflow.step
---@return myco.workflow.step_inputs
function M.of(step)
  descriptions[step] = descriptions[step] or describe(step)
  return descriptions[step]
end

--- Returns whether a step runs the user's own code.
---@param step myco.workflow.step
---@return boolean
function M.is_custom(step) return step.kind == "apply" or M.of(step).is_opaque end

local function contains_word(value, pattern, seen)
  if type(value) == "string" then return value:find(pattern) ~= nil end
  if seen[value] or type(value) ~= "table" and type(value) ~= "function" then return false end
  seen[value] = true
  local members = value
  if type(value) == "function" then
    members = { select(2, pcall(string.dump, value, true)) }
    for i = 1, debug.getinfo(value, "u").nups do
      local name <const>, upvalue <const> = debug.getupvalue(value, i)
      members[i + 1] = name ~= "_ENV" and upvalue
    end
  end
  for key, member in pairs(members) do
    if contains_word(key, pattern, seen) or contains_word(member, pattern, seen) then return true end
  end
  return false
end

--- Returns whether a word occurs in a step's options, or in its function and the values that this function uses.
---@param step myco.workflow.step
---@param word string
---@return boolean
function M.mentions(step, word)
  return contains_word(step.fn or step.options, "%f[%w_]" .. word:gsub("%p", "%%%0") .. "%f[^%w_]", {})
end

return M
