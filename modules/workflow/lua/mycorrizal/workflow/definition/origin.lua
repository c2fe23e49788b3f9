-- The origin of a workflow's definition, which is either a local file or a publication in the cluster.

local definition_load <const> = require "mycorrizal.workflow.definition.load"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"
local directory <const> = require "mycorrizal.io.directory"
local permissions <const> = require "mycorrizal.workflow.definition.permissions"

local M <const> = {}

---@class myco.workflow.origin
---@field name string The workflow's name until its definition has been read.
---@field file string The file name for messages.
---@field reach "connections"|"any"|nil What a published workflow may access: only named connections, or anything.
---@field read fun(): myco.workflow.definition?, string?
---@field watch fun(on_change: fun()): fun() Watches for changes, until the returned function is called.
---@field on_change fun()? Notifies the watcher that a published definition has changed.
---@field version integer? The published version.
---@field forwards boolean? True on a daemon, which forwards writes to the streams and septa of its control plane.
---@field redirect fun(plan: myco.workflow.plan)? If `forwards` is set, rewrites a plan's destinations for forwarding.
---@field epoch integer? The fencing epoch from the control plane, if only one daemon may run the workflow.
---@field is_leaving boolean? The workflow is moving to another daemon.
---@field home string? With `epoch`: the ID under which destinations store the positions, on any machine.
---@field node myco.node? Set for a published workflow.
---@field newest myco.workflow.publication? The latest publication.
---@field active myco.workflow.publication? The last version that could be read, which is the one that runs.
---@field refusal string? Why the active version must not run now.

--- Returns the origin for a local file.
---@param file string
---@return myco.workflow.origin
function M.from_file(file)
  return {
    name = definition_load.name_of(file), file = file, read = function() return definition_load.read(file) end,
    watch = function(on_change) return directory.watch(file, on_change) end,
  }
end

local PUBLICATION_FIELDS <const> = { "file", "source", "version", "epoch", "home", "is_leaving" }

--- Returns the origin for a published workflow. It has no definition until the first apply_publication().
---@param name string
---@param access_level "connections"|"any"
---@param redirect fun(plan: myco.workflow.plan)
---@param node myco.node
---@return myco.workflow.origin
function M.new_published(name, access_level, redirect, node)
  local self = { name = name, reach = access_level, redirect = redirect, node = node }
  function self.read() return definition_load.parse(self.file, self.source) end
  function self.watch(on_change)
    self.on_change = on_change
    return function() self.on_change = nil end
  end
  return self
end

--- Updates `origin`. Returns "definition" for a new version or epoch, "leaving" if only `is_leaving` changed, or nil.
---@param origin myco.workflow.origin
---@param publication myco.workflow.publication
---@return "definition"|"leaving"|nil
function M.apply_publication(origin, publication)
  local is_same_version = origin.version == publication.version and origin.epoch == publication.epoch
  origin.newest = publication
  if is_same_version and origin.is_leaving == publication.is_leaving then return nil end
  for _, field in ipairs(PUBLICATION_FIELDS) do origin[field] = publication[field] end
  origin.forwards = publication.from_control
  return is_same_version and "leaving" or "definition"
end

--- Updates `origin.refusal`, why the workflow must not run (a daemon gets it from the control plane). True if changed.
---@param origin myco.workflow.origin
---@return boolean
function M.update_block_reason(origin)
  local previous_refusal <const>, active <const>, newest <const> = origin.refusal, origin.active, origin.newest
  if not active or not newest then return false end
  if not active.from_control then
    origin.refusal = permissions.revocation_error(origin.node, active)
  elseif newest.version == active.version then
    origin.refusal = newest.refusal
  end
  return origin.refusal ~= previous_refusal
end

--- Returns the plan of the current definition, or nil and the reason why it cannot run on this node.
---@param origin myco.workflow.origin
---@param connections myco.workflow.connections
---@return myco.workflow.plan?
---@return string? message
function M.read_plan(origin, connections)
  local definition, message = origin.read()
  if not definition then return nil, message end
  local publication <const> = origin.newest
  local grant <const> = publication and publication.grant
  definition.is_unchecked = publication ~= nil and not grant
  local plan, problems = definition_plan.build(definition, connections, origin.reach)
  if not plan then return nil, ("%s: %s"):format(problems[1].where, problems[1].message) end
  message = grant and permissions.find_grant_mismatch(plan, origin.name, grant)
  if message then return nil, ("%s: %s"):format(origin.file, message) end
  if origin.forwards then origin.redirect(plan) end
  plan.version, plan.epoch, plan.home = origin.version, origin.epoch, origin.home
  local locality, step = definition_plan.source_locality(plan)
  if locality ~= "program" then
    origin.active = publication
    M.update_block_reason(origin)
    return plan
  end
  local error_format = "%s: the source %s is not available inside a node; use it with `mycorrizal workflow run`"
  return nil, error_format:format(origin.file, step.name)
end

return M
