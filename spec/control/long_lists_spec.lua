-- Tests lists of delayed messages, schedules and jobs that exceed one reply, through `pulse` and the HTTP API.

local control <const> = require "spec.support.control"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local COUNT <const> = 4500

describe("a list that is too long for one reply", function()
  local node, api, stop

  local function pulse(...)
    local ran <const> = helper.pulse(node, { ... })
    assert.equal(0, ran.status, ran.err)
    return ran
  end

  local function create(count, statement)
    pulse("-e", ([[
      local data <const> = ("x"):rep(4000)
      for first = 1, 100 do task.spawn(function() for i = first, %d, 100 do assert(%s) end end) end]])
      :format(count, statement))
  end

  setup(function()
    node, api, stop = control.start()
    create(COUNT, 'cytoplasm:publish("later", data, { delay = "1h", id = "m&" .. i })')
  end)

  teardown(function() stop() end)

  it("is printed completely by `pulse cron list`", function()
    create(COUNT, 'cytoplasm:cron("c" .. i, "0 3 29 2 *", "tick", { data = data })')
    assert.equal(COUNT, select(2, pulse("cron", "list").out:gsub("tick", "")))
    assert.equal(COUNT, #json.decode(pulse("cron", "list", "--json").out))
  end)

  it("makes `pulse delayed` print the --after-id option that fetches the next page", function()
    assert.matches("continue with --after-id m&", pulse("delayed").out, 1, true)
    assert.matches("continue with --after-id m&", pulse("delayed", "--json").err, 1, true)
  end)

  it("has a Link header to the next page in the HTTP API, for delayed messages and for jobs", function()
    create(1100, 'jobs:push("q", i)')
    api:sign_in()
    local function count_ids(path, query)
      local seen, count = {}, 0
      while query do
        local status <const>, body <const>, headers <const> = api:ask("GET", path .. query)
        assert.equal(200, status)
        for _, item in ipairs(body.items or body) do
          assert.is_nil(seen[item.id])
          seen[item.id], count = true, count + 1
        end
        query = headers.link and headers.link:match '^<(.*)>; rel="next"$'
      end
      return count
    end
    assert.equal(COUNT, count_ids("/delayed", ""))
    assert.equal(1100, count_ids("/jobs/q", "?limit=1000"))
  end)
end)
