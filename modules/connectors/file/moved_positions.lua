-- Lets a source resume after its workflow was moved or copied together with its input. Positions hold real paths, which
-- then lead to the former directory. This module only translates the paths: the source still compares the content.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local paths <const> = require "mycorrizal.io.path"

local M <const> = {}

local function has_prefix(path, directory) return path:sub(1, #directory + 1) == directory .. "/" end

-- Returns the directory that a relative pattern starts from, as written and as a real path, and a matcher for the rest.
local function anchor_of(pattern, base)
  local rest = paths.normalize(pattern)
  while rest:find "^%.%.?/" do base, rest = base .. "/" .. rest:match "^%.+", rest:match "/(.*)" end
  local real_base <const> = (file.real_path(base) or base):gsub("/$", "")
  return { base = base, real_base = real_base, matches = glob.path_matcher("/" .. rest, paths) }
end

-- Returns the position with its paths below the anchor, if its log was elsewhere and now has a counterpart there.
local function move_to(anchor, position)
  local origin <const> = position.origin or position.file or position.path
  if has_prefix(origin, anchor.real_base) then return nil end
  if has_prefix(position.path, anchor.base) and file.real_path(position.path) == origin then return nil end -- a link
  for at in origin:gmatch "()/" do
    local former_base <const>, rest <const> = origin:sub(1, at - 1), origin:sub(at)
    local new_origin <const> = anchor.real_base .. rest
    if anchor.matches(rest) and file.real_path(new_origin) == new_origin then
      local real_path <const> = position.file or position.path
      local is_inside <const> = has_prefix(real_path, former_base)
      return merge_tables(position, {
        path = anchor.base .. (is_inside and paths.name(real_path) == paths.name(position.path) and real_path:sub(at)
          or rest),
        file = is_inside and anchor.real_base .. real_path:sub(at) or real_path, origin = new_origin,
      })
    end
  end
end

--- Returns a context whose positions refer to the workflow's present directory.
---@param patterns string[] The option `path`.
---@param context table
---@return table context
function M.translate(patterns, context)
  local anchors <const>, absolute_matchers <const> = {}, {}
  for _, pattern in ipairs(patterns) do
    if paths.is_absolute(pattern) then
      absolute_matchers[#absolute_matchers + 1] = glob.path_matcher(paths.normalize(pattern), paths)
    else
      anchors[#anchors + 1] = anchor_of(pattern, context.base or ".")
    end
  end
  if not anchors[1] then return context end
  local function translate(position)
    if not position.inode then return position end -- It counts unreadable paths.
    for _, matches in ipairs(absolute_matchers) do
      if matches(position.path) then return position end
    end
    for _, anchor in ipairs(anchors) do
      local moved <const> = move_to(anchor, position)
      if moved then return moved end
    end
    return position
  end
  local positions <const>, stops <const> = {}, {}
  for part, position in pairs(context.positions) do positions[part] = translate(position) end
  for part, part_stops in pairs(context.stops) do
    stops[part] = {}
    for i, stop in ipairs(part_stops) do stops[part][i] = translate(stop) end
  end
  return setmetatable({ positions = positions, stops = stops }, { __index = context })
end

return M
