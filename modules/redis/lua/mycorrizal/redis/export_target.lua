-- The server for which `pulse export --target` writes its file, and what that server can load.

local M <const> = {}

local VERSION_VALKEY <const> = 80

---@class myco.export.target
---@field version integer The newest RDB version that the server loads.
---@field is_padded boolean Whether the server expects the older encoding of some stream values (formats/rdb_packed.h).

-- For each product, newest first: the release (major * 100 + minor) from which a row applies.
local RELEASES <const> = {
  redis = {
    { 808, version = 12, is_padded = false }, { 704, version = 12, is_padded = true },
    { 702, version = 11, is_padded = true }, { 700, version = 10, is_padded = true },
    { 600, version = 9, is_padded = true },
  },
  valkey = {
    { 901, version = VERSION_VALKEY, is_padded = false }, { 900, version = VERSION_VALKEY, is_padded = true },
    { 702, version = 11, is_padded = true },
  },
}

--- The servers that load a file of each RDB version.
---@type table<integer, string>
M.SERVERS_BY_VERSION = {
  [9] = "Redis 6 or later, or Valkey", [10] = "Redis 7.0 or later, or Valkey", [11] = "Redis 7.2 or later, or Valkey",
  [12] = "Redis 7.4 or later", [VERSION_VALKEY] = "Valkey 9 or later",
}

--- Parses a name such as "redis-7.2". The default is the newest Valkey.
---@param name any
---@return myco.export.target?
---@return string? message
---@return string? code
function M.parse(name)
  if name == nil then return RELEASES.valkey[1] end
  local product <const>, major <const>, minor <const> = tostring(name):lower():match "^(%a+)%-(%d+)%.(%d+)[.%d]*$"
  for _, release in ipairs(RELEASES[product] or {}) do
    if tonumber(major) * 100 + tonumber(minor) >= release[1] then return release end
  end
  return nil, "--target must be redis-MAJOR.MINOR (6.0 or later) or valkey-MAJOR.MINOR, such as redis-7.0 or "
    .. "valkey-9.1", "EINVAL"
end

return M
