-- Checks a call's options table for unknown names. For compatibility, an unknown option is normally ignored, and logged
-- once per call site. If it looks like a misspelled condition, fence or TTL, the call instead raises an error and does
-- nothing, because ignoring the option would change the outcome.

local call_site <const> = require "mycorrizal.util.call_site"
local core <const> = require "mycorrizal.core"
local warn_once <const> = require "mycorrizal.util.warn_once"

-- Options that make a write conditional. A call that does not support one raises an error instead of writing anyway.
local CONDITIONAL_WRITE_OPTIONS <const> = { "if_version", "if_absent", "if_present", "if_next", "fence" }

-- Returns whether `name` looks like a misspelling of `suggestion`: at most a third of its letters differ, or it is a
-- prefix. The test is strict because an unknown name may be a valid option of another call.
local function is_misspelt(name, distance, suggestion)
  return distance * 3 <= math.max(#name, #suggestion) or #name > 3 and suggestion:sub(1, #name) == name
end

--- Returns the function that checks the options of one call. For example:
--- local check_put <const> = unknown_options("put", { "if_absent", "fence" }, { "timeout" })
---@param call string
---@param critical string[] Options that determine the outcome. A misspelling raises an error.
---@param other_options string[]? Other options. A misspelling is logged and ignored.
---@param unsupported string[]? Pass it only for a call that changes data. The call then rejects these options, and
--- all CONDITION_OPTIONS that it does not support.
---@return fun(options: table?)
return function(call, critical, other_options, unsupported)
  local is_unsupported <const> = {}
  for _, name in ipairs(unsupported and CONDITIONAL_WRITE_OPTIONS or {}) do is_unsupported[name] = true end
  for _, name in ipairs(unsupported or {}) do is_unsupported[name] = true end
  local known_names <const>, is_known <const>, is_critical <const> = table.move(critical, 1, #critical, 1, {}), {}, {}
  table.move(other_options or {}, 1, #(other_options or {}), #known_names + 1, known_names)
  for _, name in ipairs(known_names) do is_known[name] = true end
  for _, name in ipairs(critical) do is_critical[name] = true end
  return function(options)
    if not options then return end
    if type(options) ~= "table" then
      return warn_once(("%s takes a table of options, not a %s"):format(call, type(options)))
    end
    for name, value in next, options do
      if not is_known[name] then
        local _, level <const> = call_site()
        if is_unsupported[name] and value and not (name == "if_version" and value == 0) then
          error(("%s does not support the option %s, so nothing was changed; remove the option")
            :format(call, name), level)
        end
        local suggestion <const>, distance <const> = core.nearest(known_names, tostring(name))
        if is_critical[suggestion] and is_misspelt(tostring(name), distance, suggestion) then
          error(("%s has no option %s: did you mean %s?"):format(call, name, suggestion), level)
        end
        warn_once(("%s has no option %s: %s"):format(
          call, name, suggestion and ("did you mean %s?")
            :format(suggestion) or "valid options are " .. table.concat(known_names, ", ")))
      end
    end
  end
end
