-- Policies that a node's configuration names. A declaration is applied only when it has changed, so that a restart
-- does not undo what an operator applied since. The policy's history records each declaration's digest as the reason.

local M <const> = {}

local REASON <const> = "set by the configuration "
local HISTORY_MAX <const> = 16

---@class myco.configured_policy
---@field kind string
---@field name string
---@field source string
---@field digest string Identifies the declaration.

---@return table[]? versions The stored versions of one kind, oldest first.
---@return string? message
---@return string? code
local function history_of(node, kind)
  local all, message, code = node.nodosum:policies()
  if not all then return nil, message, code end
  local versions <const> = {}
  for _, policy in ipairs(all) do
    if policy.kind == kind then versions[#versions + 1] = policy end
  end
  return versions
end

-- Older releases recorded no digest, and a full history may have dropped it. In doubt, the active policy stays.
local function was_replaced(node, versions, wanted)
  if #versions == HISTORY_MAX then return true end
  for i = 1, #versions - 1 do
    local version <const> = versions[i]
    local is_ours <const> = version.source == wanted.source or version.name == wanted.name and version.failed == 0
      and version.author == node.name and version.reason == ""
    if is_ours and versions[#versions].name ~= wanted.name then return true end
  end
  return false
end

-- Nodes can have different configurations, for example during a rollout. So a node also compares with its own record.
local function is_due(node, versions, wanted)
  local reason <const>, active <const> = REASON .. wanted.digest, versions[#versions]
  if active and active.reason == reason then return active.source ~= wanted.source end
  local by_any, by_this
  for _, version in ipairs(versions) do
    if version.reason:sub(1, #REASON) == REASON then
      by_any = version.reason
      if version.author == node.name then by_this = version.reason end
    end
  end
  if not by_any then return not was_replaced(node, versions, wanted) end
  return by_any ~= reason and by_this ~= reason
end

--- Applies a declared policy, unless the cluster has had this declaration already. Fails with EAGAIN if the policy was
--- changed concurrently.
---@param node myco.node
---@param wanted myco.configured_policy
---@return true?
---@return string? message
---@return string? code
function M.apply(node, wanted)
  node.configured_policies = node.configured_policies or {}
  node.configured_policies[wanted.kind] = wanted
  local versions, message, code = history_of(node, wanted.kind)
  if not versions then return nil, message, code end
  if not is_due(node, versions, wanted) then return true end
  local active <const> = versions[#versions]
  local version
  version, message, code = node.nodosum:apply_policy(wanted.kind, wanted.name, wanted.source,
    { reason = REASON .. wanted.digest, if_version = active and active.version or 0 })
  -- The first release cannot store a reason.
  if version or code == "EVERSION" and active and active.source == wanted.source then return true end
  return nil, message, code == "ECONFLICT" and "EAGAIN" or code
end

--- Lists the declared policies that are not active, sorted by kind.
---@param node myco.node
---@return { kind: string, name: string }[]
function M.differences(node)
  local found <const> = {}
  for kind, wanted in pairs(node.configured_policies or {}) do
    local versions <const> = history_of(node, kind) or {}
    local active <const> = versions[#versions]
    if not active or active.source ~= wanted.source and active.reason ~= REASON .. wanted.digest then
      found[#found + 1] = { kind = kind, name = wanted.name }
    end
  end
  table.sort(found, function(a, b) return a.kind < b.kind end)
  return found
end

return M
