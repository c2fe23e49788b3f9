-- The old and new names of the API, from mycorrizal_compat.h and mycorrizal.compat.

local compat <const> = require "mycorrizal.compat"
local source <const> = require "scripts.manual.source"

local M <const> = {}

M.HEADER = "runtime/include/mycorrizal_compat.h"

--- Returns the renamed C names, in the order of the header.
---@return { old: string, new: string }[]
function M.c()
  local names <const> = { { old = "myco_why", new = "myco_last_error(code)->message" } }
  for old, new in source.read(M.HEADER):gmatch("\n#define ([%w_]+) +([%w_]+)") do
    names[#names + 1] = { old = old, new = new }
  end
  return names
end

--- Returns the renamed Lua names. `owner` is a key of `compat.RENAMED`.
---@return { owner: string, old: string, new: string }[]
function M.lua()
  local names <const> = {}
  for owner, renamed in source.sorted(compat.RENAMED) do
    for old, new in source.sorted(renamed) do names[#names + 1] = { owner = owner, old = old, new = new } end
  end
  return names
end

return M
