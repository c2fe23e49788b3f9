-- Applies random statements and migrations to a SQLite table, and compares its replica with it after each run of the
-- workflow, which must neither fail nor ask for a resync. REPLICA_SEEDS=1-50 selects other seeds.

local helper <const> = require "spec.support.helper"
local workflow <const> = require "spec.support.workflow_once"

local FIRST_SEED <const>, LAST_SEED <const> = (os.getenv "REPLICA_SEEDS" or "1-1"):match "^(%d+)%-(%d+)$"
local ROUNDS <const> = 10
local STEPS <const> = [[{ "sqlite-changes", path = "shop.db", tables = { "t" }, triggers = true },
  { "sqlite", path = "copy.db" }]]
local ROWS <const> = "select quote(id), quote(a), quote(b), quote(c) from t order by id collate binary"

local TEXT_KEYS <const> = { "'k'", "'K'", "'l'", "'L'", "'m'", "'m '", "'n'", "'o'", "'p'", "'q'" }
local SCHEMAS <const> = {
  { key = "id integer primary key", keys = { 1, 2, 3, 4, 5, 6, 7, 8, 9 } },
  { key = "id text primary key" },
  { key = "id text collate nocase primary key" },
  { key = "id text collate nocase primary key", replica_key = "id collate nocase primary key" },
  { key = "id text collate rtrim primary key", options = "without rowid" },
  { key = "id text", constraint = ", primary key (id collate nocase)" },
  { key = "id text collate nocase", constraint = ", primary key (id collate binary)" },
}
local INDEXES <const> = { "(a)", "(a collate nocase)", "(b, a)", "(lower(a), b % 2)", "(b) where t.a > 'x'", "(c)" }

local function pick(list) return list[math.random(#list)] end

local function create_sql(schema, name)
  return ("create table %s (%s, a text, b int, c text%s) %s;"):format(
    name, schema.key, schema.constraint or "", schema.options or "")
end

local function random_writes(schema, count)
  local statements <const>, keys <const> = {}, schema.keys or TEXT_KEYS
  for i = 1, count do
    local conflict <const>, key <const> = pick { "replace", "replace", "ignore" }, pick(keys)
    local a <const>, b <const> = pick { "'x'", "'X'", "'y'", "'z'", "null" }, pick { 1, 2, "'3'", 4, "null" }
    local row <const> = ("%s, %s, %s, %s"):format(key, a, b, pick { "'u'", "'v'", "'w'", "null" })
    local insert <const> = ("insert or %s into t values (%s);"):format(conflict, row)
    local choices <const> = {
      insert, insert, insert, ("delete from t where id = %s;"):format(key),
      ("update or %s t set a = %s, b = %s where id = %s;"):format(conflict, a, b, key),
      ("update or %s t set id = %s where id = %s;"):format(conflict, pick(keys), key),
    }
    if not (schema.keys or schema.options) then
      table.insert(choices, ("replace into t (rowid, id, a, b, c) values (%d, %s);"):format(math.random(9), row))
      table.insert(choices, ("update or replace t set rowid = %d where id = %s;"):format(math.random(9), key))
    end
    statements[i] = pick(choices)
  end
  return table.concat(statements, "\n")
end

-- Returns a migration that ends with the same columns.
local function random_migration(schema, triggers)
  local drop <const> = "drop index if exists i; drop index if exists j;"
  local add_c <const> = ("alter table t add c text %s;"):format(pick { "", "", "", "default 'u'", "default w" })
  local index <const> = ("%s create unique index %s on t %s;"):format(drop, pick { "i", "j" }, pick(INDEXES))
  local new_index <const> = "delete from t where id not in (select id from t order by id limit 1);\n" .. index
  local rebuild <const> = create_sql(schema, "new") .. ("insert or ignore into new select %s;"):format(pick {
    "id, upper(a), b, c from t where b is not 1", "* from t where b is not 2",
    schema.keys and "10 - id, a, b, c from t" or "upper(id), a, b, c from t",
  }) .. "drop table t; alter table new rename to t;" .. triggers.create
  return pick {
    "vacuum;", "create table other (x); drop table other;", drop, new_index, new_index, rebuild, rebuild .. "vacuum;",
    new_index .. random_writes(schema, 8) .. drop,
    drop .. "alter table t drop c;" .. add_c,
    drop .. "alter table t drop b; alter table t drop c; alter table t add b int;" .. add_c,
    ("alter table t rename a to d; replace into t values (%s, 'y', 2, 'v'); alter table t rename d to a;"):format(
      schema.keys and 1 or "'n'"),
    triggers.drop .. random_writes(schema, 4) .. triggers.create,
  }
end

describe("a replica of a SQLite table after random statements and migrations", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function ask(sql, file)
    local ran <const> = helper.run_program { "sqlite3", ("%s/%s"):format(folder, file or "shop.db"), sql }
    assert.equal(0, ran.status, ran.err .. sql)
    return ran.out
  end

  for seed = tonumber(FIRST_SEED), tonumber(LAST_SEED) do
    for number, schema in ipairs(SCHEMAS) do
      it(("equals its source (schema %d, seed %d)"):format(number, seed), function()
        math.randomseed(seed, number)
        local history = create_sql(schema, "t") .. random_writes(schema, 12)
        ask(history)
        ask(create_sql({ key = schema.replica_key or schema.keys and schema.key or "id text primary key" }, "t"),
          "copy.db")
        workflow.succeed(folder, STEPS)
        for _ = 1, ROUNDS do
          local migration <const> = math.random(3) == 1 and "" or random_migration(schema, {
            create = ask "select sql || ';' from sqlite_schema where type = 'trigger'",
            drop = ask "select 'drop trigger ' || quote(name) || ';' from sqlite_schema where type = 'trigger'",
          })
          local sql <const> = random_writes(schema, math.random(0, 3)) .. migration
            .. random_writes(schema, math.random(0, 8))
          history = ("%s\n-- The workflow runs.\n%s"):format(history, sql)
          ask(sql)
          local ran <const> = workflow.run(folder, STEPS)
          assert.equal(0, ran.status, ran.err .. history)
          assert.is_nil(ran.err:find("workflow resync", 1, true), ran.err .. history)
          assert.equal(ask(ROWS), ask(ROWS, "copy.db"), history)
        end
      end)
    end
  end
end)
