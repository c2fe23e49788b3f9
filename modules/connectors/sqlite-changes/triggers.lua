-- What notes the changes of a table in the file itself: a table of ours with the keys of rows that changed, and three
-- triggers that fill it.
--
--     mycorrizal_changes_WORKFLOW.orders           number │ op     │ k1
--                                                  17     │ insert │ 4
--                                                  21     │ delete │ 2
--
-- A key stands there once, with the latest number, so that it never has more rows than the table had keys. What is in a
-- row is read from the table when its turn comes: a new column needs nothing here.

local sessions <const> = require "connectors.sqlite.session"
local targets <const> = require "connectors.sqlite.target_table"

local M <const> = {}

local PREFIX <const> = "mycorrizal_changes_"
local OPS <const> = { "insert", "update", "delete" }

---@class connectors.sqlite.noted a table whose changes are noted
---@field name string
---@field log string quoted: what notes them
---@field keys string[]

--- What the names begin with of all that is made for a workflow; no other workflow's do.
---@param slot string
---@return string
function M.prefix(slot) return PREFIX .. slot:gsub("[^%w]", "_") .. "." end

-- A part for each column of the key: N is its name in the table, K that in ours.
local function each_key(keys, format, between)
  local parts = {}
  for i, key in ipairs(keys) do
    local words <const> = { N = sessions.name(key), K = "k" .. i }
    parts[i] = format:gsub("[NK]", words)
  end
  return table.concat(parts, between or ", ")
end

--- The row in the table, `r`, for one that is noted, `c`.
---@param keys string[]
---@return string
function M.join(keys) return each_key(keys, "r.N = c.K", " and ") end

-- What a trigger does. An update may give a row another key: then the old one is noted, too, and found to be gone.
-- Conflicts are not left to `or replace`: what the statement outside says of them would hold here, too.
local function body(noted, op)
  local log <const>, keys <const> = noted.log, noted.keys
  -- The index of our table knows no types: it is of no use for a column that has one, as `+` makes it have none.
  local function forget(row)
    return ("delete from %s where %s"):format(log, each_key(keys, ("K = +%s.N"):format(row), " and "))
  end
  local function note(row, condition)
    return ("insert into %s (op, %s) select '%s', %s%s"):format(
      log, each_key(keys, "K"), op, each_key(keys, row .. ".N"), condition or "")
  end
  if op == "insert" then return { forget "new", note "new" } end
  if op == "delete" then return { forget "old", note "old" } end
  local moved <const> = " where not (" .. each_key(keys, "old.N is new.N", " and ") .. ")"
  return { forget "old", forget "new", note("old", moved), note "new" }
end

local function trigger_name(slot, name, op) return ("%s%s.%s"):format(M.prefix(slot), name, op) end

--- Finds a table, and what notes its changes.
---@param session connectors.sqlite.session
---@param slot string
---@param name string
---@return connectors.sqlite.noted?
---@return boolean|string? is_noted whether it is all there; or message
---@return string? code
function M.find(session, slot, name)
  local target, message, code = targets.find(session, name)
  if not target then return nil, message, code end
  if not target.keys[1] then
    return nil, ('%s has no primary key, which capturing changes requires; to read only new rows, use the sqlite '
      .. 'connector with by = "rowid"'):format(name), "EINVAL"
  end
  local names = { sessions.text(M.prefix(slot) .. name) }
  for i, op in ipairs(OPS) do names[i + 1] = sessions.text(trigger_name(slot, name, op)) end
  local found
  found, message, code = session:ask(("select count(*) from sqlite_schema where name in (%s)"):format(
    table.concat(names, ", ")))
  if not found then return nil, message, code end
  return { name = name, keys = target.keys, log = sessions.name(M.prefix(slot) .. name) }, found[1][1] == #names
end

--- Makes it, in one transaction.
---@param session connectors.sqlite.session
---@param slot string
---@param noted connectors.sqlite.noted
---@return any done
---@return string? message
---@return string? code
function M.make(session, slot, noted)
  local sql = { "begin immediate" }
  for _, op in ipairs(OPS) do
    sql[#sql + 1] = "drop trigger if exists " .. sessions.name(trigger_name(slot, noted.name, op))
  end
  sql[#sql + 1] = "drop table if exists " .. noted.log
  local columns <const> = each_key(noted.keys, "K")
  sql[#sql + 1] = ("create table %s (number integer primary key autoincrement, op text not null, %s, unique (%s))")
    :format(noted.log, columns, columns)
  for _, op in ipairs(OPS) do
    sql[#sql + 1] = ("create trigger %s after %s on %s begin %s; end"):format(
      sessions.name(trigger_name(slot, noted.name, op)), op, sessions.name(noted.name),
      table.concat(body(noted, op), "; "))
  end
  sql[#sql + 1] = "commit"
  local done, message, code = session:ask(table.concat(sql, ";\n"))
  if not done then session:ask "rollback" end
  return done, message, code
end

--- The number of the latest change that was noted.
---@param session connectors.sqlite.session
---@param noted connectors.sqlite.noted
---@return integer?
---@return string? message
---@return string? code
function M.latest(session, noted)
  local found, message, code = session:ask(("select max(seq) from sqlite_sequence where name = %s"):format(
    sessions.text((noted.log:sub(2, -2):gsub('""', '"')))))
  if not found then return nil, message, code end
  return found[1][1] or 0
end

--- Shell that takes away all that was made for a workflow.
---@param slot string
---@param path string
---@return string
function M.removal(slot, path)
  return ([[sqlite3 %s "select 'drop '||type||' '||quote(name)||';' from sqlite_schema where name glob '%s*' ]]
    .. [[order by type desc" | sqlite3 %s]]):format(path, M.prefix(slot), path)
end

return M
