-- Formats the declared options of a module, policy, connector or transform.

local json <const> = require "mycorrizal.json"
local pages <const> = require "scripts.manual.page"
local source <const> = require "scripts.manual.source"

local function default_of(option)
  if option.required then return "required" end
  local value <const> = option.default
  if type(value) == "string" and value:find("[%c`]") or type(value) == "table" then
    return pages.code(json.encode(value))
  end
  return pages.code(value)
end

local function type_of(option)
  if option.choices then return "`" .. table.concat(option.choices, "`, `") .. "`" end
  local parts <const> = { option.type }
  if option.min then parts[#parts + 1] = "at least " .. option.min end
  if option.max then parts[#parts + 1] = "at most " .. option.max end
  if option.secret then parts[#parts + 1] = "secret" end
  return table.concat(parts, ", ")
end

--- Adds a table with one row per option to a page.
---@param page manual.page
---@param owner string names the owner of the options in problems
---@param options table<string, myco.workflow.option>?
return function(page, owner, options)
  local rows <const> = {}
  for name, option in source.sorted(options) do
    local description <const> = page:entry(("option %s of %s"):format(name, owner), option.doc)
    rows[#rows + 1] = { pages.code(name), type_of(option), default_of(option), description }
  end
  page:table({ "Option", "Type", "Default", "Description" }, rows)
end
