-- Makes a destination table agree with its shadow (shadow_tables.lua), by ordinary statements in one transaction.
-- Readers see the old rows until it commits, and everything that refers to the table is unaffected. Rows that are equal
-- are not written. In the statements, `t` is the destination table and `s` is a table of the shadow.

local M <const> = {}

---@class myco.shadow_merge.dialect
---@field quote_name fun(session: any, name: string): string
---@field quote_text fun(session: any, text: string): string
---@field is_equal fun(column: table): string The condition that t.$name and s.$name are identical.
---@field delete string The beginning of a statement that deletes from `t`.
---@field update string The statement that applies $assignments to the rows of `t` for which $differs is true.
---@field assignment string
---@field insert string The beginning of a statement that inserts the columns $names into the destination table.
---@field around_merge (fun(handle: table, target: table, shadow: myco.shadow): string, string, boolean?)? Returns the
--- statements before and after the merge, and whether deleting a row could change other tables.

local IN_SHADOW <const> = "exists (select 1 from $shadow s where $same)"
local IN_DELETED <const> = "exists (select 1 from $deleted s where $same)"

local function expand(template, values) return (template:gsub("%$(%l+)", values)) end

local function template_values(session, dialect, target, shadow)
  local lists <const> = { same = {}, equal = {}, assignments = {}, written = {}, all = {}, stored = {}, merged = {} }
  for _, column in ipairs(target.columns) do
    local name <const>, is_written <const> = dialect.quote_name(session, column.name), shadow.columns[column.name]
    table.insert(lists.all, name)
    table.insert(lists.merged, (is_written and "s." or "t.") .. name)
    if column.key then table.insert(lists.same, ("t.%s = s.%s"):format(name, name)) end
    if not column.is_computed then table.insert(lists.stored, name) end
    if is_written and not column.is_computed then
      table.insert(lists.written, name)
      table.insert(lists.equal, expand(dialect.is_equal(column), { name = name }))
      if not column.identity then table.insert(lists.assignments, expand(dialect.assignment, { name = name })) end
    end
  end
  local values <const> = { shadow = shadow.name, deleted = shadow.deleted }
  for name, list in pairs(lists) do
    values[name] = table.concat(list, (name == "same" or name == "equal") and " and " or ", ")
  end
  values.table = target.sql or dialect.quote_name(session, target.table)
  values.only, values.differs = target.only_sql or values.table, ("not (%s)"):format(values.equal)
  return values
end

local function insert_sql(dialect, names) return (dialect.insert:gsub("%$names", "$" .. names)) end

-- Deletes the changed rows and inserts them again. Unlike an update, this can exchange the values of a unique column.
-- The table of deleted keys, which has served its purpose, holds the rows meanwhile.
local function reinsert_statements(dialect)
  return "delete from $deleted",
    "insert into $deleted ($all) select $merged from $only t join $shadow s on $same where $differs",
    dialect.delete .. " where " .. IN_DELETED,
    insert_sql(dialect, "stored") .. " select $stored from $deleted"
end

local function changes_identity(target, shadow)
  for _, column in ipairs(target.columns) do
    if column.identity and not column.key and shadow.columns[column.name] then return true end
  end
  return false
end

local function merge_by_key(run, dialect, target, shadow, has_assignments, has_cascades)
  local ok, message, code =
    run(("%s where %snot %s"):format(dialect.delete, shadow.replaces and "" or IN_DELETED .. " and ", IN_SHADOW))
  if not ok or not next(shadow.columns) then return ok, message, code end
  local must_reinsert = changes_identity(target, shadow)
  if has_assignments then ok, message, code = run("savepoint updating", dialect.update) end
  if not ok and target.has_other_unique and not has_cascades and run "rollback to updating" then
    ok, must_reinsert = true, true
  end
  if ok and must_reinsert and not has_cascades then ok, message, code = run(reinsert_statements(dialect)) end
  if not ok then return nil, message, code end
  return run(insert_sql(dialect, "written")
    .. " select $written from $shadow s where not exists (select 1 from $only t where $same)")
end

local function merge_without_key(run, dialect, shadow)
  local statements <const> = { shadow.replaces and dialect.delete or "select 1" }
  if next(shadow.columns) then statements[2] = insert_sql(dialect, "written") .. " select $written from $shadow" end
  return run(table.unpack(statements))
end

--- Returns a function that applies a shadow to its destination table. It must be called in a transaction.
---@param handle myco.sql_writer.handle
---@param target myco.table_adapter.target
---@param shadow myco.shadow
---@return fun(): any, string?, string?
function M.plan(handle, target, shadow)
  local session <const>, dialect <const> = handle.session, handle.driver.shadows
  local values <const> = template_values(session, dialect, target, shadow)
  local function run(...) return session:query(expand(table.concat({ ... }, "; "), values)) end
  local before_sql, after_sql, has_cascades = handle.driver.before_changes or "", "", false
  if dialect.around_merge then before_sql, after_sql, has_cascades = dialect.around_merge(handle, target, shadow) end
  return function()
    local ok, message, code = session:query(before_sql .. "select 1")
    if ok and shadow.deleted and not shadow.adds_key then
      ok, message, code = merge_by_key(run, dialect, target, shadow, values.assignments ~= "", has_cascades)
    elseif ok then
      ok, message, code = merge_without_key(run, dialect, shadow)
    end
    if ok then ok, message, code = session:query(after_sql .. "select 1") end
    return ok, message, code == "EINVAL" and "ERANGE" or code -- Like a rejected change, it is retried.
  end
end

return M
