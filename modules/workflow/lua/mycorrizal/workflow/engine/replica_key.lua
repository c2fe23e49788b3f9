-- Checks a batch of changes (CDC) against the key by which a destination applies them. A source sends only its own key
-- of a row's previous version. Under any other key, a change can miss its row or hit another one.

local field_origins <const> = require "mycorrizal.workflow.engine.field_origins"
local step_effects <const> = require "mycorrizal.workflow.engine.step_effects"
local step_inputs <const> = require "mycorrizal.workflow.engine.step_inputs"

local M <const> = {}

local KEEP_ROWS <const> = "or add `_op != 'delete' and` to the condition of a `filter`, which omits all deletes"
local WRONG_DELETE <const> = "a row no longer matches, and its delete could delete another row, because %s, "
  .. KEEP_ROWS
local LACKS <const> = "the destination's key lacks %s, which is part of the source's key: add that field to the key"
local HAS_MORE <const> = "the destination's key has %s, which is not part of the source's key: use the source's key"
local MERGED <const> = "several tables or branches are written to one place: add a field to the key that tells "
  .. "them apart, or write each to a different place, such as its own table"
local UNDESCRIBED <const> = "the source does not describe its key, so a row that does not match deletes any row with "
  .. "the same key in the destination. If rows of the source can share that key, extend it, " .. KEEP_ROWS
local OLD_ROW <const> = "an update changes %s, which is in the destination's key but not in the source's, so the row "
  .. "would remain under its previous key too: use the source's key, or set changes = false to retain such rows"
local MAY_REMAIN <const> = "%s is in the destination's key but not in the source's. If an update changes it, the row "
  .. "remains under its previous key too. To prevent that, use the source's key"

--- The part of a batch that goes to one table, or to a destination without tables.
---@class myco.workflow.replica_target
---@field key string[] The key fields.
---@field fields string[] The fields that have a column.
---@field names table<string, true>? The `_table` of its records (default: any).
---@field is_merged boolean? It receives several source tables.
---@field is_shared boolean? It also receives the records of another source or branch.
---@field identify (fun(fields: string[], prefix: string?): table<integer, string>?)? Returns the values of some fields
--- as one string, by row, or nil if they cannot be compared with stored values.
---@field find (fun(fields: string[], rows: integer[], wanted: string[]): table?, string?, string?)? Returns the stored
--- rows that equal one of `rows` in `fields`, as { [their values] = { [the values of `wanted`] = true } }.

--- How a destination's key relates to the key of a source table.
---@class myco.workflow.key_relation
---@field missing string? A field of the source's key that the destination's key does not depend on.
---@field changeable string? A field of the destination's key that depends on another column.
---@field has_constant boolean? A field of the destination's key depends on no column.
---@field source_key string[]? The destination's fields that hold the source's key, if it has all.

local function relate_keys(replica, target, source_table)
  local relation <const>, covered <const>, stored <const> = { source_key = {} }, {}, {}
  for _, field in ipairs(target.key) do
    local lineage <const>, is_constant = replica:lineage(field), true
    local is_custom <const> = lineage.name and not source_table.columns[lineage.name]
    for column in pairs(source_table.columns) do
      if lineage.inputs[column] or is_custom and source_table.key[column] and replica:has_step(function(step)
        return step_inputs.is_custom(step) and (not step.fn or step_inputs.mentions(step, column))
      end) then
        covered[column], is_constant = true, false
        relation.changeable = not source_table.key[column] and field or relation.changeable
      end
    end
    relation.has_constant = relation.has_constant or is_constant
  end
  for _, field in ipairs(target.fields) do stored[replica:lineage(field).name or false] = field end
  for column in pairs(source_table.key) do
    relation.missing = not covered[column] and column or relation.missing
    local fields <const> = stored[column] and relation.source_key
    relation.source_key = fields and { stored[column], table.unpack(fields) }
  end
  return relation
end

local function is_read(replica, field) return replica:has_step(function(_, inputs) return inputs.reads[field] end) end

local function shares_keys(replica, target, relation)
  return not relation.has_constant and (target.is_shared or target.is_merged and not is_read(replica, "_table"))
end

--- Returns whether each row of a destination is known to be written by only one row of the source.
---@param replica myco.workflow.replica_edge
---@param target myco.workflow.replica_target
---@param source_table myco.workflow.source_table
---@return boolean
function M.mirrors(replica, target, source_table)
  local may_merge <const> = source_table.has_siblings and replica:has_step(function(_, inputs)
    return inputs.derives._table
  end)
  local relation <const> = source_table.key and not may_merge and relate_keys(replica, target, source_table)
  return relation and not relation.missing and not shares_keys(replica, target, relation) or false
end

-- Returns whether the destination has, at the time of each of `deletes`, a row with the same values in `fields`.
local function find_present(check, fields, deletes, is_exclusive)
  local target <const>, present <const>, holders <const> = check.target, {}, {}
  local ids <const> = fields and target.identify and target.identify(fields)
  if not ids then return false end
  local stored <const>, message, code = target.find(fields, deletes, fields)
  if not stored then return nil, message, code end
  local old_ids <const>, keys <const> = target.identify(fields, "_old.") or {}, check.batch:keyed(target.key)
  for _, row in ipairs(check.rows) do
    local id <const>, key <const> = ids[row], is_exclusive and keys[row]
    if check.operations[row] == "delete" then
      present[row] = not id or stored[id] and (holders[key] or id) == id
    elseif id then
      stored[old_ids[row] or id] = nil
      stored[id] = true
      if key then holders[key] = id end
    end
  end
  return present
end

-- Drops the deletes that a step has made for rows which the destination does not have. Fails at any other that may
-- concern a different row.
local function check_deletes(check, source_table, deletes)
  local replica <const>, target <const> = check.replica, check.target
  if not source_table.key then return source_table.is_keyless or replica.warn(UNDESCRIBED) or true end
  local relation <const> = relate_keys(replica, target, source_table)
  local is_merged <const> = shares_keys(replica, target, relation)
  local reason <const> = is_merged and MERGED or relation.missing and LACKS:format(relation.missing)
    or relation.changeable and HAS_MORE:format(relation.changeable)
  if not reason then return true end
  local is_exact = not is_merged and not relation.changeable ---@type boolean?
  local present, message, code = find_present(check, relation.source_key, deletes, is_exact)
  if present == false and is_exact and is_read(replica, relation.missing) then return true end -- It selects one value.
  if present == false then present, message, code, is_exact = find_present(check, target.key, deletes) end
  if present == nil then return nil, message, code end
  local keys <const> = not is_merged and not relation.missing and check.batch:keyed(target.key) or {}
  for _, row in ipairs(deletes) do
    if present and not present[row] then
      check.batch:drop(row)
    elseif is_merged and not target.identify then
      replica.warn(WRONG_DELETE:format(reason))
    elseif not is_exact and not keys[row] then
      return nil, WRONG_DELETE:format(reason), "EINVAL"
    end
  end
  return true
end

-- Fails at an update that changes a field of the destination's key whose previous value the source does not send.
local function check_updates(check, source_table, updates)
  local target <const> = check.target
  local relation <const> = source_table.key and relate_keys(check.replica, target, source_table) or {}
  if not relation.changeable then return true end
  local ids <const> = relation.missing and relation.source_key and target.identify and not target.is_merged
    and not target.is_shared and target.identify(relation.source_key)
  local keys <const> = ids and target.identify(target.key)
  if not keys then return check.replica.warn(MAY_REMAIN:format(relation.changeable)) or true end
  local stored <const>, message, code = target.find(relation.source_key, updates, target.key)
  if not stored then return nil, message, code end
  local old_ids <const> = target.identify(relation.source_key, "_old.") or {}
  for _, row in ipairs(check.rows) do
    local id <const>, key <const>, operation <const> = ids[row], keys[row], check.operations[row]
    local previous <const> = check.is_update[operation] and key and stored[old_ids[row] or id]
    if previous and not previous[key] then return nil, OLD_ROW:format(relation.changeable), "EINVAL" end
    if operation == "truncate" then return true end -- A new copy replaces all rows.
    if id then stored[old_ids[row] or id] = nil end
    if id and key and operation ~= "delete" then stored[id] = { [key] = true } end
  end
  return true
end

-- Returns the message about a change of the key whose previous value has not passed the steps in the same way.
local function find_wrong_old(replica, findings, target)
  for _, finding in ipairs(findings) do
    for _, key in ipairs(finding.wrong_old and target.key or {}) do
      local is_corrected <const> = replica:has_step(function(step)
        local assigned <const> = step_effects.of(step).assigned or {}
        return assigned["_old." .. key] ~= nil or step ~= finding.step and step.fn
          and step_inputs.mentions(step, "_old") and step_inputs.mentions(step, key)
      end)
      for field in pairs(not is_corrected and replica:lineage(key).outputs[finding.step] or {}) do
        local message <const> = finding.wrong_old(field, target.names)
        if message then return message end
      end
    end
  end
end

-- Calls `action` for each source table, with the rows for which `select` returns that table's name.
local function each_source_table(check, select, action)
  local by_name <const> = {}
  for _, row in ipairs(check.rows) do
    local name <const> = select(row)
    if name then by_name[name] = by_name[name] or {} end
    if name then table.insert(by_name[name], row) end
  end
  for name, rows in pairs(by_name) do
    local ok <const>, message, code = action(check, field_origins.source_table(check.range.schemas, name), rows)
    if not ok then return nil, message, code end
  end
  return true
end

local function has_changeable_key(replica, range, target)
  for name in pairs(target.names or range.schemas or {}) do
    local source_table <const> = field_origins.source_table(range.schemas, name)
    if source_table.key and relate_keys(replica, target, source_table).changeable then return true end
  end
  return false
end

--- Fails at a change that would miss its row or hit another one. It may drop deletes if the target has `find`.
---@param replica myco.workflow.replica_edge
---@param batch myco.record.batch
---@param range table
---@param target myco.workflow.replica_target
---@return any ok
---@return string? message
---@return string? code
function M.check(replica, batch, range, target)
  local findings <const>, makes_deletes = replica:findings(range), false
  local problem <const> = find_wrong_old(replica, findings, target)
  if problem then return nil, problem, "EINVAL" end
  for _, finding in ipairs(findings) do makes_deletes = makes_deletes or finding.makes_deletes end
  local is_changeable <const> = has_changeable_key(replica, range, target)
  if not target.key[1] or not makes_deletes and not is_changeable then return true end
  local tables <const>, operations <const>, rows <const> = batch:column "_table", batch:column "_op", {}
  for row, name in pairs(tables) do rows[#rows + 1] = (not target.names or target.names[name or ""]) and row or nil end
  table.sort(rows)
  local check <const> = {
    replica = replica, batch = batch, range = range, target = target, rows = rows, operations = operations,
    is_update = { update = true, [range.replaces or "update"] = true },
  }
  local ok <const>, message, code = each_source_table(check, function(row)
    return is_changeable and check.is_update[operations[row]] and (tables[row] or "")
  end, check_updates)
  if not ok then return nil, message, code end
  return each_source_table(check, function(row)
    if not makes_deletes or operations[row] ~= "delete" then return nil end
    local operation <const>, name <const> = replica.original(batch, row)
    return operation ~= "delete" and (name or "")
  end, check_deletes)
end

--- Does the same for a destination without tables, whose options name the key. A SQL destination checks each table.
---@param replica myco.workflow.replica_edge
---@param step myco.workflow.step
---@param batch myco.record.batch
---@param range table
---@return any ok
---@return string? message
---@return string? code
function M.check_option(replica, step, batch, range)
  if step.side.options.tables then return true end
  local has_siblings <const> = field_origins.source_table(range.schemas).has_siblings
  return M.check(replica, batch, range,
    { key = replica.key, fields = {}, is_merged = has_siblings, is_shared = replica.is_shared })
end

return M
