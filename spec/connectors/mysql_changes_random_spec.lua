-- A differential test of mysql-changes: random tables, DML and DDL, while the source is interrupted at random. Two
-- destinations lose different numbers of batches at each interruption, and both must equal the server in the end.
-- SPEC_SEED repeats a run, and SPEC_ROUNDS sets the number of runs.

local changes <const> = require "spec.support.mysql_changes"
local addresses <const> = require "connectors.mysql.connection_options"
local same <const> = require "mycorrizal.util.deep_equal"
local sessions <const> = require "connectors.mysql.session"
local resume_position <const> = require "mycorrizal.workflow.engine.resume_position"

local SEED <const> = tonumber(os.getenv "SPEC_SEED") or 43
local ROUNDS <const> = tonumber(os.getenv "SPEC_ROUNDS") or 1
local INTERRUPTIONS <const> = 14
local NAMES <const> = { "a", "b", "c" }
local TYPES <const> = { "int", "bigint unsigned", "varchar(9)", "char(5) character set latin1", "decimal(9)", "text" }

local function pick(list) return list[math.random(#list)] end

-- ── Random writes to the source ──

local function insert(name, count)
  local rows <const> = {}
  for i = 1, count do rows[i] = ("(%d, %d)"):format(math.random(400), math.random(9)) end
  return ("insert ignore into %s (id, n) values %s"):format(name, table.concat(rows, ", "))
end

local function create(name)
  return ("create table %s (id int %s, n %s); %s"):format(
    name, pick { "primary key", "primary key", "not null" }, pick(TYPES), insert(name, math.random(150)))
end

local function some_rows() return ("id %% %d = %d"):format(math.random(3, 20), math.random(0, 2)) end

local DML <const> = {
  function(name) return insert(name, math.random(60)) end,
  function(name) return ("update %s set n = %d where %s"):format(name, math.random(99), some_rows()) end,
  function(name) return ("update ignore %s set id = (id * 7 + 1) %% 400 where %s"):format(name, some_rows()) end,
  function(name) return ("delete from %s where %s"):format(name, some_rows()) end,
  function(name) return ("begin; delete from %s; rollback"):format(name) end,
  function(name)
    return ("begin; %s; update %s set n = 5 where %s; %s; commit"):format(
      insert(name, 40), name, some_rows(), insert(pick(NAMES), 40))
  end,
  function() return ("delete from parent where %s; %s"):format(some_rows(), insert("parent", 5)) end,
  function() return ("update ignore parent set id = id + 400 where %s"):format(some_rows()) end,
  function() return "insert ignore into child select id % 97, id from parent" end,
  function() return "insert ignore into tree select id, null, id from parent" end,
  function() return ("update ignore tree set up = id div 2 where %s"):format(some_rows()) end,
  function() return ("delete from tree where id = %d"):format(math.random(400)) end,
}

local DDL <const> = {
  function(name) return "truncate " .. name end,
  function(name) return ("drop table %s; %s"):format(name, create(name)) end,
  function(name) return ("%s; rename table %s to old, new to %s; drop table old"):format(create "new", name, name) end,
  function() return "rename table a to old, b to a, old to b" end,
  function(name) return ("alter table %s modify n %s"):format(name, pick(TYPES)) end,
  function(name) return ("alter table %s drop n; alter table %s add n int default 4 first"):format(name, name) end,
  function(name)
    return ("alter table %s add x%d int %s"):format(name, math.random(1 << 30), pick { "", "default 7", "as (id + 1)" })
  end,
  function(name) return ("alter table %s add index (id); flush logs"):format(name) end,
  function()
    return ([[alter table tree drop foreign key to_parent; alter table tree add constraint to_parent foreign key (n)
      references parent (id) on update cascade on delete %s]]):format(pick { "cascade", "set null" })
  end,
}

-- Runs random statements. DDL is left out while the copy of a keyless table holds a snapshot, because it would block.
local function work(session, has_snapshot)
  local statements <const> = {}
  for i = 1, math.random(6) do
    statements[i] = pick(math.random(6) == 1 and not has_snapshot and DDL or DML)(pick(NAMES))
  end
  local done <const>, failed <const> = session:execute(table.concat(statements, "; "))
  assert(done, not done and failed.message)
end

-- ── The workflow ──

local function new_edge() return { replica = changes.replica(), written = {}, pending = {}, stops = {} } end

local function store(edge, count)
  for i = 1, count do
    local batch <const> = edge.pending[i]
    assert(same(batch.from, edge.written.changes), "a batch does not begin at the destination's position")
    edge.replica:apply(batch.lines, batch.schemas)
    edge.written.changes = batch.to
  end
  edge.pending = {}
end

local function run(session, source, edges, batches)
  for _, edge in ipairs(edges) do edge.ahead = {} end
  source.context.positions, source.context.stops = resume_position.find_resume_positions(edges, source.side.before)
  source.context.batch_size = pick { 300, 1000, 5000 }
  assert(source:open())
  for _ = 1, batches or math.maxinteger do
    local from <const> = source.context.positions.changes
    local lines, to = source:take()
    if not lines then
      assert(not to, to)
      break
    end
    assert(not from or source.side.before(from, to), "the position does not advance")
    for name in table.concat(lines):gmatch '"_op":"copy","_table":"([^"]+)"' do
      assert(source.side.copy_states(source.handle)[name] ~= "done", "a table that is being copied counts as done")
    end
    for _, edge in ipairs(edges) do
      if not edge.ahead.changes then
        table.insert(edge.pending, { from = from, to = to, lines = lines,
          schemas = source.side.schemas(source.handle) })
      elseif not source.side.before(to, edge.ahead.changes) then
        edge.ahead.changes = nil
      end
    end
    if batches and math.random(6) == 1 then work(session, source.handle.snapshot ~= nil) end
  end
  source:close()
  for _, edge in ipairs(edges) do store(edge, math.random(batches and 0 or #edge.pending, #edge.pending)) end
end

local BUSTED <const> = { describe = describe, pending = pending, setup = setup, teardown = teardown }

changes.each_engine(BUSTED, "mysql-changes with random changes and interruptions", function(get_server)
  for run_number = 0, 2 * ROUNDS - 1 do
    local seed <const>, repeats_actions <const> = SEED + run_number // 2, run_number % 2 == 1
    it(("makes both destinations equal the source, with cascades sent as %s (seed %d)"):format(
        repeats_actions and "records" or "copies", seed), function()
      math.randomseed(seed)
      local server <const>, edges <const> = get_server():fresh(), { new_edge(), new_edge() }
      server:ask(([[%s; %s; %s; create table parent (id int primary key, n int); %s;
        create table child (id int %s, n int, foreign key (n) references parent (id) on update cascade on delete %s);
        insert ignore into child select id %% 97, id from parent]]):format(create "a", create "b", create "c",
        insert("parent", 60), pick { "primary key", "not null" }, pick { "cascade", "set null" }))
      server:ask [[create table tree (id int primary key, up int, n int,
          foreign key (up) references tree (id) on delete cascade,
          constraint to_parent foreign key (n) references parent (id) on update cascade on delete cascade);
        insert into tree select id, null, id from parent]]
      local source <close> = changes.new(server)
      source.context.linked = function()
        return { { kind = repeats_actions and "sqlite" or "file", options = { changes = true }, after = {} } }
      end
      local session <const> = assert(sessions.open(assert(addresses.read(source.options, source.context)), true))
      finally(function() session:close() end)
      assert(session:execute "set wait_timeout = 3600")
      for round = 1, INTERRUPTIONS do
        work(session)
        local is_complete <const> = round % (INTERRUPTIONS // 2) == 0
        run(session, source, edges, not is_complete and math.random(25) or nil)
        for _, name in ipairs(is_complete and { "a", "b", "c", "parent", "child", "tree" } or {}) do
          for _, edge in ipairs(edges) do
            assert.equal("", edge.replica:differences(server, name), ("%s after %d rounds"):format(name, round))
          end
        end
      end
    end)
  end
end, changes.CHOSEN_ENGINES)
