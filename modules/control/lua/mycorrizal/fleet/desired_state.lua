-- Computes which workflows each daemon should run, from this node's in-memory copy of the definitions, rollouts and
-- assignments. The copy is needed because a thousand daemons may request their state at once after a change.

local core <const> = require "mycorrizal.core"
local fleet_rollout <const> = require "mycorrizal.fleet.rollout"
local json <const> = require "mycorrizal.json"
local merge_tables <const> = require "mycorrizal.connector.merge_tables"
local permissions <const> = require "mycorrizal.workflow.definition.permissions"
local prefix_follower <const> = require "mycorrizal.prefix_follower"

local M <const> = {}

---@class myco.fleet.desired_state
---@field publications table<string, myco.workflow.publication>
---@field rollouts table<string, myco.rollout>
---@field private early table<string, myco.workflow.publication> published, but held back until the rollout arrives
---@field owners table<string, myco.assignment>
---@field private node myco.node? set by new_watching(), but not by load_snapshot()
---@field private last { text: string, digest: string }? the last digest computed; most daemons get the same one
local DesiredState <const> = {}
DesiredState.__index = DesiredState

--- Returns whether a daemon's labels include all of `required`. False if that is nil: the workflow is not for daemons.
---@param required table<string, any>?
---@param labels table<string, string>
---@return boolean
function M.labels_match(required, labels)
  if not required then return false end
  for name, value in pairs(required) do
    if tostring(labels[name]) ~= tostring(value) then return false end
  end
  return true
end

--- Returns the workflow version that a daemon would run if it were assigned, or nil if its labels do not match.
---@param name string
---@param daemon { name: string, labels: table<string, string> }
---@return myco.workflow.publication?
function DesiredState:version_for(name, daemon)
  local publication = fleet_rollout.version_for_daemon(self.publications[name], self.rollouts[name], daemon.name)
  return M.labels_match(publication.on, daemon.labels) and publication or nil
end

--- Returns whether any version of the workflow that is still in use may run on only one daemon.
---@param name string
---@return boolean
function DesiredState:is_singleton(name)
  local publication, rollout = self.publications[name], self.rollouts[name]
  return not publication.near or rollout ~= nil and rollout.state ~= "done" and not rollout.before.near
end

local function with_owner_fields(publication, owner)
  local result = merge_tables(publication)
  result.epoch, result.home, result.kept = owner.epoch, owner.home, owner.kept
  return result
end

--- Returns the workflows that a daemon should run, by name, and a digest that identifies that set.
---@param daemon { name: string, labels: table<string, string> }
---@return table<string, myco.workflow.publication>
---@return string
function DesiredState:workflows_for(daemon)
  local workflows, digest_parts = {}, {}
  for name in pairs(self.publications) do
    local publication, owner = self:version_for(name, daemon), self.owners[name]
    if publication and not publication.near then
      local is_owner = owner and owner.daemon == daemon.name and not owner.to and not owner.has_left
      publication = is_owner and with_owner_fields(publication, owner) or nil
    end
    if publication then
      local refusal <const> = self.node and permissions.revocation_error(self.node, publication)
      if refusal then
        publication = merge_tables(publication)
        publication.refusal, digest_parts[#digest_parts + 1] = refusal, name .. " " .. refusal
      end
      workflows[name] = publication
      local upload_count = publication.epoch and owner.brought
      digest_parts[#digest_parts + 1] = ("%s %d %d%s"):format(
        name, publication.version, publication.epoch or 0, upload_count and " " .. upload_count or "")
    end
  end
  table.sort(digest_parts)
  local text <const> = json.encode(digest_parts)
  if not self.last or self.last.text ~= text then self.last = { text = text, digest = core.digest(text) } end
  return workflows, self.last.digest
end

--- Returns whether a daemon runs a version that is still being rolled out. Its reports are then needed promptly.
---@param daemon { name: string, labels: table<string, string> }
---@return boolean
function DesiredState:has_open_rollout(daemon)
  for name, rollout in pairs(self.rollouts) do
    local publication = self.publications[name]
    if publication and fleet_rollout.is_in_progress(rollout, publication)
        and self:version_for(name, daemon) == publication then
      return true
    end
  end
  return false
end

--- Adds a newly published workflow version to this copy at once, without waiting for the watch to deliver it.
---@param publication myco.workflow.publication
function DesiredState:add_publication(publication)
  local current = self.publications[publication.name]
  if not current or current.version < publication.version then self.publications[publication.name] = publication end
end

-- Applies a published version. If it is to be rolled out gradually, holds it until the rollout's record arrives.
local function on_publication(self, name, publication)
  local rollout = self.rollouts[name]
  local is_awaiting_rollout = publication ~= nil and publication.rolls_out
    and (not rollout or rollout.version < publication.version)
  self.early[name] = is_awaiting_rollout and publication or nil
  if not is_awaiting_rollout then self.publications[name] = publication end
end

local function load_keys_with_prefix(septum, prefix, target)
  for key, value in septum:scan(prefix) do target[key:sub(#prefix + 1)] = value end
end

--- Mirrors the keys under a prefix into `target`, without the prefix, and calls `on_change` after each change.
---@param septum myco.septum
---@param prefix string
---@param target table<string, any>
---@param on_change fun()
---@return myco.watch? watch Close it to stop mirroring.
---@return string? message
---@return string? code
function M.mirror_prefix(septum, prefix, target, on_change)
  return prefix_follower.start(septum, prefix, function(key, value)
    target[key:sub(#prefix + 1)] = value
    on_change()
  end)
end

local function new_state()
  return setmetatable({ publications = {}, early = {}, rollouts = {}, owners = {} }, DesiredState)
end

--- Returns a desired state that updates itself as the stored data changes, and calls `on_change` after each change.
---@param septum myco.septum
---@param published myco.workflow.published
---@param on_change fun()
---@param node myco.node
---@return myco.fleet.desired_state?
---@return string? message
---@return string? code
function M.new_watching(septum, published, on_change, node)
  local self, is_watching = new_state(), false
  self.node = node
  local function watch_permissions(publication)
    if is_watching or not permissions.is_revocable(publication) then return end
    is_watching = true
    node.access.revocation:watch_permissions(on_change)
  end
  local function on_rollout_change()
    for _, rollout in pairs(self.rollouts) do watch_permissions(rollout.before) end
    for name, publication in pairs(self.early) do on_publication(self, name, publication) end
    on_change()
  end
  local ok, message, code = published:watch_publications(function(name, publication)
    on_publication(self, name, publication)
    watch_permissions(publication)
    on_change()
  end)
  if ok then ok, message, code = M.mirror_prefix(septum, "rollout ", self.rollouts, on_rollout_change) end
  if ok then ok, message, code = M.mirror_prefix(septum, "workflow ", self.owners, on_change) end
  if not ok then return nil, message, code end
  on_rollout_change()
  for name, publication in pairs(self.early) do -- Do not wait for rollout plans: a restored backup may lack them.
    self.early[name], self.publications[name] = nil, publication
  end
  return self
end

--- Returns a snapshot of the desired state, which is not updated.
---@param septum myco.septum
---@param published myco.workflow.published
---@return myco.fleet.desired_state
function M.load_snapshot(septum, published)
  local self = new_state()
  load_keys_with_prefix(septum, "rollout ", self.rollouts)
  load_keys_with_prefix(septum, "workflow ", self.owners)
  for _, publication in ipairs(published:list()) do self.publications[publication.name] = publication end
  return self
end

return M
