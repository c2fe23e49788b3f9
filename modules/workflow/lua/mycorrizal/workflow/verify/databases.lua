-- Opens the databases of a workflow for reading, outside the process that runs the workflow.

local connector_context <const> = require "mycorrizal.workflow.engine.connector_context"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local loader <const> = require "mycorrizal.modules.loader"
local record <const> = require "mycorrizal.record"
local table_problems <const> = require "mycorrizal.connector.table_problems"

local M <const> = {}

local VERIFIABLE_DATABASES <const> = { postgres = true, mysql = true, sqlite = true }

local POSITIONS_QUERY <const> = [[select home, workflow, edge, part, position from mycorrizal_positions
  where position is not null order by changed desc]]
local NOTES_QUERY <const> = "select home, workflow, edge, part, source from mycorrizal_positions order by changed desc"

--- What the function `inspect` of a source returns.
---@class myco.verify.inspection
---@field engine "postgres"|"mysql"|"sqlite"
---@field session any
---@field tables myco.verify.table[]
---@field mark fun(session: any): any, string? Returns the current end of the source's log.
---@field has_passed fun(positions: table<string, table>, mark: any): boolean Whether `positions` have reached `mark`.
---@field is_copying fun(positions: table<string, table>, name: string): boolean
---@field has_gap (fun(read_positions: fun(): table<string, table>): boolean?, string?)? Whether the source has
---certainly lost changes that follow the destination's positions.

---@class myco.verify.source : myco.verify.inspection
---@field step myco.workflow.step
---@field unreadable table<string, string> With table_errors = "pause": the tables that `tables` omits, and why.
---@field reader table The engine's verify_reader.lua.

---@class myco.verify.destination
---@field step myco.workflow.step
---@field session any
---@field reader table
---@field private tables myco.workflow.tables
---@field private engine myco.record.engine
---@field workflow string
local Destination <const> = {}
Destination.__index = Destination

--- Returns the verify_reader.lua of a database's connector.
---@param engine string
---@return table
function M.load_table_reader(engine) return loader.load_file("connectors." .. engine, "verify_reader") end

-- Returns a dry-run context that logs nothing, because the running workflow already logs the same warnings.
local function new_context(plan, step)
  return connector_context.new_dry(plan, step, record.engine(), { log = function() end })
end

--- Opens a source database with its connector's `inspect` function. The caller must close the result.
---@param plan myco.workflow.plan
---@param step myco.workflow.step
---@return myco.verify.source?
---@return string? message
function M.open_source(plan, step)
  local context <const> = new_context(plan, step)
  context.unreadable = step.options.table_errors == "pause" and {} or nil
  local source <const>, message = (step.side.inspect or step.side.inspect_rows)(step.options, context)
  if not source then return nil, ("%s: %s"):format(step.name, message) end
  source.step, source.reader, source.unreadable = step, M.load_table_reader(source.engine), context.unreadable or {}
  setmetatable(source, { __close = function() source.session:close() end })
  local ok <const>, err = source.reader.prepare(source.session)
  if ok then return source end
  source.session:close()
  return nil, ("%s: %s"):format(step.name, err)
end

--- Returns the table that a user means by `name`, which may lack its schema. Returns nil if there is none.
---@param tables myco.verify.table[]
---@param name string
---@return myco.verify.table?
---@return string? message
function M.find_table(tables, name)
  local matches <const>, names <const> = {}, {}
  for i, candidate in ipairs(tables) do
    if candidate.name == name then return candidate end
    if candidate.name:sub(-#name - 1) == "." .. name then matches[#matches + 1] = candidate end
    names[i] = candidate.name
  end
  if #matches == 1 then return matches[1] end
  if matches[1] then
    return nil, ("the table name '%s' is ambiguous: specify %s or %s"):format(name, matches[1].name, matches[2].name)
  end
  local schema <const> = not name:find(".", 1, true) and names[1] and names[1]:match "^[^.]*%." or ""
  local closest_name <const> = core.nearest(table.move(names, 1, math.min(#names, 255), 1, {}), schema .. name)
  return nil, ("the workflow does not read a table '%s'%s"):format(name,
    closest_name and (": did you mean '%s'?"):format(closest_name) or "")
end

--- Returns whether a destination step writes to a database that can be read back.
---@param step myco.workflow.step
---@return boolean
function M.is_database(step) return VERIFIABLE_DATABASES[step.kind] == true end

--- Opens a destination for which is_database() is true. The result must be closed.
---@param plan myco.workflow.plan
---@param step myco.workflow.step
---@param ddl_timeout_s number? Opens the destination for changing its tables, with this statement timeout.
---@return myco.verify.destination?
---@return string? message
function M.open_destination(plan, step, ddl_timeout_s)
  -- `create` lets a destination open without its table. Nothing is created, because the context is that of a dry run.
  local options <const> = { create = true, patience = ddl_timeout_s }
  for name, value in pairs(step.options) do options[name] = options[name] or value end
  local handle <const>, message = step.side.open(options, new_context(plan, step))
  if not handle then return nil, message end
  options.create = false
  local self <const> = setmetatable({
    step = step, session = handle.session, tables = handle.tables, reader = M.load_table_reader(step.kind),
    workflow = plan.name, engine = record.engine(),
  }, Destination)
  if ddl_timeout_s then return self end
  local ok <const>, err = self.reader.prepare(self.session)
  if ok then return self end
  self.session:close()
  return nil, err
end

function Destination:__close() self.session:close() end

--- Returns the destination table for source table `name`, or false if it does not exist. To get the same mapping as a
--- real write, it asks the destination to plan the statement for a truncate record, but does not execute it.
---@param name string
---@return any target
---@return string? message
function Destination:find_target(name)
  local run <const> = require "mycorrizal.workflow.dry_run.run" -- Loaded late to avoid a circular require.
  local batch <const> = assert(run.parse_records(self.engine, json.encode { _op = "truncate", _table = name } .. "\n"))
  local groups <const>, message, _, is_missing = self.tables:take(batch)
  if groups then return groups[1].part.target end
  if is_missing then return false end
  return nil, message
end

-- Returns whether `stored` is `name`, with or without a suffix: "@NODE" for a workflow, or "<PATH" for a step.
local function matches_name(stored, name, separator)
  return stored == name or stored:sub(1, #name + 1) == name .. separator
end

--- Returns the destination's stored positions by partition, from the workflow instance that wrote last.
---@return table<string, table>?
---@return string? message
function Destination:positions()
  local rows <const>, message, code = self.session:query(POSITIONS_QUERY)
  if not rows then return code == "ENOTFOUND" and {} or nil, message end
  local positions, home = {}, self.step.options.home
  for _, row in ipairs(rows) do
    if matches_name(row[2], self.workflow, "@") and matches_name(row[3], self.step.name, "<") then
      home = home or row[1]
      if row[1] == home then positions[row[4]] = json.decode(row[5]) end
    end
  end
  return positions
end

--- Returns the notes of one kind, by the name of their table.
---@param kind { NOTE_PREFIX: string } The module that writes them.
---@return table<string, table>?
---@return string? message
function Destination:notes(kind)
  local rows <const>, message, code = self.session:query(NOTES_QUERY)
  if not rows then return code == "ENOTFOUND" and {} or nil, message end
  local notes, home, length = {}, self.step.options.home, #kind.NOTE_PREFIX
  for _, row in ipairs(rows) do
    if matches_name(row[2], self.workflow, "@") and matches_name(row[3], self.step.name, "<") then
      home = home or row[1]
      if row[1] == home and row[5] and row[4]:sub(1, length) == kind.NOTE_PREFIX then
        notes[row[4]:sub(length + 1)] = json.decode(row[5])
      end
    end
  end
  return notes
end

--- Returns the source tables that the workflow does not deliver, by name.
---@return table<string, myco.table_problem>?
---@return string? message
function Destination:problems() return self:notes(table_problems) end

return M
