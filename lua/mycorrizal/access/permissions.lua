-- Parses permissions, which are written as SYSTEM:METHOD:NAME, and decides what they allow. See init.lua.

local shard_listing <const> = require "mycorrizal.mycel.shard_listing"
local system_state <const> = require "mycorrizal.access.system_state"

local M <const> = {}

local VALID_SUBSYSTEMS <const> = {
  ["*"] = true, mycel = true, cytoplasm = true, nodosum = true, policy = true, hypha = true, eval = true, admin = true,
}
local VALID_METHODS <const> = { ["*"] = true, read = true, write = true, manage = true, run = true }

--- Parses a permission. Returns nil and an error if the string is invalid.
---@param text string
---@return { system: string, method: string, name: string, prefix: boolean }?
---@return string? message
---@return string? code
function M.parse(text)
  local subsystem, method, name = tostring(text):match("^([%a*]+):([%a*]+):(%S+)$")
  if not subsystem or not VALID_SUBSYSTEMS[subsystem] or not VALID_METHODS[method] then
    return nil, ("invalid permission '%s': expected SYSTEM:METHOD:NAME, such as mycel:read:carts"):format(text),
      "EINVAL"
  end
  local prefix = name:match("^(.*)[*>]$")
  if (prefix or name):find("[*>]") then
    return nil, ("invalid permission '%s': the wildcards * and > are allowed only at the end of the name"):format(text),
      "EINVAL"
  end
  return { system = subsystem, method = method, name = prefix or name, prefix = prefix ~= nil }
end

-- Returns whether a permission covers a name or pattern. A lone wildcard excludes names that start with _, * or >.
local function matches_name(grant, name)
  if not grant.prefix then return name == grant.name end
  if grant.name == "" and name:find("^[_*>]") then return false end
  return name:sub(1, #grant.name) == grant.name
end

local function matches_operation(grant, system, method)
  return (grant.system == "*" or grant.system == system) and (grant.method == "*" or grant.method == method)
end

--- Returns whether any of the parsed permissions allows `method` on the named object.
---@param grants table[]
---@param system string
---@param method string
---@param name string
---@param group string? The group that contains the object. A permission for the group covers all its objects.
---@return boolean
function M.covers(grants, system, method, name, group)
  if name:find("\0", 1, true) then return false end -- the C API would use only the part before the NUL
  -- Mycorrizal's own data needs stricter permissions. Checks with a `group` concern features, not data, so skip this.
  local protection <const> = not group and system_state.protection_level(system, method, name)
  if protection == "sealed" then return false end
  -- A workflow that runs on every node stores its failed records under "NAME@NODE". A permission for NAME covers them.
  local workflow <const> = group == "failed" and name:match "^([^@]*)@"
  if workflow and M.covers(grants, system, method, workflow, group) then return true end
  for _, grant in ipairs(grants) do
    local grant_applies <const> = matches_operation(grant, system, method) and not (protection and grant.prefix)
    if grant_applies and (matches_name(grant, name) or group and matches_name(grant, group)) then return true end
  end
  return false
end

-- Returns the NATS key-value bucket whose data the subject or stream `name` holds, "" for all buckets, or nil.
local function underlying_bucket(node, name)
  local bucket_token <const> = name:match "^%$KV%.([^.]+)"
  if bucket_token then return bucket_token:find "^[*>]$" and "" or bucket_token end
  local bucket <const> = name:match "_(.*)"
  return bucket and shard_listing.options_of(shard_listing.inspect_septum(node, name)).bucket == "yes" and bucket or nil
end

--- Like covers(), but first looks up what `name` is. A stream needs a cytoplasm permission, not a mycel one. A stream
--- or subject that holds a key-value bucket's data needs the bucket's mycel permission as well. With `system` =
--- "bucket", only that mycel permission is checked, even if an unrelated stream has the same name.
---@param node myco.node
---@param grants table[]
---@param system string
---@param method string
---@param name string?
---@param group string?
---@return boolean
function M.covers_on_node(node, grants, system, method, name, group)
  if system == "mycel" and shard_listing.is_stream(node, name) then system = "cytoplasm" end
  if not M.covers(grants, system == "bucket" and "mycel" or system, method, name or "", group) then return false end
  local bucket <const> = system == "cytoplasm" and name and underlying_bucket(node, name)
  return not bucket or M.covers(grants, "mycel", method, bucket)
end

--- Returns whether any of the permissions allows `method` on at least one name.
---@param grants table[]
---@param system string
---@param method string
---@param group string? consider only this group and the names in it
---@return boolean
function M.covers_any_name(grants, system, method, group)
  for _, grant in ipairs(grants) do
    local is_in_group <const> = not group or matches_name(grant, group) or grant.name:sub(1, #group + 1) == group .. "/"
    if is_in_group and matches_operation(grant, system, method) then return true end
  end
  return false
end

return M
