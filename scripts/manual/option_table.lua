-- Formats the declared options of a module, policy, connector or transform.

local json <const> = require "mycorrizal.json"
local pages <const> = require "scripts.manual.page"
local source <const> = require "scripts.manual.source"

local UNITS <const> = { size = " bytes", duration = " s" }

local function default_of(option)
  if option.required then return "required" end
  local value <const> = option.default
  if value == nil then return "not set" end
  if value == "" or type(value) == "table" and not next(value) then return "empty" end
  if type(value) == "string" and value:find("[%c`]") or type(value) == "table" then
    return pages.code(json.encode(value))
  end
  return pages.code(value)
end

local function type_of(option)
  if option.choices then return "one of `" .. table.concat(option.choices, "`, `") .. "`" end
  local parts, unit = { option.type }, UNITS[option.type] or ""
  if option.min then parts[#parts + 1] = "at least " .. option.min .. unit end
  if option.max then parts[#parts + 1] = "at most " .. option.max .. unit end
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
    local description = page:entry(("option %s of %s"):format(name, owner), option.doc)
    local default = default_of(option)
    -- If an option declares no default value, its description can end with the behaviour that applies without it.
    local before, fallback = description:match("^(.*) %(default: ([^()]*)%)$")
    if fallback and option.default == nil then description, default = before, fallback end
    if name:find("_ms$") and not description:find("millisecond") then description = description .. " (milliseconds)" end
    rows[#rows + 1] = { pages.code(name), type_of(option), default, description }
  end
  page:table({ "Option", "Type", "Default", "Description" }, rows)
end
