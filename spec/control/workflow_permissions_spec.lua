-- A workflow runs with the permissions of the user who published it, and no user can change the system's internal state
-- through the data API.

local helper <const> = require "spec.support.helper"
local sites <const> = require "spec.support.access"

describe("access control", function()
  local site, team

  local WORKFLOWS <const> = { "hypha:read:workflows", "hypha:manage:workflows/team*", "mycel:*:failed/team*" }
  local GENERATE <const> = "{ 'generate', count = 1, fields = { k = 'number' } }"
  local LOOKUP <const> = "{ 'enrich', by = 'k', from = { 'septum', septum = 'payroll' } }"
  local OUT <const> = "{ 'stream', stream = 'out' }"

  local function text(name, ...) return ("%s.lua\nreturn { %s }"):format(name, table.concat({ ... }, ", ")) end

  local function post(api, route, body)
    local status <const>, answer = api:ask("POST", route, body)
    return status, answer.detail or answer
  end

  local function publisher(name, ...) return site:user(name, WORKFLOWS[1], WORKFLOWS[2], WORKFLOWS[3], ...) end

  setup(function()
    site = sites.start()
    site:pulse("septum", "create", "payroll", "--hyphae", "1")
    site:pulse("put", "payroll", "ceo", "confidential")
    site:pulse("stream", "create", "ledger")
    site:pulse("stream", "publish", "ledger", "ledger.1", "confidential")
    site:start_daemon()
    team = publisher("team", "cytoplasm:write:out")
  end)
  teardown(function() site:close() end)

  describe("for a workflow", function()
    it("requires a permission for each source, lookup and destination, both to publish and for a dry run", function()
      for steps, permission in pairs {
        ["{ 'stream', stream = 'ledger' }, { 'trim' }, " .. OUT] = "cytoplasm:read:ledger",
        ["{ 'septum', septum = 'payroll', here = true }, " .. OUT] = "mycel:read:payroll",
        [GENERATE .. ", " .. LOOKUP .. ", " .. OUT] = "mycel:read:payroll",
        [GENERATE .. ", { 'septum', septum = 'payroll', key = 'k' }"] = "mycel:write:payroll",
        [GENERATE .. ", { 'stream', stream = 'ledger', here = true }"] = "cytoplasm:write:ledger",
      } do
        for _, where in ipairs { "doc = 'on the node'", "on = { site = 'a' }" } do
          for _, route in ipairs { "/definitions", "/definitions/try" } do
            local status <const>, message = post(team, route, { path = text("team", where, steps) })
            assert.equal(403, status, route .. where .. steps)
            assert.matches(permission, message, 1, true)
          end
        end
      end
    end)

    it("also applies to the lookups and external programs of a dry run with sample records", function()
      local viewer <const>, marker = site:user("guest", "hypha:read:workflows"), site.folder .. "/started"
      local function try(api, step)
        return post(api, "/definitions/try", { path = text("team", GENERATE, step, OUT), given = { { k = "ceo" } } })
      end
      assert.equal(200, (try(viewer, "{ 'trim' }")))
      assert.equal(403, (try(viewer, LOOKUP)))
      local status <const>, result = try(site:user("guest", "hypha:read:workflows", "mycel:read:payroll"), LOOKUP)
      assert.equal(200, status)
      assert.matches("confidential", require("mycorrizal.json").encode(result))
      local file <const> = helper.write(site.folder .. "/k.csv", "k\nceo")
      for _, step in ipairs {
        ("{ 'exec', command = { 'touch', '%s' } }"):format(marker),
        ("{ 'enrich', by = 'k', from = { 'file', path = '%s' } }"):format(file),
      } do
        assert.matches('requires workflows = { published = "any" }', select(2, try(team, step)), 1, true)
      end
      assert.is_nil(io.open(marker))
    end)

    it("denies a rollback to a version that needs permissions that the user lacks", function()
      local admin <const> = site.admin
      assert.equal(200, (post(admin, "/definitions", { path = text("team-back", GENERATE, LOOKUP, OUT) })))
      assert.equal(200, (post(team, "/definitions", { path = text("team-back", GENERATE, OUT) })))
      assert.equal(403, (post(team, "/definitions/team-back/rollback", "{}")))
      assert.equal(200, (post(admin, "/definitions/team-back/rollback", "{}")))
    end)

    it("refuses to run a definition that computes a different workflow name or stream name each time it "
      .. "is evaluated", function()
      for name, source in pairs {
        ["team-dice"] = GENERATE .. ", { 'stream', stream = 'dice' .. math.random(1 << 40) }",
        ["team-name"] = "name = 'team-name' .. math.random(1 << 40), " .. GENERATE .. ", " .. OUT,
      } do
        local gambler <const> = publisher("guest", "cytoplasm:write:*")
        local status <const>, result = post(gambler, "/definitions", { path = text(name, source) })
        assert.equal(200, status)
        assert.matches("must produce the same names", site:wait_for(result.name, "wrong").message)
      end
    end)

    it("stops a workflow whose source septum does not exist yet if a stream is created with that "
      .. "name instead", function()
      local body <const> = { path = text("team-late", "{ 'septum', septum = 'late' }", OUT) }
      assert.equal(200, (post(publisher("guest", "mycel:read:*", "cytoplasm:write:out"), "/definitions", body)))
      site:wait_for("team-late", "running") -- Its permissions have been checked, and it waits for the septum.
      site:pulse("stream", "create", "late")
      -- The error depends on whether the source or the periodic permission check sees the new stream first.
      local reasons <const> = { failed = "late is a stream", wrong = "does not have the permission mycel:read:late" }
      local row <const> = helper.wait_until("team-late to stop", 30, function()
        for _, each in ipairs(site:ask("workflow", "list", "--all")) do
          if each.name == "team-late" and reasons[each.state] then return each end
        end
      end, "100ms")
      assert.matches(reasons[row.state], row.message, 1, true)
    end)

    it("warns about inline secrets, and hides them from users who cannot change the workflow", function()
      local send <const> = "{ 'http-send', url = 'http://127.0.0.1:1/in?key=URLSECRET', token = 'BEARERSECRET' }"
      local file <const> = helper.write(site.folder .. "/inline.lua", ("return { %s, %s }"):format(GENERATE, send))
      local applied <const> = helper.pulse(site.node, { "workflow", "apply", file })
      assert.equal(0, applied.status)
      assert.matches("option token of step 'http%-send'.*option url of step", applied.err)
      assert.is_nil(applied.err:find "SECRET")
      local reader <const> = site:user("guest", "hypha:read:workflows")
      for route, field in pairs { ["/definitions/inline"] = "source", ["/definitions/inline/diff"] = "diff" } do
        assert.matches("key=***', token = '***'", select(2, reader:ask("GET", route))[field], 1, true)
        assert.matches("URLSECRET", select(2, site.admin:ask("GET", route))[field])
      end
    end)

    for name, where in pairs { ["team-node"] = "doc = 'on the node'", ["team-daemon"] = "on = { site = 'a' }" } do
      it("stops the workflow if its publisher loses a permission, "
        .. "until another user republishes it: " .. name, function()
        local body <const> = { path = text(name, where, "{ 'generate', rate = 20 }", OUT) }
        assert.equal(200, (post(publisher("guest", "cytoplasm:write:out"), "/definitions", body)))
        site:wait_for(name, "running")
        site:allow("guest", "hypha:read:workflows")
        assert.matches("does not have the permission cytoplasm:write:out", site:wait_for(name, "wrong").message)
        body["at-once"] = true
        assert.equal("changed", select(2, post(team, "/definitions", body)).what)
        site:wait_for(name, "running")
        assert.equal("unchanged", select(2, post(team, "/definitions", body)).what)
        site:pulse("workflow", "remove", name)
      end)
    end

    it("still runs a workflow that an earlier release published without a permission check, "
      .. "and `pulse doctor` reports it", function()
      local source <const> = ("return { %s, { 'septum', septum = 'payroll', key = 'k' } }"):format(GENERATE)
      site:pulse("-e", ([[mycel:septum("definitions"):put("old",
        { name = "old", file = "old.lua", source = %q, version = 1, time_ms = 1, author = "team" })]]):format(source))
      site:wait_for("old", "done")
      local function finding()
        for _, found in ipairs(site:ask "doctor") do
          if found.code == "workflow_permissions" then return found.finding end
        end
      end
      assert.matches("workflow old .* mycel:write:payroll", finding())
      site:pulse("workflow", "apply", helper.write(site.folder .. "/old.lua", source))
      assert.is_nil(finding())
    end)
  end)

  describe("for the system's internal septa and streams", function()
    local SEPTA <const> = { "definitions", "positions", "failed", "workflows", "_sessions", "_fleet" }

    it("rejects every workflow that writes to them, even if the node's owner publishes it", function()
      local steps <const> = { "{ 'stream', stream = 'workflow:orders:http' }", "{ 'stream', stream = 'to:septa:x' }" }
      for _, name in ipairs { "definitions\\0x", table.unpack(SEPTA) } do
        steps[#steps + 1] = ("{ 'septum', septum = '%s', key = 'k', here = true }"):format(name)
      end
      for _, step in ipairs(steps) do
        local file <const> = helper.write(site.folder .. "/own.lua", ("return { %s, %s }"):format(GENERATE, step))
        assert.matches("reserved for the system's own", helper.pulse(site.node, { "workflow", "apply", file }).err)
      end
    end)

    it("does not grant access through wildcard permissions", function()
      local wide <const> = site:user("guest", "*:*:*", "mycel:*:def*", "mycel:*:_*")
      for _, name in ipairs(SEPTA) do
        for _, request in ipairs {
          { "GET", "/values/%s" }, { "PUT", "/values/%s/k", "v" }, { "DELETE", "/values/%s/old" },
          { "DELETE", "/septa/%s" },
        } do
          assert.equal(403, (wide:ask(request[1], request[2]:format(name), request[3])), request[2] .. name)
        end
      end
      assert.equal(403, (wide:ask("GET", "/streams/workflow:orders:http/messages")))
      assert.equal(403, (wide:ask("POST", "/streams", { name = "positions" })))
      assert.equal(200, (wide:ask("GET", "/failed")))
      assert.equal(200, (wide:ask("POST", "/subjects/failed", "a subject is not a septum")))
    end)

    it("allows reads, but no writes, if a permission names the internal septum exactly", function()
      local exact <const> = site:user("guest", "mycel:*:definitions")
      assert.equal(200, (exact:ask("GET", "/values/definitions")))
      assert.equal(403, (exact:ask("PUT", "/values/definitions/k", "v")))
    end)

    it("also stops users from becoming candidates in the internal leader elections of workflows and of the "
      .. "control plane", function()
      local token <const> = helper.write(site.folder .. "/token", site:user("guest", "nodosum:write:*").credential)
      local port <const> = { socket = site:ask("members")[1].admin }
      for _, name in ipairs { "workflow.old", "fleet", "control.findings" } do
        assert.matches("permission denied", helper.pulse(port, { "--token", token, "campaign", name }).err)
      end
    end)
  end)
end)
