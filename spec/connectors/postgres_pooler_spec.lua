-- Tests the postgres connector behind a real PgBouncer in transaction mode.

local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local pgbouncer <const> = require "spec.support.pgbouncer"
local postgres <const> = require "spec.support.postgres"
local workflow <const> = require "spec.support.workflow_once"

local SESSION_STATE <const> = [[select name, setting from pg_settings where name <> 'application_name' order by name;
  select relname from pg_class where relpersistence = 't']]
-- With these settings, PgBouncer resets the server connection's session state after every transaction.
local FORGETFUL <const> = "server_reset_query = discard all\nserver_reset_query_always = 1"

describe("the postgres connector behind PgBouncer", function()
  local server, folder
  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function()
    server = postgres.start_logical()
    server:ask [[alter database mycorrizal set bytea_output = escape; alter database mycorrizal set datestyle = german;
      alter database mycorrizal set timezone = 'Asia/Tokyo';
      alter database mycorrizal set standard_conforming_strings = off]]
  end)
  teardown(function() server:stop() end)
  before_each(function()
    folder = helper.new_folder()
    server:ask [[drop schema public cascade; create schema public;
      create table t (id int primary key, at timestamptz, data bytea); create table copy (like t including all);
      insert into t values (1, '2026-01-02 03:04:05Z', 'abc')]]
  end)
  after_each(function() helper.remove(folder) end)

  for name, settings in pairs { ["a shared connection"] = "", ["a reset connection"] = FORGETFUL } do
    it("reads, looks up and upserts rows, and leaves no session state, with " .. name, function()
      local pool <close> = pgbouncer.start(server, settings)
      local before <const> = pool:ask(SESSION_STATE)
      local out <const> = workflow.succeed(folder, ([[
        { "postgres", url = URL, table = "t", name = "read" },
        { "postgres", url = URL, table = "copy", key = "id", after = "read" },
        { "keep", fields = { "id" }, after = "read" },
        { "enrich", from = { "postgres", url = URL, table = "t" }, key = "id", by = "id", fields = { "at", "data" } },
        { "stdout" }]]):gsub("URL", ("%q"):format(pool.url)))
      assert.equal('{"id":1,"at":"2026-01-02T03:04:05Z","data":"YWJj"}\n', out)
      assert.equal(server:ask "table t", server:ask "table copy")
      assert.equal(before, pool:ask(SESSION_STATE))
      pool:ask "insert into t values (2)"
    end)

    it("applies changes, and fails only a rejected row without retrying the batch, with " .. name, function()
      local pool <close> = pgbouncer.start(server, settings)
      local before <const> = pool:ask(SESSION_STATE)
      server:ask "alter table copy add check (id < 10)"
      local destination <const> = assert(connector.destination("postgres",
        { url = pool.url, table = "copy", key = "id", failures = "keep", home = [[it's a\]] }))
      finally(function() destination:close() end)
      assert(destination:positions())
      assert(destination:write({ { _op = "truncate" }, { _op = "insert", id = 1 }, { id = 2 } }, nil, 1))
      assert(destination:write({ { _op = "delete", id = 1 } }, 1, 2))
      assert(destination:write({ { id = 3 }, { id = 11 }, { id = 4 } }, 2, 3))
      -- A batch with this position was already stored, so this write must be ignored.
      assert(destination:write({ { id = 5 } }, 2, 3))
      assert.equal(1, #destination.kept)
      assert.equal("2\n3\n4", server:ask "select id from copy order by id")
      assert.equal(before, pool:ask(SESSION_STATE))
    end)
  end

  it("leaves no session state in the pool if postgres-changes connects through it by mistake", function()
    local pool <close> = pgbouncer.start(server)
    finally(function() server:drop_slots() end)
    local before <const> = pool:ask(SESSION_STATE)
    workflow.run(folder, ('{ "postgres-changes", url = %q, tables = { "t" } }, { "stdout" }'):format(pool.url))
    assert.equal(before, pool:ask(SESSION_STATE))
  end)

  it("runs a source's query in a read-only transaction", function()
    local pool <close> = pgbouncer.start(server)
    server:ask "create sequence s"
    local ran <const> = workflow.run(folder,
      ([[{ "postgres", url = %q, query = "select nextval('s') id", key = "id" }, { "stdout" }]]):format(pool.url))
    assert.matches("read-only transaction", ran.err, 1, true)
    assert.equal("1", pool:ask "select nextval('s')")
  end)
end)
