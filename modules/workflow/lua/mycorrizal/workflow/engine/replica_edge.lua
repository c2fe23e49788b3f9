-- Tells a destination that applies changes (CDC) what the steps on its path have done to them. The guards of the steps
-- (change_guards.lua) know neither a SQL table's key nor its columns, so they leave their doubts in `range.findings`.

local field_lineage <const> = require "mycorrizal.workflow.engine.field_lineage"
local field_origins <const> = require "mycorrizal.workflow.engine.field_origins"
local replica_key <const> = require "mycorrizal.workflow.engine.replica_key"
local replica_paths <const> = require "mycorrizal.workflow.engine.replica_paths"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

--- What a guard has found in a batch.
---@class myco.workflow.finding
---@field step myco.workflow.step
---@field makes_deletes boolean? The step has turned updates into deletes.
---@field skips_missing_tables boolean? The step has sent deletes or truncates to tables that need not exist.
---@field overwrites_key boolean? The step replaces the source's key, so several rows of the source can write one row.
---@field lost_operation string? The error message about an update or delete that has lost its `_op`.
---@field warning string? The same for a destination that is a log.
---@field wrong_old (fun(field: string, tables: table<string, true>?): string?)? Returns the error message about a
--- change of the key whose `_old` lacks the previous value of a field in the step's output.

---@class myco.workflow.replica_edge
---@field path myco.workflow.step[] A source, and the transforms between it and the destination.
---@field engine myco.record.engine
---@field key string[] The key fields that the destination's options name.
---@field omits_fields boolean? The source sends whole rows, and a step can omit some of their fields.
---@field may_change_metadata boolean? A step can change or remove `_op` or `_unchanged`.
---@field is_shared boolean The destination has further paths.
---@field written_tables table<string, true> The `_table` of written rows. See replica_write_lock.lua.
---@field warn fun(message: string) Logs a warning, once.
---@field private lineages table<string, myco.workflow.lineage>
---@field private mentioned table<string, boolean>
local ReplicaEdge <const> = {}
ReplicaEdge.__index = ReplicaEdge
ReplicaEdge.check_key, ReplicaEdge.mirrors = replica_key.check, replica_key.mirrors
ReplicaEdge.source_table = field_origins.source_table

local READS_ROWS <const> = { postgres = true, mysql = true, sqlite = true }
local OMITS_NOTHING <const> = {
  cast = true, compute = true, deduplicate = true, drop = true, filter = true, format = true, hash = true, keep = true,
  mask = true, route = true, sample = true, set = true, tag = true, trim = true,
}

--- Returns nil for a destination that does not apply changes.
---@param edge myco.workflow.edge
---@param path myco.workflow.step[]
---@return myco.workflow.replica_edge?
function M.new(edge, path)
  local keys <const> = replica_paths.keys_after { next = { edge.step } }
  if not keys or path[1].origin then return nil end
  local warned <const> = {}
  local self <const> = setmetatable({
    path = path, engine = edge.run.engine, lineages = {}, mentioned = {}, key = {}, written_tables = {},
    is_shared = edge.id ~= edge.step.name,
    warn = function(message)
      if not warned[message] then edge.run:context(edge.step, {}).log("warn", message) end
      warned[message] = true
    end,
  }, ReplicaEdge)
  for field in pairs(keys) do table.insert(self.key, field) end
  self.omits_fields = (replica_paths.delivers_changes(path[1]) or READS_ROWS[path[1].kind])
    and self:has_step(function(step) return not OMITS_NOTHING[step.kind] end)
  self.may_change_metadata = self:mentions "_op" or self:mentions "_unchanged"
    or self:has_step(function(step, inputs) return step.kind == "keep" or inputs.is_opaque end)
  return self
end

--- Adds a guard's finding to those of a batch.
---@param range table
---@param finding myco.workflow.finding
function M.report(range, finding)
  range.findings = range.findings or {}
  table.insert(range.findings, finding)
end

--- Returns the findings about the steps on this path.
---@param range table
---@return myco.workflow.finding[]
function ReplicaEdge:findings(range)
  local findings <const> = {}
  for _, finding in ipairs(range.findings or {}) do
    for _, step in ipairs(self.path) do findings[#findings + 1] = step == finding.step and finding or nil end
  end
  return findings
end

---@param field string A field that the destination receives.
---@return myco.workflow.lineage
function ReplicaEdge:lineage(field)
  self.lineages[field] = self.lineages[field] or field_lineage.trace(self.path, field)
  return self.lineages[field]
end

--- Returns whether a transform on the path satisfies `test`.
---@param test fun(step: myco.workflow.step, inputs: myco.workflow.step_inputs): any
---@return boolean
function ReplicaEdge:has_step(test)
  for i = 2, #self.path do
    if test(self.path[i], step_inputs.of(self.path[i])) then return true end
  end
  return false
end

--- Returns whether a transform on the path names a field.
---@param field string
---@return boolean
function ReplicaEdge:mentions(field)
  if self.mentioned[field] == nil then
    self.mentioned[field] = self:has_step(function(step) return step_inputs.mentions(step, field) end)
  end
  return self.mentioned[field]
end

--- Returns the `_op` and the `_table` that a record had in its source, and whether it had `_unchanged`.
---@param batch myco.record.batch
---@param row integer
---@return string? operation
---@return string? table_name
---@return boolean was_partial
function ReplicaEdge.original(batch, row)
  local line <const> = batch:origin(row).line
  return line:match '"_op":%s*"(%a+)"', line:match '"_table":%s*"([^"]*)"', line:find('"_unchanged":', 1, true) ~= nil
end

return M
