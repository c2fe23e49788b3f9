-- Every API call must validate its option names. A call that ignored a misspelt condition could overwrite data.
local core = require "mycorrizal.core"
local helper = require "spec.support.helper"

-- The classes whose methods are searched for an options parameter.
local OWNERS <const> = {
  Mycel = true, Septum = true, Transaction = true, Cytoplasm = true, Message = true, Stream = true, Consumer = true,
  Nodosum = true, Barrier = true, Hypha = true, Jobs = true, Server = true,
}
-- These calls are exempt. C validates the options of a septum or stream, and publish() covers publish_delayed().
local APART <const> = {
  ["Mycel.septum"] = true, ["Mycel.alter"] = true, ["Cytoplasm.stream"] = true, ["Cytoplasm.publish_delayed"] = true,
}

local function calls_in(path, found)
  for line in io.lines(path) do
    local owner, name, params = line:match("^%s*function (%u%w*)[:.]([%w_]+)(%b())")
    if OWNERS[owner] and (params:find("options", 1, true) or params:find("what", 1, true)) then
      found[owner .. "." .. name] = not APART[owner .. "." .. name] or nil
    end
  end
end

describe("every Lua API call", function()
  local folder, node, said, report, server
  local septum, stream, consumer, barrier, message

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = assert(node.mycel:septum("calls", { kind = "durable" }))
    stream = assert(node.cytoplasm:stream("kept", { replicas = 1 }))
    consumer = assert(stream:consume("readers"))
    barrier = node.nodosum:barrier("alone", 1)
    server = assert(require("mycorrizal.http").serve { listen = "127.0.0.1:0" })
    node.cytoplasm:subscribe("ask", function(msg) message = msg return "yes" end)
    assert(node.cytoplasm:request("ask", "?"))
  end)

  teardown(function()
    server:close()
    node:close()
    helper.remove(folder)
  end)

  before_each(function()
    said, report = {}, core.report
    core.report = function(text) said[#said + 1] = text end
  end)

  after_each(function() core.report = report end)

  local function close(object) if type(object) == "table" and object.close then object:close() end end
  local function nothing() end
  -- Each entry has a function that makes the call with given options, and a misspelling of an option that would change
  -- the call's behaviour.
  local CALLS <const> = {
    ["Mycel.backup_check"] = { function(o) node.mycel:backup_check(o) end, "everythin" },
    ["Mycel.backup_now"] = { function(o) node.mycel:backup_now(o) end, "ful" },
    ["Mycel.accept_loss"] = { function(o) o.septum, o.dry_run = "calls", true node.mycel:accept_loss(o) end, "hyphe" },
    ["Mycel.delete_septum"] = { function(o) node.mycel:delete_septum("none", o) end },
    ["Cytoplasm.delete_stream"] = { function(o) node.cytoplasm:delete_stream("none", o) end },
    ["Septum.put"] = { function(o) septum:put("a", 1, o) end, "ifabsent" },
    ["Septum.put_bytes"] = { function(o) septum:put_bytes("a", "1", o) end, "if_vrsion" },
    ["Septum.put_changed"] = { function(o) septum:put_changed("a", "1", o) end, "keepttl" },
    ["Septum.get"] = { function(o) septum:get("a", o) end, "fnce" },
    ["Septum.get_bytes"] = { function(o) septum:get_bytes("a", o) end, "fences" },
    ["Septum.del"] = { function(o) septum:del("a", o) end, "ifVersion" },
    ["Septum.update"] = { function(o) septum:update("a", function() return 1 end, o) end, "tll" },
    ["Septum.count"] = { function(o) septum:count("a", o) end },
    ["Septum.page"] = { function(o) septum:page("a", nil, o) end },
    ["Septum.scan"] = { function(o) septum:scan("a", o)() end },
    ["Septum.incr"] = { function(o) septum:incr("n", 1, o) end, "initail" },
    ["Septum.append"] = { function(o) septum:append("b", "1", o) end, "ifpresent" },
    ["Septum.touch"] = { function(o) septum:touch("a", 10, o) end, "fenc" },
    ["Septum.expire"] = { function(o) septum:expire("a", 10, o) end, "if-version" },
    ["Septum.swap"] = { function(o) septum:swap("a", 1, o) end, "if_abset" },
    ["Septum.take"] = { function(o) septum:take("a", o) end, "if_verson" },
    ["Septum.process"] = { function(o) septum:process("a", "none", nil, o) end, "fense" },
    ["Septum.get_many"] = { function(o) septum:get_many({ "a" }, o) end, "fense" },
    ["Septum.put_many"] = { function(o) septum:put_many({ a = "1" }, o) end, "rwa" },
    ["Septum.del_many"] = { function(o) septum:del_many({ "a" }, o) end, "fense" },
    ["Septum.commit"] = { function(o) septum:commit({ { "put", "a", 1 } }, o) end, "fense" },
    ["Septum.transaction"] = { function(o) septum:transaction("a", nothing, o) end, "fense" },
    ["Septum.watch"] = { function(o) close(septum:watch("a", nothing, o)) end, "form" },
    ["Septum.loader"] = { function(o) close(septum:loader(nothing, o)) end, "tll" },
    ["Septum.write_behind"] = { function(o) close(septum:write_behind("w", nothing, o)) end, "prefx" },
    ["Transaction.put"] = { function(o)
      septum:transaction("a", function(tx) tx:put("a", 1, o) end)
    end, "keep_tll" },
    ["Transaction.del"] = { function(o) septum:transaction("a", function(tx) tx:del("a", o) end) end, "ifversion" },
    ["Transaction.publish"] = { function(o)
      septum:transaction("a", function(tx) tx:publish("s", 1, o) end)
    end, "dealy" },
    ["Transaction.push"] = { function(o) septum:transaction("a", function(tx) tx:push("q", 1, o) end) end, "uniqe" },
    ["Cytoplasm.subscribe"] = { function(o) close(node.cytoplasm:subscribe("s", nothing, o)) end, "quue" },
    ["Cytoplasm.publish"] = { function(o) node.cytoplasm:publish("s", 1, o) end, "dealy" },
    ["Cytoplasm.gather"] = { function(o) o.count = 1 node.cytoplasm:gather("ask", 1, o) end, "header" },
    ["Cytoplasm.request"] = { function(o) node.cytoplasm:request("ask", 1, o) end, "haeders" },
    ["Cytoplasm.flush"] = { function(o) node.cytoplasm:flush(o) end },
    ["Cytoplasm.cron"] = { function(o) node.cytoplasm:cron("c", "0 3 * * *", "s", o) end, "mised" },
    ["Message.respond"] = { function(o) message:respond(1, o) end, "headrs" },
    ["Stream.publish"] = { function(o) stream:publish("s", 1, o) end, "ifnext" },
    ["Stream.publish_many"] = { function(o) stream:publish_many({ { "s", 1 } }, o) end, "if_nxt" },
    ["Stream.publish_sequenced"] = { function(o)
      stream:publish_sequenced("p", 0, { { number = 1, subject = "s", data = 1 } }, o)
    end, "up_to" },
    ["Stream.read"] = { function(o) stream:read(o) end, "partiton" },
    ["Stream.consume"] = { function(o) close(stream:consume("others", o)) end, "deadletters" },
    ["Stream.ack"] = { function(o) stream:ack("readers", 1, "extend", o) end, "partiton" },
    ["Consumer.fetch"] = { function(o) o.wait = 0.001 consumer:fetch(1, o) end },
    ["Nodosum.campaign"] = { function(o) close(node.nodosum:campaign("d", {}, o)) end },
    ["Nodosum.transfer_leader"] = { function(o) node.nodosum:transfer_leader("nothing", "nobody", o) end },
    ["Nodosum.lock"] = { function(o) close(node.nodosum:lock("l", o)) end, "onlost" },
    ["Nodosum.semaphore"] = { function(o) close(node.nodosum:semaphore("m", 2, o)) end, "on_lots" },
    ["Nodosum.sync"] = { function(o) node.nodosum:sync(o) end },
    ["Nodosum.activate_features"] = { function(o) node.nodosum:activate_features(o) end },
    ["Nodosum.set_lease"] = { function(o) node.nodosum:set_lease("300ms", o) end },
    ["Nodosum.remove"] = { function(o) node.nodosum:remove("nobody", o) end },
    ["Nodosum.drain"] = { function(o) node.nodosum:drain("nobody", o) end },
    ["Nodosum.members"] = { function(o) node.nodosum:members(o) end, "linearisable" },
    ["Nodosum.leaders"] = { function(o) node.nodosum:leaders(o) end, "linearizble" },
    ["Nodosum.apply_policy"] = { function(o) node.nodosum:apply_policy("nothing", "n", "", o) end },
    ["Nodosum.rollback_policy"] = { function(o) o.failed = 99 node.nodosum:rollback_policy("authz", o) end, "faild" },
    ["Barrier.enter"] = { function(o) barrier:enter(o) end },
    ["Barrier.leave"] = { function(o) barrier:leave(o) end },
    ["Hypha.trace"] = { function(o) o.subject = "s" node.hypha:trace(o) end },
    ["Hypha.advertise"] = { function(o) o.port = 1 close(node.hypha:advertise("v", o)) end, "tag" },
    ["Hypha.lookup"] = { function(o) node.hypha:lookup("v", o) end, "tags" },
    ["Hypha.services"] = { function(o) node.hypha:services("v", o) end, "tga" },
    ["Hypha.watch_services"] = { function(o) close(node.hypha:watch_services("v", nothing, o)) end, "tags" },
    ["Hypha.events"] = { function(o) node.hypha:events(o) end },
    ["Jobs.work"] = { function(o) close(node.jobs:work("q", o, nothing)) end },
    ["Jobs.push"] = { function(o) node.jobs:push("later", 1, o) end, "uniqe" },
    ["Jobs.cron"] = { function(o) node.jobs:cron("j", "0 3 * * *", "later", o) end, "mised" },
    ["Server.route"] = { function(o) server:route("GET", "/" .. next(o), o, nothing) end },
  }

  it("that takes options is listed in this spec's CALLS table", function()
    local FILES <const> = "ls lua/mycorrizal/*.lua modules/http/lua/mycorrizal/http.lua; for directory in "
      .. "access cytoplasm hypha jobs mycel node nodosum stream; do ls lua/mycorrizal/$directory/*.lua; done"
    local found = {}
    for name in assert(io.popen(FILES)):lines() do calls_in(name, found) end
    for name in pairs(found) do assert.is_table(CALLS[name], name .. " takes options, and is not tried") end
    for name in pairs(CALLS) do assert.is_true(found[name], name .. " is none") end
  end)

  it("logs an unknown option with the caller's file and line", function()
    for name, call in pairs(CALLS) do
      said = {}
      call[1] { zzzzzz = true }
      assert.matches("calls_spec%.lua:%d+: .* has no option zzzzzz", said[1], nil, nil, name)
    end
  end)

  it("rejects a misspelt option that would change its behaviour", function()
    for name, call in pairs(CALLS) do
      if call[2] then
        local ok, raised = pcall(call[1], { [call[2]] = 1 })
        assert.is_false(ok, name .. " takes " .. call[2])
        assert.matches("calls_spec%.lua:%d+: .* has no option .*: did you mean [%w_]+%?", raised)
      end
    end
  end)

  it("rejects a misspelt name, including the options of http.serve and the callbacks of an election", function()
    local ok, raised = pcall(require("mycorrizal.http").serve, { listen = "127.0.0.1:0", client = "ca.pem" })
    assert.is_false(ok)
    assert.matches("did you mean clients%?", raised)
    ok, raised = pcall(node.nodosum.campaign, node.nodosum, "d", { onlost = nothing })
    assert.is_false(ok)
    assert.matches("did you mean on_lost%?", raised)
  end)
end)
