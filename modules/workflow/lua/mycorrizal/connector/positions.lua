-- Helps a destination that stores positions together with the records. Each write first checks the stored position:
--
--     stored position │ batch   │ verdict
--     P0, or none     │ P0 → P1 │ "go"         Write the records and P1 in one transaction.
--     P1              │ P0 → P1 │ "done"       Already stored: the response was lost, or another writer was faster.
--     P5              │ P0 → P1 │ "elsewhere"  Continue from P5.
--
-- Each owner of a workflow has an epoch. An owner that finds a higher epoch has been replaced, and writes only the
-- records that its machine had already received. The `home` identifies the installation, because the same workflow file
-- may run on many machines and write to one database.

local deep_equal <const> = require "mycorrizal.util.deep_equal"
local json <const> = require "mycorrizal.json"

local M <const> = {}

M.OPTION = {
  type = "string",
  doc = "name under which the destination stores the workflow's read position. Set it so that the workflow can resume "
    .. "even if its data directory is lost. If several instances of the workflow use the same name, only the newest "
    .. "can write (default: a name that is unique to the data directory)",
}

---@class myco.workflow.position_owner The workflow instance that writes positions to a destination.
---@field epoch integer
---@field where string The SQL condition that selects the position rows of this source-to-destination path (edge).
---@field key string the home, workflow and edge as a list of SQL values
---@field named boolean True if the option `home` is set. Each new run then replaces earlier ones with a higher epoch.
---@field drains boolean True if this instance only writes out its machine's buffered records, which no other one has.

-- Returns a standard SQL string literal, for databases that do not treat a backslash as an escape character.
local function standard_literal(text) return "'" .. text:gsub("'", "''") .. "'" end

---@param context table
---@param home string? The option `home`.
---@param quote_text (fun(text: string): string)? Returns a string as an SQL literal (default: standard SQL).
---@return myco.workflow.position_owner
function M.owner(context, home, quote_text)
  local quote <const> = quote_text or standard_literal
  local sql_literals = { quote(home or context.home or ""), quote(context.name), quote(context.edge or context.step) }
  return {
    epoch = context.epoch or 0, named = home ~= nil, drains = context.drains == true,
    key = table.concat(sql_literals, ", "),
    where = ("home = %s and workflow = %s and edge = %s"):format(table.unpack(sql_literals)),
  }
end

--- Returns an error if the stored epoch belongs to a newer owner, so that this owner may not write.
---@param owner myco.workflow.position_owner
---@param stored_epoch integer
---@param takes_over boolean?
---@return string? message nil if this owner may write
---@return string? code
function M.fenced(owner, stored_epoch, takes_over)
  if owner.named and takes_over and not owner.drains then owner.epoch = math.max(owner.epoch, stored_epoch + 1) end
  if owner.drains then owner.epoch = math.max(owner.epoch, stored_epoch) end -- Draining a buffer is never fenced.
  if stored_epoch <= owner.epoch then return nil end
  return ("a newer instance of the workflow (epoch %d) is writing to this destination; this instance has epoch %d")
    :format(stored_epoch, owner.epoch), "EFENCED"
end

--- Returns whether the workflow must pause at a failed record instead of skipping it. See the option `failures`.
---@param options table
---@param has_key boolean
---@return boolean
function M.waits(options, has_key)
  return (options.failures or has_key and "wait") == "wait"
end

--- Returns where a record came from, for an error message.
---@param batch myco.record.batch
---@param at { part: string, place: string? }
---@param row integer
---@return string
function M.locate(batch, at, row)
  local line_number <const> = batch:origin(row).number
  return line_number and ("%s:%d"):format(at.place or at.part, line_number) or ("record %d of a batch"):format(row)
end

--- Returns the error that pauses a workflow at a failed record, so that later records with its key do not overtake it.
---@param batch myco.record.batch
---@param at { part: string, place: string?, failed_table: string?, stopped_at: table? } Receives the record's source
--- table, and `failure`.
---@param failure { row: integer, reason: string }
---@return nil
---@return string message
---@return string code
function M.stop_at(batch, at, failure)
  local location <const> = M.locate(batch, at, failure.row)
  local source_table <const> = batch:column("_table")[failure.row]
  local table_note <const> = source_table and (" (source table %s)"):format(source_table) or ""
  local change_op <const> = source_table and batch:column("_op")[failure.row]
  local remedy <const> = change_op and change_op ~= "copy"
    and ". If the source table was altered after this change, copy it again with `mycorrizal workflow resync`" or ""
  local reason <const> = failure.reason:lower()
  local constraint_remedy <const> = change_op and (reason:find "constraint" or reason:find "unique")
    and ". If the source has dropped the constraint, drop it in the destination too" or ""
  local column_remedy <const> = change_op and (reason:find "but the column" or reason:find "out of range")
    and ". If the source has widened the column, change it in the destination too" or ""
  at.failed_table, at.stopped_at = source_table, failure
  return nil, table.concat { location, ": ", failure.reason, table_note, constraint_remedy, column_remedy, remedy },
    "ERANGE"
end

---@param position table? the stored position
---@param at { from: table?, to: table } the positions of the batch
---@return "go"|"done"|"elsewhere" verdict go: write the batch; done: already written; elsewhere: resume at `position`.
function M.classify_batch(position, at)
  if not position or deep_equal(position, at.from) then return "go" end
  return deep_equal(position, at.to) and "done" or "elsewhere"
end

--- Fails if the owner's epoch is outdated. Otherwise returns M.classify_batch()'s result and the stored position.
---@param owner myco.workflow.position_owner
---@param epoch string|integer|nil The epoch in the owner's row, which the caller has locked, or nil without that row.
---@param stored_json string? The stored position, as JSON, of the source part (such as a file) that holds the batch.
---@param at { from: table?, to: table }
---@return "go"|"done"|"elsewhere"|nil
---@return any position or message
---@return string? code
function M.verdict(owner, epoch, stored_json, at)
  if not epoch then
    return nil, "the table mycorrizal_positions no longer contains this workflow's positions: restart the workflow",
      "EIO"
  end
  local message <const>, code <const> = M.fenced(owner, math.tointeger(tonumber(epoch)) or 0)
  if message then return nil, message, code end
  local position <const> = stored_json and json.decode(stored_json)
  return M.classify_batch(position, at), position
end

--- Converts query result rows of { part, JSON position } to a map from parts to positions. Passes on a query's error.
---@param rows string[][]?
---@param ... string The message and the code.
---@return table<string, table>?
---@return string? message
---@return string? code
function M.decode(rows, ...)
  if not rows then return nil, ... end
  local positions <const> = {}
  for _, row in ipairs(rows) do positions[row[1]] = json.decode(row[2]) end
  return positions
end

-- An alias for a name from earlier releases, which third-party connectors may still use.
M.judge = M.classify_batch

return M
