-- Tests the initial copy of a table by postgres-changes, while the application changes the table.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local copies <const> = require "connectors.postgres-changes.initial_copy"
local core <const> = require "mycorrizal.core"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local postgres <const> = require "spec.support.postgres"
local replicas <const> = require "spec.support.postgres_replica"
local sources <const> = require "spec.support.postgres_changes"
local task <const> = require "mycorrizal.task"

describe("the initial copy of a table by postgres-changes", function()
  local server, source

  if postgres.why_not() then return pending(postgres.why_not()) end
  setup(function() server = postgres.start_logical() end)
  teardown(function() server:stop() end)
  before_each(function() source = sources.new(server) end)
  after_each(function() source:close() end)

  it("uses batches of similar size if small rows are followed by large ones", function()
    server:ask [[create table u (part text, id int, big text, primary key (id, part));
      alter table u alter big set storage external;
      insert into u select 'ä' || i % 2, i / 2, case when i > 3000 then repeat('x', 50000) end
        from generate_series(1, 3200) i]]
    local handle, most, count, last = source:open { tables = { "u" } }, 0, 0, ""
    while true do
      local batch = source.side.read(handle)
      if not batch then break end
      most = math.max(most, #batch:json())
      for row in batch:rows() do
        local key = ("%05d %s"):format(row.id, row.part)
        assert.is_true(last < key)
        count, last = count + 1, key
      end
    end
    assert.equal(3200, count)
    assert.is_true(most < 300000, ("a batch of %d bytes"):format(most))
  end)

  it("delivers a copied row before the changes that were made to it during the copy", function()
    server:ask [[create table u (id int primary key, n int, big text); alter table u alter big set storage external;
      insert into u select i, 0, repeat('x', 3000) from generate_series(1, 5) i]]
    local fault = core.fault
    finally(function() core.fault = fault end)
    function core.fault(name) -- runs between a chunk's snapshot and the WAL marker that follows it
      if name ~= "changes.piece" then return end
      core.fault = fault
      server:ask "update u set n = 1 where id = 1; update u set id = 22 where id = 2; delete from u where id = 3"
    end
    local seen = {}
    for i, line in ipairs(source:run { tables = { "u" } }) do
      local change = json.decode(line)
      seen[i] = ("%s %d %s %s"):format(change._op, change.id, change.n or "-", change.big and "whole" or "-")
    end
    assert.same({
      "copy 1 0 whole", "update 1 1 -", "copy 2 0 whole", "update 22 0 -", "copy 3 0 whole", "delete 3 - -",
      "copy 4 0 whole", "copy 5 0 whole",
    }, seen)
  end)

  it("delivers an update that the copied row already reflects, if a later workflow step filters rows", function()
    server:ask "insert into t select i, 'old' from generate_series(1, 20) i"
    local begin <const> = copies.begin_chunk
    finally(function() copies.begin_chunk = begin end)
    function copies.begin_chunk(...)
      copies.begin_chunk = begin
      server:ask "update t set name = 'new' where id = 1"
      return begin(...)
    end
    function source.context.selects_rows() return true end
    assert.equal('{"_op":"update","_table":"public.t","id":1,"name":"new"}', source:run()[1])
  end)

  -- Runs `sql` after the first chunk was selected, and checks that the records reproduce the table.
  local function assert_equal_despite(sql, options)
    local fault = core.fault
    finally(function() core.fault = fault end)
    function core.fault(name)
      if name ~= "changes.piece" then return end
      core.fault = fault
      server:ask(sql)
    end
    local rows = replicas.apply({}, assert(source:run(options)))
    assert.same(replicas.read(server, "t"), rows)
  end

  for name, sql in pairs {
    ["to a key in the range already copied"] = "update t set id = -1 where id = 40",
    ["twice"] = "update t set id = -1 where id = 40; update t set id = -2 where id = -1",
    ["and is then reused"] = [[update t set id = -1 where id = 40; update t set id = -2 where id = -1;
      update t set id = -1 where id = 39]],
    ["before the row is deleted"] = "update t set id = -1 where id = 40; delete from t where id = -1",
  } do
    it("preserves the TOAST value of a row that is not yet copied if its key changes " .. name, function()
      server:ask [[alter table t alter name set storage external;
        insert into t select i, repeat(i::text, 3000) from generate_series(1, 40) i]]
      assert_equal_despite(sql)
    end)
  end

  it("preserves the TOAST value of a column named _op when the row's key changes", function()
    server:ask [[alter table t add _op text; alter table t alter _op set storage external;
      insert into t select i, 'a', repeat('x', 3000) from generate_series(1, 40) i]]
    local fault = core.fault
    finally(function() core.fault = fault end)
    function core.fault(name)
      if name == "changes.piece" then server:ask "update t set id = -1 where id = 40" end
    end
    assert.equal(("x"):rep(3000), json.decode(source:run()[1])._op_)
  end)

  it("does not treat the INCLUDE columns of a primary key as key columns", function()
    server:ask [[alter table t drop constraint t_pkey, add primary key (id) include (name);
      insert into t select i, 'old' from generate_series(1, 5) i]]
    assert_equal_despite "update t set name = 'new'"
  end)

  it("copies a column that is added during the copy", function()
    server:ask "insert into t select i, 'old' from generate_series(1, 40) i"
    assert_equal_despite("alter table t add note text; update t set note = 'new'", { columns = "add" })
  end)

  -- Makes commits wait for a standby that never connects.
  local function hold_commits(is_held)
    server:ask(is_held and "alter system set synchronous_standby_names = 'nobody'"
      or "alter system reset synchronous_standby_names")
    server:ask "select pg_reload_conf()"
    if is_held then server:ask "checkpoint" end -- The checkpointer is the process that applies this setting.
  end

  -- Starts an update that is committed, but stays invisible while it waits for the standby.
  local function start_update()
    local update = task.start(server.ask, server, "update t set name = 'new' where id = 20")
    helper.wait_until("a commit that waits", 20, function()
      return server:ask "select count(*) from pg_stat_activity where wait_event = 'SyncRep'" == "1"
    end)
    return update
  end

  it("does not copy a stale row while a commit is not yet visible to other sessions", function()
    server:ask "insert into t select i, 'old' from generate_series(1, 20) i"
    local fault, begin, update = core.fault, copies.begin_chunk, nil
    finally(function()
      core.fault, copies.begin_chunk = fault, begin
      hold_commits(false)
    end)
    hold_commits(true)
    function core.fault(name) -- starts the update after the first chunk of 16 rows
      if name ~= "changes.piece" then return end
      core.fault = fault
      update = start_update()
    end
    function copies.begin_chunk(...) -- releases the commit once a chunk has had to wait for it
      local done, message, code = begin(...)
      if done == false then hold_commits(false) end
      return done, message, code
    end
    local lines = source:run()
    hold_commits(false)
    update:join()
    assert.equal('{"_op":"update","_table":"public.t","id":20,"name":"new"}', lines[1])
    assert.equal('{"_op":"copy","_table":"public.t","id":20,"name":"new"}', lines[#lines])
  end)

  it("does not overwrite a delivered update with a stale row after a restart", function()
    server:ask "insert into t select i, 'old' from generate_series(1, 20) i"
    finally(function() hold_commits(false) end)
    source.context.once = false
    local handle, names = source:open(), {}
    local function take()
      for row in assert(source:take(handle)):rows() do names[row.id] = row.name end
    end
    take() -- the first chunk has 16 rows
    local copied <const> = source.context.positions["copy public.t"]
    assert.is_nil(names[20])
    hold_commits(true)
    local update = start_update()
    while names[20] ~= "new" do take() end
    source:leave()

    source.context.positions["copy public.t"] = copied -- Simulate that the destination stored only the first chunk.
    handle = source:open()
    server:ask "set synchronous_commit = local; insert into t values (30, 'later')"
    while names[30] ~= "later" do take() end
    hold_commits(false)
    update:join()
    while not source.context.positions["copy public.t"].done do take() end
    assert.equal("new", names[20])
  end)

  it("delivers no copied rows that a truncate has removed", function()
    server:ask "insert into t select i, 'a' from generate_series(1, 5) i"
    local fault = core.fault
    finally(function() core.fault = fault end)
    function core.fault(name)
      if name ~= "changes.piece" then return end
      core.fault = fault
      server:ask "truncate t; insert into t values (3, 'b')"
    end
    assert.same({ '{"_op":"truncate","_table":"public.t",}', '{"_op":"insert","_table":"public.t","id":3,"name":"b"}' },
      source:run())
  end)
end)
