-- Sets the options of a policy when it is applied. The values are written into the policy's source as new defaults, so
-- they are replicated, shown, compared and rolled back together with it.

local core <const> = require "mycorrizal.core"
local policies <const> = require "mycorrizal.policies"
local sorted_keys <const> = require "mycorrizal.util.sorted_keys"

local M <const> = {}

-- Lua code that M.set_options() wraps around a policy's source, keeping its line numbers. The policy's examples still
-- run, but their results are no longer checked, because those hold only for the original defaults.
local POLICY_WRAPPER_TEMPLATE <const> = [[local policy = (function(...) %s
end)(...)
%sfor _, example in ipairs(policy.examples) do example.expect = function() end end
return policy
]]

local PARSE_BY_TYPE <const> = {
  string = function(value) return tostring(value) end,
  integer = function(value) return math.tointeger(tonumber(value)) end,
  number = function(value) return tonumber(value) end,
  boolean = function(value)
    if type(value) == "boolean" then return value end
    return ({ ["true"] = true, ["false"] = false })[value]
  end,
}

local function unknown_option_error(policy_label, option, names)
  if not names[1] then return ("%s has no options, so %s cannot be set"):format(policy_label, option) end
  local suggestion = core.nearest(names, option)
  return ("%s has no option %s: %s"):format(policy_label, option,
    suggestion and ("did you mean %s?"):format(suggestion) or "valid options are " .. table.concat(names, ", "))
end

-- Returns Lua code, one line per option, that makes each of `values` the default of that policy option.
local function option_assignments(info, values)
  local policy_label, lines = ("%s/%s"):format(info.kind, info.name), {}
  for i, name in ipairs(sorted_keys(values)) do
    local option = info.options and info.options[name]
    if not option then return nil, unknown_option_error(policy_label, name, sorted_keys(info.options)), "EINVAL" end
    local value = PARSE_BY_TYPE[option.type] and PARSE_BY_TYPE[option.type](values[name])
    if value == nil then
      local message = ("%s: %s=%s is not a valid %s (%s)")
        :format(policy_label, name, tostring(values[name]), option.type, option.doc)
      return nil, message, "EINVAL"
    end
    lines[i] = ("policy.options[%q].default = %q\n"):format(name, value)
  end
  return table.concat(lines)
end

--- Validates the policy, and returns its source with `values` as the options' defaults. Any value may be a string.
---@param name string The name of the policy.
---@param source string
---@param values table<string, string|number|boolean>?
---@return string? source
---@return string? message
---@return string? code
function M.set_options(name, source, values)
  if not values or next(values) == nil then return source end
  local description, message, code = policies.describe(name, source)
  if not description then return nil, message, code end
  if description.kind == "discovery" then
    return nil, "the options of a discovery policy cannot be set here: set them in each node's option 'join'", "ENOTSUP"
  end
  local is_valid
  is_valid, message, code = policies.check(description.kind, name, source)
  if not is_valid then return nil, message, code end
  local assignments_source
  assignments_source, message, code = option_assignments(description, values)
  if not assignments_source then return nil, message, code end
  return POLICY_WRAPPER_TEMPLATE:format(source, assignments_source)
end

-- Reverses M.set_options(). A source to which no options were added is returned unchanged.
local function without_settings(source)
  local wrapper_start, wrapper_middle, wrapper_end = POLICY_WRAPPER_TEMPLATE:match "^(.-)%%s(.-)%%s(.*)$"
  while source:sub(1, #wrapper_start) == wrapper_start and source:sub(-#wrapper_end) == wrapper_end do
    local inner_source, assignments = source:sub(#wrapper_start + 1,
      -#wrapper_end - 1):match("^(.*)" .. wrapper_middle:gsub("%p", "%%%0") .. "(.*)$")
    if not inner_source or assignments:gsub("policy%.options%b[]%.default = [^\n]*\n", "") ~= "" then break end
    source = inner_source
  end
  return source
end

--- Adds the fields that an editing form needs to a policy: `template`, its source before any option was set, and
--- `options`, a list of { name, type, doc, default, value }. `default` is from `template`, and `value` is in effect.
---@param policy table with `name` and `source`
---@return table
function M.add_form_fields(policy)
  local base_source = without_settings(policy.source)
  -- A rolled-back policy version may fail to load. Ignore such a failure, so that its source can still be shown.
  local current_options = (policies.describe(policy.name, policy.source) or {}).options or {}
  local original_options = (policies.describe(policy.name, base_source) or {}).options or {}
  policy.template, policy.options = base_source, {}
  for i, name in ipairs(sorted_keys(original_options)) do
    local option = original_options[name]
    policy.options[i] = {
      name = name, type = option.type, doc = option.doc, default = option.default,
      value = (current_options[name] or option).default,
    }
  end
  return policy
end

--- Parses command-line words of the form NAME=VALUE, such as `hours=7-19`, into a table of options.
---@param words string[]?
---@return table<string, string>?
---@return string? message
---@return string? code
function M.parse_options(words)
  local option_values = {}
  for _, word in ipairs(words or {}) do
    local name, value = word:match "^([%w_-]+)=(.*)$"
    if not name then return nil, ("'%s' is not a valid policy option: use NAME=VALUE"):format(word), "EINVAL" end
    if option_values[name] then return nil, ("the option %s is given twice"):format(name), "EINVAL" end
    option_values[name] = value
  end
  return option_values
end

return M
