-- Names the partitions of the `documents` source. A partition's name is the path that its file had when the workflow
-- first ran. If the workflow's directory has another path since then, relative inputs retain the former directory in
-- their partitions' names, so that every stored position stays valid, including those in a destination's database.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local paths <const> = require "mycorrizal.io.path"

local M <const> = {}

---@class connectors.documents.partitions
---@field private base string The workflow's directory, with a trailing slash.
---@field private former_base string The same, as it appears in the partitions' names.
---@field private is_relative fun(path: string): boolean Whether a path below the base matches a relative pattern.
---@field private is_absolute fun(path: string): boolean Whether a path matches an absolute pattern.
local Partitions <const> = {}
Partitions.__index = Partitions

-- Returns a function that tells whether a path matches one of the absolute (or else relative) patterns.
local function new_matcher(patterns, is_absolute)
  local matchers <const> = {}
  for _, pattern in ipairs(patterns) do
    if paths.is_absolute(pattern) == is_absolute then
      local literal <const> = paths.normalize(pattern):gsub("/+$", "") .. "/" -- It may name a directory.
      matchers[#matchers + 1] = glob.path_matcher("/" .. paths.normalize(pattern), paths)
      matchers[#matchers + 1] = function(path) return (path .. "/"):sub(1, #literal) == literal end
    end
  end
  return function(path)
    for _, matches in ipairs(matchers) do
      if matches(path) then return true end
    end
    return false
  end
end

local function replace_base(self, path, from, to)
  local rest <const> = from ~= to and path:sub(1, #from) == from and path:sub(#from + 1)
  if not rest or not self.is_relative(rest) or self.is_absolute(path) or self.is_absolute(to .. rest) then
    return path
  end
  return to .. rest
end

-- Returns the directory below which the most partitions name a file that the present directory has too.
local function find_former_base(self, context)
  local votes <const>, best = {}, nil
  for _, partitions in ipairs { context.positions, context.stops or {} } do
    for name in pairs(partitions) do
      if name:sub(1, #self.base) == self.base and self.is_relative(name:sub(#self.base + 1)) then return self.base end
      for rest_at in name:gmatch "/()" do
        local base <const>, rest <const> = name:sub(1, rest_at - 1), name:sub(rest_at)
        if self.is_relative(rest) and not self.is_absolute(name) then
          votes[base] = (votes[base] or 0) + (file.stat(self.base .. rest) and 1 or 0)
          if not best or votes[base] > votes[best] then best = base end
        end
      end
    end
  end
  return best or self.base
end

---@param patterns string[] The option `path`.
---@param context table
---@return connectors.documents.partitions
function M.new(patterns, context)
  local self <const> = {
    base = (context.base or ".") .. "/", is_relative = new_matcher(patterns, false),
    is_absolute = new_matcher(patterns, true),
  }
  self.former_base = find_former_base(self, context)
  return setmetatable(self, Partitions)
end

--- Returns the name of a file's partition.
---@param path string
---@return string
function Partitions:name_of(path) return replace_base(self, path, self.base, self.former_base) end

--- Returns the present path of a partition's file.
---@param name string
---@return string
function Partitions:path_of(name) return replace_base(self, name, self.former_base, self.base) end

return M
