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

-- Returns the former directory of a file that was elsewhere and now has a counterpart below the anchor.
local function find_former_base(anchor, position, real_path)
  if has_prefix(position.path, anchor.base) and file.real_path(position.path) == real_path then return nil end -- a link
  for at in real_path:gmatch "()/" do
    local new_path <const> = anchor.real_base .. real_path:sub(at)
    if anchor.matches(real_path:sub(at)) and file.real_path(new_path) == new_path then
      return real_path:sub(1, at - 1)
    end
  end
end

-- Returns the position with its paths below the anchor, or nil if its file has not moved there.
local function move_to(anchor, position)
  local real_path <const> = position.file or position.path
  local origin <const> = position.origin or real_path
  if has_prefix(origin, anchor.real_base) then return nil end
  local has_own_name <const> = paths.name(real_path) == paths.name(position.path)
  -- A name such as a.csv.gz or a-20261224.csv implies the log a.csv, which need not exist.
  local former_base <const> = find_former_base(anchor, position, origin)
    or has_own_name and find_former_base(anchor, position, real_path)
  if not former_base or not has_prefix(origin, former_base) then return nil end
  local at <const>, is_inside <const> = #former_base + 1, has_prefix(real_path, former_base)
  return merge_tables(position, {
    path = anchor.base .. (is_inside and has_own_name and real_path or origin):sub(at),
    file = is_inside and anchor.real_base .. real_path:sub(at) or real_path,
    origin = anchor.real_base .. origin:sub(at),
  })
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
