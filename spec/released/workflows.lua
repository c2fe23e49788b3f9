-- Workflows that a release starts (make_workflows.lua), and that the current code continues (workflows_spec.lua).

local helper <const> = require "spec.support.helper"

local M <const> = {}

local EVENTS <const> = "{ 'sqlite', path = 'app.db', table = 'events', by = 'rowid' }"
local FILES <const> = "{ 'sqlite', path = 'app.db', table = 'files', by = 'rowid' }"
local LOOKUP <const> = "{ 'drop', fields = 'content' }, { 'enrich', by = 'id', key = 'id', fields = 'content', "
  .. "from = { 'sqlite', path = 'app.db', table = 'files' } }"

local function copy_to(name)
  return ("{ 'sqlite', path = 'copy.db', table = '%s', key = 'id', create = true }"):format(name)
end

--- The steps of each workflow, by its name.
M.STEPS = {
  direct = { FILES, copy_to "direct" },
  program = { FILES, "{ 'exec', command = { 'cat' } }", copy_to "program" },
  lookup = { FILES, LOOKUP, copy_to "lookup" },
  changes = { "{ 'sqlite-changes', path = 'app.db', tables = 'events', triggers = true }", copy_to "changes" },
  ties = { "{ 'sqlite', path = 'app.db', table = 'events', by = 'batch', margin = '1ms' }", copy_to "ties" },
  lines = { FILES, "{ 'file', path = 'files.jsonl' }" },
  table = { FILES, "{ 'exec', command = { 'cat' } }", "{ 'file', path = 'files.csv' }" },
  lake = {
    EVENTS, "function(event) event.value = event.type == 'users' and 'text' or event.number; event.number = nil end",
    "{ 'file', path = 'lake/{type}/{day}/part.parquet', template = true }",
  },
}

--- The source's content when the release runs.
M.BEFORE = [[
  create table files (id integer primary key, content blob);
  insert into files values (1, x'68656c6c6fff');
  create table events (id integer primary key, batch int, type text, day text, number);
  insert into events values (1, 1, 'orders', '2026-01-01', 0.5)]]

--- Its changes after the upgrade.
M.AFTER = [[
  insert into files values (2, x'68656c6c6fff');
  insert into events values (2, 1, 'orders', '2026-01-02', 2), (3, 2, 'users', '2026-01-02', 0)]]

--- Runs SQL in a database of the directory, and returns its output.
---@param folder string
---@param file string
---@param sql string
---@return string
function M.query(folder, file, sql)
  local ran <const> = helper.run_program { "sqlite3", ("%s/%s"):format(folder, file), sql }
  assert(ran.status == 0, ran.err)
  return ran.out
end

--- Runs one workflow to its end, and returns its log.
---@param program string
---@param folder string
---@param name string
---@return string
function M.run(program, folder, name)
  local ran <const> = helper.run_program { program, "workflow", "run", ("%s/%s.lua"):format(folder, name), "--once" }
  assert(ran.status == 0, ran.err)
  return ran.err
end

return M
