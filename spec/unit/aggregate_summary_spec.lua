-- `aggregate` reduces most records in C, and the unusual ones in Lua. Catches: a result, a failure or a stored state
-- that depends on which of the two saw a record.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local record = require "mycorrizal.record"
local windows = require "transforms.aggregate.windows"

local FIELDS = {
  rows = "count()", values = "count(n)", total = "sum(n)", mean = "avg(n)", low = "min(n)", high = "max(n)",
  early = "min(word)", late = "max(word)", head = "first(any)", tail = "last(any)",
}
local USUAL = {
  n = { "1", "-7", "0.1", "12.50", '"3"', '"-.5"', "null", "99999999", "0" },
  word = { '"plum"', '"zinc"', '"zin"', '"Öl"', '"2026-12-24T08:00:00Z"', "null" },
  any = { "1", '"a\\"b"', "true", '{"x":[1]}', "null" },
  key = { '"a"', '"b"', '"a b"', "1", '"1"', '""', "null", '"\\u0000"', "[1]" },
}
local UNUSUAL = { "1e2", '" 4 "', '"x"', '""', '"-"', '"5."', "true", "0.0000000001", "12345678901234567890" }
local TIMES = { "2026-12-24T08:%02d:30Z", "2026-12-24 09:%02d:00.25+01:00", "2026-12-24T08:%02d:59" }

local function pick(list) return list[math.random(#list)] end

local function line(minute, unusual_share)
  local is_unusual = math.random() < unusual_share
  local time = is_unusual and pick { "yesterday", "2026-12-24", "2026-12-24T08:00Z" } or pick(TIMES):format(minute)
  return ('{"at":"%s","k":%s,"in":{"k":%s},"n":%s,"word":%s,"any":%s}\n'):format(time, pick(USUAL.key),
    pick { "1", "2" }, pick(math.random() < unusual_share and UNUSUAL or USUAL.n), pick(USUAL.word), pick(USUAL.any))
end

local function parse(text)
  local engine = record.engine()
  local batch = engine:batch()
  assert(batch:fill(text))
  assert(assert(engine:parser "jsonl"):parse(batch, true))
  return batch
end

local function new(options)
  local all = { fields = FIELDS, every = 0, late = 0, groups = 10000 }
  for name, value in pairs(options) do all[name] = value end
  return windows.new(all)
end

describe("aggregating a batch in C", function()
  it("gives the same groups and failures as adding its records one by one", function()
    local shapes = { {}, { by = { "k" } }, { by = { "k", "in.k" }, every = 120, time = "at" }, { every = 60 } }
    for seed = 1, 40 do
      math.randomseed(seed)
      local options = shapes[seed % #shapes + 1]
      local fast, plain = new(options), new(options)
      for minute = 1, 8 do
        local lines = {}
        for i = 1, 40 do lines[i] = line(math.max(0, minute - math.random(0, 1)), seed % 3 * 0.01) end
        local batch = parse(table.concat(lines))
        assert.same(plain:add_rows(batch, minute * 60000, 1), fast:add(batch, minute * 60000), "seed " .. seed)
        assert.same(plain:close(minute == 8), fast:close(minute == 8), "seed " .. seed)
      end
    end
  end)

  it("covers every ordinary record", function()
    math.randomseed(1)
    local lines = {}
    for i = 1, 200 do lines[i] = line(i % 60, 0) end
    local groups, _, rest = parse(table.concat(lines)):summarize {
      by = {}, time = "at", measures = { { reduce = "count" }, { reduce = "sum", of = "n" },
        { reduce = "max", of = "n" }, { reduce = "min", of = "word" } },
    }
    assert.is_nil(rest)
    assert.equal(200, groups[1][1])
  end)

  it("fails only the record at which a sum overflows", function()
    local sums = new { fields = { total = "sum(n)" } }
    assert.same({}, sums:add(parse(('{"n":900000000000000000}\n'):rep(10)), 0))
    local failures = sums:add(parse(('{"n":99999999999999999}\n'):rep(3) .. '{"n":1}\n'), 0)
    assert.same({ { row = 3, reason = "total: the sum has too many digits to be stored exactly" } }, failures)
    assert.same({ '{"total":9199999999999999999}' }, sums:close(true))
  end)

  it("reports too many groups", function()
    assert.is_nil(new { by = { "k" }, groups = 2 }:add(parse '{"k":1}\n{"k":2}\n{"k":3}\n', 0))
  end)
end)
