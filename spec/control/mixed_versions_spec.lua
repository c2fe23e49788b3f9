-- Tests daemons and control planes of adjacent versions. The older side sends the messages of version 0.1.0, which lack
-- later fields. No field may become required, no response may change its meaning, and a newer daemon must not depend on
-- a feature that an older control plane lacks.

local helper = require "spec.support.helper"
local control = require "spec.support.control"
local http = require "mycorrizal.http"
local json = require "mycorrizal.json"

local SOURCE <const> = [[return {
  on = { site = "berlin" },
  { "generate", count = 3, fields = { id = "number" } },
  { "file", connection = "log" },
}]]

describe("when daemons and the control plane run different versions,", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  it("an older daemon enrols with a newer control plane, and receives its workflows", function()
    local node, api, stop = control.start()
    local _ <close> = setmetatable({}, { __close = stop })
    api:sign_in()
    local _, invitation = api:ask("POST", "/daemons/invitations", { labels = "site=berlin" })
    local status, joined = api:ask("POST", "/daemons", { token = invitation.token, name = "old" })
    assert.equal(200, status)
    assert.equal(200, (api:ask("POST", "/definitions", { path = "gen.lua\n" .. SOURCE })))
    local function call(ticket, body)
      local found, answer = api:ask("POST", "/daemons/old/link", body, "-H", "Authorization: Bearer " .. ticket)
      assert.equal(200, found)
      return answer
    end
    local about = { version = "0.0.9", workflows = {}, memory = 9000000, disk_free = 1 << 30 }
    local told = call(joined.ticket, { hello = true, about = about })
    local gen = told.definitions.gen
    assert.same({ "gen", 1, "gen.lua", SOURCE }, { gen.name, gen.version, gen.file, gen.source })
    about.workflows[1] = { name = "gen", state = "running", version = 1, records = 3, written = 3, failed = 0, lag = 0 }
    assert.same(told.known, call(told.ticket, { hello = true, known = told.known, about = about }).known)
    local listed = json.decode(helper.pulse(node, { "daemon", "list", "--json" }).out)[1]
    assert.same({ "old", "connected", "0.0.9", true }, { listed.name, listed.state, listed.version, listed.is_older })
    assert.matches("older version that does not support remote requests",
      helper.pulse(node, { "daemon", "log", "old" }).err, 1, true)
  end)

  it("a daemon that uploads its copy of a workflow cannot restore a removed workflow or add a "
    .. "forged version", function()
    local node, api, stop = control.start()
    local _ <close> = setmetatable({}, { __close = stop })
    api:sign_in()
    local _, invitation = api:ask("POST", "/daemons/invitations", { labels = "site=berlin" })
    local _, joined = api:ask("POST", "/daemons", { token = invitation.token, name = "sly" })
    assert.equal(200, (api:ask("POST", "/definitions", { path = "gen.lua\n" .. SOURCE })))
    local function call(ticket, body)
      return api:ask("POST", "/daemons/sly/link", body, "-H", "Authorization: Bearer " .. ticket)
    end
    local _, told = call(joined.ticket, { hello = true, about = { workflows = {} } })
    local gen = told.definitions.gen
    gen.seal = told.seals.gen
    assert.equal(200, (api:ask("DELETE", "/definitions/gen")))
    assert.equal(200, (call(told.ticket, { gives = gen })))
    local _, after = call(told.ticket, { hello = true, about = { workflows = {} } })
    assert.same({}, after.definitions)
    gen.version = 9
    assert.equal(403, (call(told.ticket, { gives = gen })))
    assert.same({}, json.decode(helper.pulse(node, { "workflow", "published", "--json" }).out) or {})
  end)

  it("a newer daemon runs the workflows of an older control plane", function()
    local older <close> = assert(http.serve { listen = "127.0.0.1:0" })
    local asked, hold = {}, true
    local function answer(value)
      return { headers = { ["Content-Type"] = "application/json" }, body = json.encode(value) .. "\n" }
    end
    older:route("POST", "/api/v1/daemons", function(request)
      asked.name = json.decode(request.body).name
      return answer { ticket = "first" }
    end)
    older:route("POST", "/api/v1/daemons/:name/link", function(request)
      local said = json.decode(request.body)
      asked.ticket, asked.about = request.headers.authorization, said.about
      local gen = {
        name = "gen", file = "gen.lua", source = SOURCE, version = 1, time_ms = 1, on = { site = "berlin" },
      }
      if said.known ~= "one" then return answer { ticket = "second", known = "one", definitions = { gen = gen } } end
      helper.wait_until("the end of the test", 25, function() return not hold end)
      return answer { known = "one" }
    end)
    local config = helper.write(folder .. "/daemon.lua",
      ('return { connections = { log = { "file", path = "%s/out.jsonl" } } }'):format(folder))
    local daemon = helper.spawn({
      helper.build .. "/bin/mycorrizal", "daemon", "--name", "new", "--config", config, "--data", folder .. "/new.myco",
      "--control", "http://" .. older.address, "--token", "invitation",
    }, { log = folder .. "/new.log" })
    helper.wait_until("its records", 20, function()
      local file <close> = io.open(folder .. "/out.jsonl")
      return file and file:read "a" == '{"id":1}\n{"id":2}\n{"id":3}\n'
    end)
    helper.wait_until("its second call", 10, function() return asked.ticket == "Bearer second" end)
    assert.equal("new", asked.name)
    assert.is_string(asked.about.version)
    hold = false
    daemon:kill "sigterm"
    assert.equal(0, daemon:wait_end())
  end)
end)
