-- Handles INSERT, UPDATE and similar statements that a session logged in place of their rows. Such a statement is a
-- gap, unless it cannot have changed a table that the source follows.

local catalog <const> = require "connectors.mysql-changes.catalog"
local failure <const> = require "connectors.mysql-changes.failure"
local sql_tokens <const> = require "connectors.mysql-changes.sql_tokens"

local M <const> = {}

local MODIFIERS <const> = sql_tokens.word_set "low_priority high_priority delayed quick ignore into from"
-- Words before a parenthesis that do not call a stored function, which could write to any table.
local BUILT_IN_CALLS <const> = sql_tokens.word_set [[values value select from join on using where and or not in exists
  index key as by count sum min max avg bit_xor bit_or bit_and coalesce ifnull isnull nullif if cast convert conv lower
  upper concat concat_ws substring left right lpad length hex crc32 md5 sha1 sha2 round now unix_timestamp]]

-- The catalog shows a table's triggers only to users with the TRIGGER privilege.
local HAS_NO_TRIGGERS_SQL <const> = [[select 1 from information_schema.tables t
  where table_schema = %s and table_name = %s and table_type = 'BASE TABLE' and not exists (select 1 from
    information_schema.triggers where event_object_schema = t.table_schema and event_object_table = t.table_name)
  and exists (select 1 from information_schema.user_privileges where privilege_type = 'TRIGGER'
    and replace(grantee, '''', '') = current_user())]]

local function calls_only_built_ins(tokens)
  for i = tokens.index, #tokens - 1 do
    local is_call <const> = tokens[i].name and tokens[i + 1].word == "("
    if is_call and (not BUILT_IN_CALLS[tokens[i].word] or tokens[i - 1].word == ".") then return false end
  end
  return true
end

-- Returns the only table to which a statement writes, or nil if there may be others.
local function parse_target(tokens, database)
  local verb <const> = tokens:read_name():lower()
  while MODIFIERS[tokens:peek()] do tokens:read_name() end
  local target <const> = tokens:read_table_name(database)
  local is_single <const> = verb == "insert" or verb == "replace" or verb == "update" and tokens:peek() == "set"
    or verb == "delete" and (tokens:peek() == "where" or not tokens[tokens.index])
  return is_single and calls_only_built_ins(tokens) and target or nil
end

--- Returns a "write" action for the table that a statement changes or, if that is unknown, for each database in it.
---@param tokens connectors.binlog.tokens
---@param database string
---@return connectors.binlog.action[]
function M.parse(tokens, database)
  local target <const> = parse_target(tokens, database)
  if target then return { { op = "write", database = target.database, table = target.table } } end
  local actions <const>, is_listed <const> = { { op = "write", database = database } }, {}
  for i, token in ipairs(tokens) do
    if token.name and tokens[i + 1] and tokens[i + 1].word == "." and not is_listed[token.name] then
      actions[#actions + 1], is_listed[token.name] = { op = "write", database = token.name }, true
    end
  end
  return actions
end

local function is_unrelated_table(handle, name)
  local session <const> = handle.control
  return name.table and not catalog.is_selected(handle, name) and not handle.cascades[catalog.full_name(name)]
    and failure.query(session,
      HAS_NO_TRIGGERS_SQL:format(session:quote_text(name.database), session:quote_text(name.table)))[1]
end

--- Raises a gap if a "write" action may have changed a selected table, also through a view or a trigger.
---@param handle connectors.binlog.handle
---@param action connectors.binlog.action
function M.check(handle, action)
  local is_relevant = action.table and catalog.is_selected(handle, action)
  for _, history in pairs(handle.registry.tables) do
    is_relevant = is_relevant or history.database == action.database and not history.is_deselected
  end
  for _, keys in pairs(handle.cascades) do is_relevant = is_relevant or keys[1].parent.database == action.database end
  if not is_relevant or is_unrelated_table(handle, action) then return end
  failure.raise_gap(("the binary log has a statement that changed rows in the database %s, instead of the "
    .. "rows themselves"):format(action.database), "make sure that all sessions use binlog_format = 'ROW'")
end

return M
