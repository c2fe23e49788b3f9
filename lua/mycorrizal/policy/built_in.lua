-- The list of the policies that are installed with the library.

local directory <const> = require "mycorrizal.io.directory"
local policies <const> = require "mycorrizal.policies"

local _, FILE <const> = ... -- The policies are in this file's directory, as KIND/NAME.lua.

local M <const> = {}

local ROOT <const> = FILE:match "^(.*)/[^/]+$"

local function describe(kind, name)
  local file <close>, message = io.open(("%s/%s/%s.lua"):format(ROOT, kind.kind, name), "rb")
  if not file then return nil, "cannot read a built-in policy: " .. message, "EIO" end
  local about, why, code = policies.describe(name, file:read "a")
  if not about then return nil, why, code end
  return { kind = kind.kind, name = name, doc = about.doc, default = name == kind.default }
end

local cached

--- Lists the built-in policies, ordered by kind and name.
---@return { kind: string, name: string, doc: string, default: boolean }[]?
---@return string? message
---@return string? code
function M.list()
  if cached then return cached end
  local rows = {}
  for _, kind in ipairs(policies.kinds()) do
    for _, file in ipairs(directory.list(ROOT .. "/" .. kind.kind) or {}) do
      local name = file:match "^(.+)%.lua$"
      if name then
        local row, message, code = describe(kind, name)
        if not row then return nil, message, code end
        rows[#rows + 1] = row
      end
    end
  end
  cached = rows
  return rows
end

return M
