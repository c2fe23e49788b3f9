-- The permissions that a workflow needs on streams and septa, and whether its publisher has them.
--
-- Publishing a workflow stores a grant: the publisher, and the permissions that the definition needed at that time. A
-- definition is a program, and may use other streams or septa each time it is evaluated, so the machine that runs it
-- checks what it uses against the grant. The cluster checks the grant against the publisher's current roles. A workflow
-- published by an older version has no grant. It keeps running, and `pulse doctor` reports it.

local cluster_data <const> = require "mycorrizal.connector.cluster_data"
local core <const> = require "mycorrizal.core"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"

local M <const> = {}

local CACHED_RESULTS_MAX <const> = 10000

---@class myco.workflow.grant
---@field publisher string? nil for the owner of a node, and in a cluster without users
---@field permissions string[] such as "cytoplasm:read:orders"

local function required_permission(use)
  return ("%s:%s:"):format(use.kind == "stream" and "cytoplasm" or "mycel", use.method) .. use.name
end

-- Returns the permission that `may` denies, or nil. A stream KV_NAME always needs the permission of the bucket NAME
-- too, because the name can become that bucket's while the workflow runs.
local function find_denied(permission, may)
  local system <const>, method <const>, name <const> = permission:match "^(%a+):(%a+):(.*)$"
  if not may(system, method, name) then return permission end
  local bucket <const> = system == "cytoplasm" and name:match "^KV_(.+)"
  return bucket and not may("bucket", method, bucket) and ("mycel:%s:%s"):format(method, bucket) or nil
end

local function describe_use(use)
  return ("step '%s' %s the %s %s"):format(
    use.step.name, use.method == "read" and "reads" or "writes to", use.kind, use.name)
end

--- Fails with EDENIED unless `may` permits each read and write of a stream or septum in the plan.
---@param plan myco.workflow.plan
---@param may fun(system: string, method: string, name: string): true?
---@param only_lookups boolean? Checks only transforms, because the sources and destinations will not be opened.
---@return true?
---@return string? message
---@return string? code
function M.check_plan(plan, may, only_lookups)
  for _, use in ipairs(cluster_data.uses(plan.steps)) do
    local is_checked <const> = use.step.role == "transform" or not only_lookups
    local permission <const> = is_checked and find_denied(required_permission(use), may)
    if permission then
      return nil, ("permission denied: in workflow %s, %s, which requires the permission %s"):format(
        plan.name, describe_use(use), permission), "EDENIED"
    end
  end
  return true
end

--- Checks that the caller may publish a plan. Returns the grant to store: the publisher and the permissions needed.
---@param context { who: myco.who, may: function }
---@param plan myco.workflow.plan
---@return myco.workflow.grant?
---@return string? message
---@return string? code
function M.create_grant(context, plan)
  local is_allowed <const>, message, code = M.check_plan(plan, context.may)
  if not is_allowed then return nil, message, code end
  local permissions <const> = {}
  for i, use in ipairs(cluster_data.uses(plan.steps)) do permissions[i] = required_permission(use) end
  return { publisher = not context.who.all and context.who.name or nil, permissions = permissions }
end

--- Returns a message if the plan now has another name, or needs other permissions, than when it was published.
---@param plan myco.workflow.plan
---@param name string
---@param grant myco.workflow.grant
---@return string?
function M.find_grant_mismatch(plan, name, grant)
  local remedy <const> = "A workflow definition must produce the same names each time that it is loaded: the name of "
    .. "the workflow, and the names of the streams and septa (key-value buckets) that it uses"
  if plan.name ~= name then
    return ("the workflow was published as %s, but now has the name %s. %s"):format(name, plan.name, remedy)
  end
  local granted_permission_set <const> = {}
  for _, permission in ipairs(grant.permissions) do granted_permission_set[permission] = true end
  for _, use in ipairs(cluster_data.uses(plan.steps)) do
    if not granted_permission_set[required_permission(use)] then
      return ("%s, which it did not do when the workflow was published. %s"):format(describe_use(use), remedy)
    end
  end
end

local function find_missing_permission(node, publisher, permissions)
  local principal <const> = { name = publisher, from = "a workflow" }
  local function may(...) return select(3, node.access:may(principal, ...)) ~= "EDENIED" end
  for _, needed in ipairs(publisher and permissions or {}) do
    local permission <const> = find_denied(needed, may)
    if permission then
      return ("the user %s, who published the workflow, does not have the permission %s"):format(publisher, permission)
    end
  end
end

local function permission_error(node, publication)
  local grant <const> = publication.grant
  if grant then return find_missing_permission(node, grant.publisher, grant.permissions) end
  local permissions <const> = {}
  for i, use in ipairs(cluster_data.uses(definition_plan.check_source(publication.file, publication.source).steps)) do
    if use.is_internal then return describe_use(use) .. ", which is reserved for the system's own state" end
    permissions[i] = required_permission(use)
  end
  return find_missing_permission(node, publication.author, permissions)
end

local caches_by_node <const> = setmetatable({}, { __mode = "k" }) -- Cached results of M.denial_reason(), by node.

--- Returns why a published workflow lacks the permissions that it needs, or nil. Cached until permissions change.
---@param node myco.node
---@param publication myco.workflow.publication
---@return string?
function M.denial_reason(node, publication)
  local version <const>, cache = core.access_version(node.handle), caches_by_node[node]
  if not cache or cache.version ~= version or cache.count >= CACHED_RESULTS_MAX then
    cache = { version = version, count = 0, results = {} }
    caches_by_node[node] = cache
  end
  local key <const> = ("%s %s %s"):format(publication.name, publication.version, publication.time_ms)
  if cache.results[key] == nil then
    cache.results[key], cache.count = permission_error(node, publication) or false, cache.count + 1
  end
  return cache.results[key] or nil
end

--- Returns whether a published workflow depends on permissions of its publisher, so that losing one would stop it.
---@param publication myco.workflow.publication?
---@return boolean
function M.is_revocable(publication)
  local grant <const> = publication and publication.grant
  return grant ~= nil and grant.publisher ~= nil and grant.permissions[1] ~= nil
end

--- Returns an error message if a published workflow must not run because its publisher has lost a permission, or nil.
---@param node myco.node a node of the cluster in which it was published
---@param publication myco.workflow.publication
---@return string?
function M.revocation_error(node, publication)
  local reason <const> = M.is_revocable(publication) and M.denial_reason(node, publication)
  return reason and reason .. ". Grant the permission, or publish the workflow again as a user who has it" or nil
end

return M
