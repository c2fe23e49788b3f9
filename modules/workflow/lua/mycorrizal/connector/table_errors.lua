-- Lets a change source attribute an error to one table. The workflow can then pause that table, and reopen the source,
-- which treats a paused table as if the options did not select it. See workflow/engine/paused_tables.lua.

local redact <const> = require "mycorrizal.util.redact"
local text <const> = require "mycorrizal.text"

local M <const> = {}

M.OPTION = {
  type = "string", choices = { "stop", "pause" }, default = "stop",
  doc = "what to do if one table cannot continue, in the source or in a destination: stop all tables, or pause that "
    .. "table until it is copied again with `resync`",
}

local CAUSE_BYTES_MAX <const> = 1000
local LASTING_CODES <const> = { EINVAL = true, ENOTSUP = true, EDENIED = true, ENOTFOUND = true, ERANGE = true }

--- Returns whether an error persists until somebody changes the table, its rows or its privileges.
---@param code string?
---@return boolean
function M.is_lasting(code) return LASTING_CODES[code] == true end

--- Returns whether the source must skip a table. While it opens, a source must call this function for every table that
--- its options select, because the other tables stop being paused.
---@param context table?
---@param name string
---@return boolean
function M.is_paused(context, name) return context and context.pauses and context.pauses:contains(name) or false end

--- Passes on the results of an operation that concerns only one table. A lasting error may pause that table.
---@param context table?
---@param name string
---@param result any
---@param message any
---@param code any
---@return any result
---@return any message
---@return any code
function M.check(context, name, result, message, code)
  if result ~= nil or not (context and context.pauses and LASTING_CODES[code]) then return result, message, code end
  return context.pauses:report(context.step, name, message, code)
end

--- For a source's inspect(): notes that a table is unreadable, and returns true if the source may continue without it.
---@param context table?
---@param name string
---@param message string
---@param code string
---@return boolean
function M.set_aside(context, name, message, code)
  if not (context and context.unreadable and LASTING_CODES[code]) then return false end
  context.unreadable[name] = message
  return true
end

--- Returns an error message as one line of limited length.
---@param message string
---@return string
function M.format_cause(message)
  local cause <const> = redact.text(message):gsub("%. No changes were skipped$", ""):gsub("%s+", " ")
  if #cause <= CAUSE_BYTES_MAX then return text.printable(cause) end
  return text.printable(cause:sub(1, CAUSE_BYTES_MAX):gsub("[\xc0-\xff][\x80-\xbf]*$", "") .. "…")
end

return M
