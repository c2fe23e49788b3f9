-- Single-instance workflows on real daemons. Would catch: a workflow that restarts from the beginning or leaves records
-- behind when it moves, and a daemon that keeps running a workflow that another daemon has taken over.

local fleets = require "spec.support.fleet"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local uv = require "luv"

describe("a workflow that only one daemon may run", function()
  local fleet

  local function ids(name)
    local found = {}
    for id in fleet:written(name):gmatch '"id":(%d+)' do found[#found + 1] = math.tointeger(tonumber(id)) end
    return found
  end

  local function grows(name)
    local before = #ids(name)
    helper.wait_until("records of " .. name, 20, function() return #ids(name) > before end)
  end

  before_each(function()
    fleet = fleets.new()
    local token = fleet:pulse("daemon", "invite", "--labels", "site=berlin", "--uses", "2"):match "%x+"
    fleet:start_daemon("d1", token)
    fleet:apply("made", [[return { on = { site = "berlin" },
      { "generate", rate = 200, fields = { id = "number" } }, { "file", connection = "out" } }]])
    grows "d1"
    fleet:start_daemon("d2", token)
  end)
  after_each(function() fleet:close() end)

  it("continues where it stopped when it moves to another daemon and back", function()
    local function first_ms()
      local known = fleet:ask("workflow", "positions", "made")
      return known[1] and known[#known].time_ms
    end
    local began_ms = helper.wait_until("the first recorded position", 20, first_ms)
    for _, name in ipairs { "d2", "d1", "d2" } do
      fleet:pulse("workflow", "move", "made", name)
      grows(name)
    end
    assert.equal(began_ms, first_ms())
    fleet:pulse("workflow", "remove", "made")
    helper.wait_until("the daemon to release the workflow", 20, function()
      return fleet:pulse("get", "_fleet", "workflow made"):find '"has_left":true'
    end)
    local all = table.move(ids "d2", 1, #ids "d2", #ids "d1" + 1, ids "d1")
    table.sort(all)
    for i, id in ipairs(all) do assert.equal(i, id) end
  end)

  it("runs where the assignment policy places it, and the policy can be previewed", function()
    local file = helper.write(fleet.folder .. "/last.lua", [[return {
      kind = "assignment", doc = "The last by name.",
      assign = function(world) return world.daemons[#world.daemons].id end,
      examples = { { given = { workflow = "w", daemons = { { id = "a" }, { id = "b" } } }, expect = "b" } },
    }]])
    assert.same({ { workflow = "made", daemon = "d1", ["would be"] = "d2" } }, fleet:ask("policy", "try", file))
    fleet:pulse("policy", "apply", file)
    grows "d2"
    assert.same({}, fleet:ask("policy", "try", file))
  end)

  it("delivers its buffered records before it moves to another daemon", function()
    fleet:apply("hooks", [[return { on = { site = "berlin" },
      { "http", connection = "hooks" }, { "file", connection = "late" } }]])
    local from = helper.wait_until("an address", 20, function()
      for name in pairs(fleet.daemons) do
        if fleet:log_of(name):find "listening on http" then return name end
      end
    end)
    local address = fleet:says(from, "listening on (http://%S+)")
    for i = 1, 3 do helper.run_program { "curl", "-sS", "--data", ('{"id":%d}'):format(i), address } end
    local to = from == "d1" and "d2" or "d1"
    assert.matches("as soon as daemon " .. from, fleet:pulse("workflow", "move", "hooks", to))
    helper.wait_until("the old daemon to stop listening", 20, function()
      return helper.run_program { "curl", "-sS", "--data", '{"id":4}', address }.status ~= 0
    end)
    assert.is_nil(fleet:log_of(to):find "listening on http")
    assert(uv.fs_mkdir(fleet.folder .. "/late", 448))
    fleet:says(to, "listening on http")
    assert.same({ 1, 2, 3 }, ids("late/" .. from))
  end)

  for _, is_away in ipairs { false, true } do
    it("loses no record in a forced move from a daemon that is " .. (is_away and "offline" or "online"), function()
      local shop <const> = fleet.folder .. "/shop.db"
      helper.run_program { "sqlite3", shop, "create table orders (id int)" }
      fleet:pulse("workflow", "remove", "made")
      fleet:apply("shop", [[return { on = { site = "berlin" },
        { "http", connection = "hooks" }, { "sqlite", connection = "shop", table = "orders", patience = 0.1 } }]])
      local from = helper.wait_until("an address", 60, function()
        for name in pairs(fleet.daemons) do
          if fleet:log_of(name):find "shop: http: listening" then return name end
        end
      end)
      local to, last = from == "d1" and "d2" or "d1", 0
      local function send(daemon, count)
        for _ = 1, count do
          last = last + 1
          helper.wait_until("somebody who takes it", 60, function() -- the port changes when the workflow restarts
            local address = fleet:log_of(daemon):match ".*shop: http: listening on (http://%S+)"
            if not address then return false end
            local ran = helper.run_program { "curl", "-sSf", "--data", ('{"id":%d}'):format(last), address }
            assert.is_true(ran.status == 0 or ran.status == 7, ran.err) -- 7: connection refused
            return ran.status == 0
          end)
        end
      end
      local function arrived()
        local sql <const> = "select group_concat(id) from (select id from orders order by id)"
        return (helper.run_program({ "sqlite3", shop, sql }).out:gsub("%s", ""))
      end
      send(from, 2)
      helper.wait_until("the first records", 20, function() return arrived() == "1,2" end)
      -- Locks the database to block the workflow.
      local lock <const> = helper.spawn({ "sqlite3", shop }, { talk = true })
      lock:write "begin immediate; select 'held';\n"
      helper.wait_until("the lock", 10, function() return lock.out:find "held" end)
      send(from, 3)
      if is_away then fleet:kill(from) end
      fleet:pulse("workflow", "move", "shop", to, "--force")
      lock:write "rollback;\n"
      lock:hang_up()
      lock:wait_end()
      send(to, 2)
      if is_away then fleet:start_daemon(from) end
      helper.wait_until("each record to arrive once", 60, function() return arrived() == "1,2,3,4,5,6,7" end)
      helper.wait_until("the workflow to leave the old daemon", 20, function()
        return not fleet:pulse("daemon", "show", from):find "shop"
      end)
      assert.equal("1,2,3,4,5,6,7", arrived())
    end)
  end

  it("restarts from the beginning after pulse workflow restart --from start", function()
    local first_file <const> = assert(uv.fs_open(fleet.folder .. "/d1.out", "r", 0))
    finally(function() uv.fs_close(first_file) end)
    fleet:pulse("workflow", "restart", "made", "--from", "start", "--yes")
    helper.wait_until("a new output file", 20, function()
      return uv.fs_fstat(first_file).nlink == 0 and fleet:written "d1":find '^{"id":1}\n'
    end)
  end)

  it("is moved away from a revoked daemon", function()
    fleet:kill "d1"
    fleet:pulse("daemon", "revoke", "d1")
    grows "d2"
    assert.matches("from d1 to d2", fleet:pulse("events", "--kind", "workflow.moved"))
  end)
end)

describe("a failed record of a single-instance workflow", function()
  local fleet, token

  local function ask(sql)
    local ran = helper.run_program { "sqlite3", "-cmd", ".timeout 9000", fleet.folder .. "/shop.db", sql }
    assert.equal("", ran.err)
    return (ran.out:gsub("\n", " "))
  end

  -- Starts a daemon that dies, as with kill -9, when it reaches this fault point.
  local function start_doomed(name, point)
    uv.os_setenv("MYCO_DIE_AT", point)
    fleet:start_daemon(name, token, "remote = { records = true },")
    uv.os_unsetenv "MYCO_DIE_AT"
  end

  local function revive(name)
    assert.equal(137, fleet.daemons[name]:wait_end())
    fleet:start_daemon(name, nil, "remote = { records = true },")
  end

  before_each(function()
    fleet = fleets.new()
    ask "create table orders (id int primary key, name text check (length(name) < 5))"
    token = fleet:pulse("daemon", "invite", "--labels", "site=berlin", "--uses", "2"):match "%x+"
    start_doomed("d1", "failures.brought:1") -- dies after it has copied the failed records to the cluster
    fleet:apply("orders", [[return { on = { site = "berlin" }, { "http", connection = "hooks" },
      { "sqlite", connection = "shop", table = "orders", key = "id", failures = "keep" } }]])
    fleet:says("d1", "listening on http")
    start_doomed("d2", "failures.taken:1") -- dies after it has fetched the failed records from the cluster
  end)
  after_each(function() fleet:close() end)

  local function send(daemon, ...)
    local address = fleet:says(daemon, ".*listening on (http://%S+)")
    for _, name in ipairs { ... } do
      local ran = helper.run_program { "curl", "-sSf", "--data", ('{"id":7,"name":"%s"}'):format(name), address }
      assert.equal(0, ran.status, ran.err)
    end
  end

  -- Returns the names of the failed records on a daemon, in order.
  local function failed(daemon)
    local names = {}
    for i, record in ipairs(fleet:ask("failed", "list", "--daemon", daemon)) do
      names[i] = json.decode(record.record).name
    end
    return table.concat(names, " ")
  end

  local function wait_for(daemon, names)
    helper.wait_until(("%s has '%s'"):format(daemon, names), 30, function() return failed(daemon) == names end)
  end

  local function repair(daemon, name)
    local first = fleet:ask("failed", "list", "--daemon", daemon)[1]
    fleet:pulse("failed", "edit", first.key, ('{"id":7,"name":"%s"}'):format(name), "--daemon", daemon)
    fleet:pulse("failed", "retry", "--all", "--daemon", daemon)
    wait_for(daemon, "")
  end

  it("moves with the workflow to another daemon, and still blocks later records with the same key", function()
    send("d1", "a", "too long", "b")
    wait_for("d1", "too long b")
    fleet:pulse("workflow", "move", "orders", "d2")
    revive "d1"
    revive "d2"
    send("d2", "c")
    wait_for("d2", "too long b c")
    assert.equal("", failed "d1")
    assert.equal("7|a ", ask "select * from orders")
    ask "create table seen (name text)"
    ask "create trigger t after update on orders begin insert into seen values (new.name); end"
    repair("d2", "new")
    assert.equal("new b c ", ask "select * from seen")
  end)

  it("reaches the new daemon after a forced move, once the previous daemon is back online", function()
    send("d1", "a", "too long")
    wait_for("d1", "too long")
    fleet:kill "d1"
    fleet:pulse("workflow", "move", "orders", "d2", "--force")
    fleet:says("d2", "listening on http")
    fleet:start_daemon("d1", nil, "remote = { records = true },")
    revive "d2"
    wait_for("d2", "too long")
    wait_for("d1", "")
    repair("d2", "new")
    assert.equal("7|new ", ask "select * from orders")
  end)
end)
