-- `pulse policy try` for topics policies: shows which streams would be created or changed.

local policies <const> = require "mycorrizal.policies"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local OPTION_BY_ALIAS <const> = { retain = "ttl", messages = "entries" }

-- The options that limit retention, each with the parser of its value. 0 means no limit.
local LIMITS <const> = {
  ttl = text.parse_duration, entries = tonumber, per_subject = tonumber,
  size = function(value) return tonumber((select(2, pcall(text.size_bytes, value)))) end,
}

--- Describes each limit that `options` makes stricter than it is for the stream.
---@param stream table
---@param options string
---@return string[]
local function reduced_limits(stream, options)
  local current <const>, reductions <const> = shard_listing.options_of(stream), {}
  for name, value in options:gmatch "([%w_]+)=([^%s,]+)" do
    local option <const> = OPTION_BY_ALIAS[name] or name
    local parse <const> = LIMITS[option]
    local old <const>, new <const> = parse and parse(current[option]), parse and parse(value)
    if old and new and new > 0 and (old == 0 or new < old) then
      reductions[#reductions + 1] = ("%s from %s to %s"):format(
        name, old == 0 and "unlimited" or current[option], option == "ttl" and text.show_duration(new) or value)
    end
  end
  return reductions
end

--- Returns one row for each stream that the policy declares, and a warning if a stream would retain less.
---@param context { node: myco.node }
---@param policy { kind: string, name: string, source: string }
---@return table?
---@return string? message
---@return string? code
function M.try(context, policy)
  local septa, message, code = shard_listing.inspect(context.node, "septa")
  if not septa then return nil, message, code end
  local streams <const>, stream_by_name <const> = {}, {}
  for _, septum in ipairs(septa) do
    if shard_listing.options_of(septum).stream == "yes" and septum.name:sub(1, 1) ~= "_" then
      streams[#streams + 1] = { name = septum.name, subjects = septum.subjects or "" }
      stream_by_name[septum.name] = septum
    end
  end
  local result
  result, message, code = policies.ask(policy.kind, policy.name, policy.source, { streams = streams })
  if not result then return nil, message, code end
  local rows <const>, warnings <const> = {}, {}
  for i, declared in ipairs(result.streams) do
    local stream <const> = stream_by_name[declared.name]
    local reduced <const> = table.concat(stream and reduced_limits(stream, declared.options or "") or {}, ", ")
    rows[i] = {
      stream = declared.name, exists = stream ~= nil, subjects = declared.subjects, options = declared.options,
    }
    if reduced ~= "" then warnings[#warnings + 1] = ("stream %s would reduce %s"):format(declared.name, reduced) end
  end
  return {
    value = rows, columns = { "stream", "exists", "subjects", "options" },
    warning = warnings[1] and table.concat(warnings, "; ") .. ", which deletes messages",
  }
end

return M
