-- Checks that pagination repeats and skips no row, that search and sorting apply across pages, that daemon metrics are
-- updated while a client watches them, and that the metrics history is recorded without a client.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local control = require "spec.support.control"
local fleets = require "spec.support.fleet"
local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local list = require "control.pagination"

describe("the pagination of API lists", function()
  local rows = {}
  for i = 1, 25 do
    rows[i] = { name = ("w%02d"):format(i), state = i % 5 == 0 and "failed" or "running", rate = i % 4,
      labels = { site = i > 20 and "berlin" or "porto" } }
  end

  local function names(query)
    local found = {}
    for _, row in ipairs(assert(list.select_page(rows, "name", query)).items) do found[#found + 1] = row.name end
    return table.concat(found, " ")
  end

  it("returns each row once across pages, in any sort order", function()
    for _, sort in ipairs { "", "name", "-rate", "state", "-name", "none" } do
      local seen, count, after = {}, 0, nil
      repeat
        local page = assert(list.select_page(rows, "name", { limit = "7", sort = sort, after = after }))
        for _, row in ipairs(page.items) do seen[row.name], count = true, count + 1 end
        after = page.next
      until not after
      assert.equal(25, count, sort)
      for _, row in ipairs(rows) do assert.is_true(seen[row.name], sort) end
    end
  end)

  it("searches, filters and sorts rows, and counts the matches", function()
    assert.equal("w25", names { q = "SITE=berlin failed" })
    assert.equal("w10 w15", names { only = "state:failed,lost", limit = "2", skip = "1" })
    assert.equal("w03 w07", names { sort = "-rate", limit = "2" })
    local page = assert(list.select_page(rows, "name",
      { q = "porto", only = "state:failed", count = "state", sum = "rate",
      fields = "name", limit = "1", skip = "0" }))
    assert.same({ items = { { name = "w05" } }, found = 4, next = "w05", counts = { failed = 4, running = 16 },
      sums = { rate = 6 } }, page)
  end)

  it("rejects an invalid limit, offset, filter or cursor", function()
    for name, value in pairs { limit = "0", skip = "-1", only = "failed", after = "w01" } do
      local page, message, code = list.select_page(rows, "name", { [name] = value, sort = "state" })
      assert.same({ nil, "EINVAL" }, { page, code })
      assert.matches(name, message, 1, true)
    end
  end)
end)

describe("the API's list of a cluster's resources", function()
  local api, stop
  setup(function()
    local _
    _, api, stop = control.start()
    api:sign_in()
    for i, name in ipairs { "carts", "prices", "visits" } do
      api:ask("POST", "/septa", { name = name, hyphae = "2" })
      for n = 1, i % 3 do api:ask("PUT", ("/septa/%s/keys/%d"):format(name, n), { value = "x" }) end
    end
  end)
  teardown(function() stop() end)

  it("still shows a septum's original options after a second create request that omits them", function()
    for _, body in ipairs { { kind = "cache", shards = 2 }, {}, { hyphae = 2 } } do
      body.name = "twice"
      assert.equal(200, (api:ask("POST", "/septa", body)))
    end
    assert.equal(409, (api:ask("POST", "/septa", { name = "twice", shards = 3 })))
    assert.equal(2, select(2, api:ask("GET", "/septa/twice")).shards)
    assert.equal(200, (api:ask("DELETE", "/septa/twice", { yes = true })))
  end)

  it("is sorted across pages, even by key counts that are collected from all nodes", function()
    local _, page = api:ask("GET", "/septa?sizes=true&sort=-keys&limit=1&skip=0")
    assert.same({ "prices", 2, 3 }, { page.items[1].name, page.items[1].keys, page.found })
    _, page = api:ask("GET", "/septa?sizes=true&sort=-keys&limit=2&skip=1")
    assert.same({ "carts", 1, "visits", 0 },
      { page.items[1].name, page.items[1].keys, page.items[2].name, page.items[2].keys })
    api:ask("PATCH", "/septa/prices", { options = { "entries=8" } })
    _, page = api:ask("GET", "/septa?sizes=true&sort=-used&limit=2")
    assert.same({ "prices", 0.25, "carts" }, { page.items[1].name, page.items[1].used, page.items[2].name })
    assert.is_nil(page.items[2].used)
    local _, hyphae = api:ask("GET", "/hyphae?septum=prices")
    assert.same({ 2, "prices" }, { #hyphae, hyphae[1].septum })
  end)

  it("is a plain array by default, and is paginated on request", function()
    local _, whole = api:ask("GET", "/consumers")
    local _, page = api:ask("GET", "/consumers?skip=0&sort=-lag")
    assert.same({ {}, { items = {}, found = 0 } }, { whole, page })
  end)
end)

describe("workflows on nodes and daemons", function()
  local fleet
  setup(function()
    fleet = fleets.new()
    fleet:start_daemon("berlin", fleet:pulse("daemon", "invite", "--labels", "site=berlin"):match "%x+")
    fleet:apply("made", [[return { on = { site = "berlin" },
      { "generate", rate = 50 }, { "file", connection = "out" } }]])
    fleet:apply("never", [[return { on = { site = "rome" }, { "generate" }, { "file", connection = "out" } }]])
  end)
  teardown(function() fleet:close() end)

  it("appear in one list, whose statistics are updated live only while a client watches it", function()
    fleet:pulse("user", "set", "ada", "--role", "reader")
    local credential = fleet:pulse("user", "set", "bea", "--role", "reader"):match "%S+"
    local watching = helper.spawn {
      "curl", "-sSN", "-H", "Authorization: Bearer " .. credential,
      ("http://127.0.0.1:%d/api/v1/watch?calls=/workflows%%3Fall=true"):format(fleet.port),
    }
    local function last()
      local found
      for line in watching.out:gmatch "data: ([^\n]+)\n" do found = json.decode(line) end
      return found and found.body.items or {}
    end
    helper.wait_until("both of them", 20, function() return #last() == 2 and last()[1].state == "running" end)
    local made, never = table.unpack(last())
    assert.same({ "made", "never", "waiting" }, { made.name, never.name, never.state })
    assert.same({ { "berlin" }, {} }, { made.daemons, never.daemons })
    -- Unless it is watched, the daemon reports its status only after a command from the cluster, and every 15 s.
    local said = "return node.live_status and node.live_status:latest_report 'berlin' ~= nil"
    helper.wait_until("word of now", 20, function() return fleet:pulse("-e", said):find "true" end)
    -- The workflow `never` has no daemon, which must not cause an error.
    assert.is_nil(fleet:log_of("api-1"):match "error api%-1 lua: [^\n]*")
    watching:kill "sigterm"
    watching:wait_end()
    helper.wait_until("its end", 30, function() return fleet:pulse("-e", said):find "false" end)
  end)

  it("have their record counts stored in the metrics history, even if no client requests it", function()
    local row = helper.wait_until("ten seconds at work", 60, function()
      for _, row in ipairs(fleet:ask("metrics", "history")) do
        if row.records > 0 then return row end
      end
    end)
    assert.same({ 0, 0 }, { row.time_ms % 10000, row.failed })
  end)

  it("have their progress streamed by `pulse daemon follow`, which exits at its --for time limit", function()
    local following = helper.spawn {
      helper.build .. "/bin/pulse", "--connect", fleet.control.socket, "daemon", "follow", "berlin", "--json",
    }
    finally(function()
      following:kill "sigterm"
      following:wait_end()
    end)
    helper.wait_until("a growing count of records", 30, function()
      local told = {}
      for line in following.out:gmatch "([^\n]+)\n" do
        told[#told + 1] = (json.decode(line).workflows[1] or {}).records
      end
      return told[1] and told[#told] > told[1], following.err
    end)
    assert.matches('"made"', fleet:pulse("daemon", "follow", "berlin", "--for", "100ms", "--json"))
  end)
end)
