-- Applies change records with session_replication_role = replica, as PostgreSQL's own replicas do, if the user may set
-- it. The source's triggers and foreign keys have already run, so the destination's must not repeat their effects. For
-- other users, each transaction disables the triggers of the tables that the user owns, and enables them again.

local M <const> = {}

M.OPTION = {
  type = "boolean", default = false,
  doc = "whether the destination's triggers and foreign key checks run when change records are applied. Turning them "
    .. "off requires permission to set session_replication_role. For triggers, it is enough to own the tables",
}

M.REMEDY = "on PostgreSQL 15 or later, ask a superuser to run: grant set on parameter session_replication_role to "

local NO_PERMISSION_WARNING <const> = "the destination's foreign key checks, and the triggers of tables that this user "
  .. "does not own, run for change records, because the user may not set session_replication_role. To bypass them "

-- Disables the enabled triggers of some tables and their partitions, and stores the statements that enable them again.
local DISABLE_TRIGGERS_SQL <const> = [[do $$ declare template text; begin
  select coalesce(string_agg(replace(format('alter table %%s ', tgrelid::regclass), '%%', '%%%%') || '%%1$s trigger '
    || replace(quote_ident(tgname), '%%', '%%%%'), '; '), 'select') into template
  from unnest('{%s}'::oid[]) id, lateral (select id union select relid from pg_partition_tree(id)) tables(part)
    join pg_trigger on tgrelid = part join pg_class c on c.oid = part
  where not tgisinternal and tgenabled = 'O' and relkind in ('r', 'p') and pg_has_role(relowner, 'usage');
  execute format(template, 'disable');
  perform set_config('mycorrizal.enable_triggers', format(template, 'enable'), true);
end $$; ]]

-- A table cannot be altered while checks of its constraints are deferred.
local ENABLE_TRIGGERS_SQL <const> = [[set constraints all immediate;
  do $$ begin execute current_setting('mycorrizal.enable_triggers'); end $$; ]]

--- Returns whether change records are applied with the replica role. The first call must not be in a transaction.
---@param handle myco.sql_writer.handle
---@return boolean
function M.is_used(handle)
  local session <const> = handle.session
  if handle.options.triggers then return false end
  if session.may_be_replica == nil then
    local rows = session:execute("set local session_replication_role = replica; select")
    session.may_be_replica = rows ~= nil
    if not rows and not session.closed then
      rows = session:execute("select quote_ident(current_user)")
      handle.context.log("warn", NO_PERMISSION_WARNING .. M.REMEDY .. (rows and rows[1] and rows[1][1] or "USER"))
    end
  end
  return session.may_be_replica
end

--- Returns the SQL that turns triggers off in a transaction, and the SQL that must precede its commit.
---@param handle myco.sql_writer.handle
---@param targets connectors.postgres.target[] The tables that the transaction writes to.
---@return string before_sql
---@return string after_sql
function M.bypass_triggers_sql(handle, targets)
  if M.is_used(handle) then return "set local session_replication_role = replica; ", "" end
  local ids <const> = {}
  for _, target in ipairs(handle.options.triggers and {} or targets) do
    if target.has_triggers and not ids[target.id] then ids[#ids + 1], ids[target.id] = target.id, true end
  end
  if not ids[1] then return "", "" end
  return DISABLE_TRIGGERS_SQL:format(table.concat(ids, ",")), ENABLE_TRIGGERS_SQL
end

return M
