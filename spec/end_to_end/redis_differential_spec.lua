-- Compares a three-node cluster with Valkey, on random commands, transactions and scripts.
--
-- REDIS_DIFFERENTIAL_SEEDS=500 runs the seeds 1 to 500, and 501-900 runs that range.
-- A range of one seed, such as 17-17, also prints every command.

local cluster_module <const> = require "spec.support.cluster"
local differences <const> = require "spec.support.redis_differential.differences"
local differential <const> = require "spec.support.redis_differential.init"
local door <const> = require "spec.support.redis_nodes"
local redis <const> = require "spec.support.redis"
local resp <const> = require "spec.support.resp"

local SEEDS <const> = os.getenv "REDIS_DIFFERENTIAL_SEEDS" or "10"
local FIRST <const>, LAST <const> = tonumber(SEEDS:match "^(%d+)%-" or 1), tonumber(SEEDS:match "%d+$")
assert(LAST and FIRST <= LAST, "REDIS_DIFFERENTIAL_SEEDS must be a count, or a range such as 501-900")

describe("three nodes and Valkey", function()
  local server, cluster, valkey
  local clients <const> = {}

  setup(function()
    server, cluster = redis.start_valkey(), cluster_module.new({ "a", "b", "c" }, { expect = 3 })
    valkey = resp.connect("127.0.0.1:" .. server.port)
    local addresses <const> = door.start_all(cluster, 'timeout = "30s"')
    for i, name in ipairs(cluster.names) do clients[i] = resp.connect(addresses[name]) end
  end)

  teardown(function()
    for _, client in ipairs { valkey, table.unpack(clients) } do client:close() end
    cluster:close()
    server:stop()
  end)

  for seed = FIRST, LAST do
    it("give the same replies and store the same data with seed " .. seed, function()
      local mismatches <const> = differential.run(seed, valkey, clients, FIRST == LAST)
      assert(not mismatches[1], "\n" .. table.concat(mismatches, "\n"))
    end)
  end

  it("scan every member of a large set that has an empty member", function()
    local members <const> = { "" }
    for i = 2, 600 do members[i] = "member" .. i end
    for _, client in ipairs { valkey, clients[1] } do
      local cursor, count = "0", 0
      client:ask("sadd", "scanned", table.unpack(members))
      repeat
        client:send(resp.command { "sscan", "scanned", cursor, "count", "3" })
        local page <const> = client:read_tree()
        cursor, count = page[1]:sub(2, -2), count + #page[2]
      until cursor == "0" or count > #members
      assert.equal(#members, count)
    end
  end)

  it("differ in each example of an intended difference", function()
    local function last_reply(client, example)
      local replied
      for line in ("RESET; FLUSHALL; " .. example):gmatch " ?([^;]+)" do
        replied = client:ask(table.unpack(resp.words(line)))
      end
      return replied
    end
    for _, difference in ipairs(differences) do
      local example <const> = difference.example
      if example then assert.is_not.equal(last_reply(valkey, example), last_reply(clients[1], example), example) end
    end
  end)
end)

describe("the manual's differences from Redis", function()
  it("are those in spec/support/redis_differential/differences.lua", function()
    local file <close> = assert(io.open "docs/redis.md")
    local section <const> = file:read("a"):match "\n## Differences from Redis\n(.-)\n## ":gsub("\n  ", " ")
    local unmatched <const> = {}
    for _, difference in ipairs(differences) do unmatched[difference[1]] = "only in the list" end
    for item in section:gmatch "\n%- ([^\n]+)" do
      unmatched[item] = "only in the manual"
      for _, difference in ipairs(differences) do
        if item:find(difference[1], 1, true) then unmatched[item], unmatched[difference[1]] = nil, nil end
      end
    end
    assert.same({}, unmatched)
  end)
end)
