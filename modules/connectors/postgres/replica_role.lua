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
  local disable <const>, enable <const>, is_listed <const> = {}, {}, {}
  for _, target in ipairs(handle.options.triggers and {} or targets) do
    for _, trigger in ipairs(not is_listed[target] and target.triggers or {}) do
      disable[#disable + 1] = ("alter table %s disable trigger %s; "):format(trigger[1], trigger[2])
      enable[#enable + 1] = ("alter table %s enable trigger %s; "):format(trigger[1], trigger[2])
    end
    is_listed[target] = true
  end
  -- A table cannot be altered while checks of its constraints are deferred.
  return table.concat(disable), enable[1] and "set constraints all immediate; " .. table.concat(enable) or ""
end

return M
