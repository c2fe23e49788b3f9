-- The `aggregate` step processes most records in C, and unusual records in Lua. Catches a result, a failure or a stored
-- state that differs between the two implementations.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local record = require "mycorrizal.record"
local value = require "mycorrizal.util.value"
local windows = require "transforms.aggregate.windows"

local FIELDS = {
  rows = "count()", values = "count(n)", total = "sum(n)", mean = "avg(n)", low = "min(n)", high = "max(n)",
  newest = "max(at)", early = "min(word)", late = "max(word)", head = "first(any)", tail = "last(any)",
}
local USUAL = {
  n = { "1", "-7", "0.1", "12.50", '"3"', '"-.5"', "null", "99999999", "0" },
  word = { '"plum"', '"zinc"', '"zin"', '"Öl"', "null" },
  any = { "1", '"a\\"b"', "true", '{"x":[1]}', "null" },
  key = { '"a"', '"b"', '"a b"', "1", '"1"', '""', "null", '"\\u0000"', "[1]", "[ 1.0 ]", "1.0", '"\\u0061"' },
}
local UNUSUAL = {
  "1e2", '" 4 "', '"x"', '""', '"-"', '"5."', "true", "0.0000000001", "12345678901234567890", "-1e-50", "1e300",
}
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

local function new(options, kept)
  local all = { fields = FIELDS, every = 0, late = 0, groups = 10000 }
  for name, option in pairs(options) do all[name] = option end
  return windows.new(all, kept)
end

-- Closes the windows that end before the latest record, or all windows, and returns their summaries.
local function close(groups, is_all)
  local lines <const> = {}
  assert(groups:close(is_all and math.maxinteger or groups.high_ms, function(each) lines[#lines + 1] = each end))
  return lines
end

describe("aggregating a batch in C", function()
  it("gives the same groups and failures as aggregating each record in Lua", function()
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
        assert.same(close(plain, minute == 8), close(fast, minute == 8), "seed " .. seed)
      end
    end
  end)

  it("handles all records with ordinary values itself, without falling back to Lua", function()
    math.randomseed(1)
    local lines = {}
    for i = 1, 200 do lines[i] = line(i % 60, 0) end
    local groups, _, rest = parse(table.concat(lines)):summarize {
      by = {}, time = "at", measures = { { reduce = "count" }, { reduce = "sum", of = "n" },
        { reduce = "max", of = "n" }, { reduce = "min", of = "word" }, { reduce = "max", of = "at" } },
    }
    assert.is_nil(rest)
    assert.equal(200, groups[1][1])
  end)

  it("computes an exact sum that exceeds 64 bits", function()
    local sums = new { fields = { total = "sum(n)" } }
    assert.same({}, sums:add(parse(('{"n":900000000000000000}\n'):rep(10)), 0))
    assert.same({}, sums:add(parse(('{"n":99999999999999999}\n'):rep(3) .. '{"n":1}\n'), 0))
    assert.same({ '{"total":9299999999999999998}' }, close(sums, true))
  end)

  it("fails if the number of groups exceeds the limit", function()
    assert.is_nil(new { by = { "k" }, groups = 2 }:add(parse '{"k":1}\n{"k":2}\n{"k":3}\n', 0))
  end)
end)

-- Aggregates records with these values of `v` in three ways, and checks each result: as one batch in C, in Lua, and
-- with a restart after each record.
local function check(options, values, expected)
  local lines = {}
  for i, each in ipairs(values) do lines[i] = ('{"v":%s}\n'):format(each) end
  local fast, plain, resumed = new(options), new(options), new(options)
  assert.same({}, fast:add(parse(table.concat(lines)), 0))
  assert.same({}, plain:add_rows(parse(table.concat(lines)), 0, 1))
  for _, each in ipairs(lines) do
    assert.same({}, resumed:add(parse(each), 0))
    resumed = new(options, value.decode(assert(value.encode(resumed:export_state()))))
  end
  for _, each in ipairs { fast, plain, resumed } do assert.same(expected, close(each, true)) end
end

describe("the aggregate step", function()
  local BY_VALUE = { by = { "v" }, fields = { n = "count()" } }

  it("groups equal values that are written differently, and outputs the first form that it saw", function()
    for _, values in ipairs {
      { [["K\u00f6ln"]], '"Köln"', [["K\u00F6ln"]] }, { '"a/😀"', [["a\/\ud83d\ude00"]] }, { [["\n"]], [["\u000a"]] },
      { "1.0", "1", "10e-1", "1.000" }, { "100", "1E2", "100.0" }, { "0", "-0", "-0.0", "0e5" },
      { '{"a":[1,"ä"]}', [[{"a": [1.0, "\u00e4"] }]] },
      { '"2024-01-01T10:00:00+05:00"', '"2024-01-01T05:00:00Z"', '"2024-01-01 05:00:00.000Z"' },
    } do
      check(BY_VALUE, values, { ('{"v":%s,"n":%d}'):format(values[1], #values) })
    end
  end)

  it("puts similar but unequal values into different groups", function()
    local groups = new(BY_VALUE)
    local values = { "1", "10", '"1"', '"1.0"', '"a b"', '"ab"', "9007199254740992.0", "9007199254740993.0",
      '"2024-01-01T05:00:00Z"', '"2024-01-01T05:00:00"', '"2024-01-01T05:00:00.000000001Z"' }
    for _, each in ipairs(values) do groups:add(parse(('{"v":%s}\n'):format(each)), 0) end
    assert.equal(#values, #close(groups, true))
  end)

  it("computes min and max from the values, not from their JSON text", function()
    for _, pair in ipairs {
      { '"b"', [["\u00e4"]] }, { [["\n"]], '"A"' }, { "9007199254740992.5", "9007199254740993.0" },
      { '"2024-01-01T10:00:00+05:00"', '"2024-01-01T08:00:00Z"' }, { '"10:00:00+05:00"', '"08:00:00Z"' },
      { '"2024-01-01T10:00:00Z"', '"2024-01-01T10:00:00.000001Z"' },
      { '"2024-01-01T09:00:00"', '"2024-01-01 10:00:00"' },
    } do
      local options = { fields = { a = "min(v)", z = "max(v)" } }
      local expected = { ('{"a":%s,"z":%s}'):format(pair[1], pair[2]) }
      check(options, pair, expected)
      check(options, { pair[2], pair[1] }, expected)
    end
  end)

  describe("when min or max gets values of incomparable types", function()
    local OPTIONS = { fields = { a = "min(v)", z = "max(v)" }, every = 0, late = 0, groups = 10 }
    local function batch(...) return parse(('{"v":%s}\n'):rep(select("#", ...)):format(...)) end

    it("fails only the record with the minority type, wherever it is in a batch", function()
      for _, case in ipairs {
        { '"9"', '"10"', '"NA"' }, { '"9"', '"10"', '"1,200"' }, { "9", "10", '"-"' }, { "9", "10", "true" },
        { '"2026-01-01"', '"2026-01-02T08:00:00Z"', '"NA"' }, { '"Emma"', '"Ulysses"', '"1984"' },
      } do
        for row = 1, 3 do
          local groups, values = new(OPTIONS), { case[1], case[2] }
          table.insert(values, row, case[3])
          local failures = groups:add(batch(table.unpack(values)), 0)
          assert.same({ 1, row }, { #failures, failures[1].row })
          assert.matches("a: cannot compare the value " .. case[3], failures[1].reason, 1, true)
          assert.same({ ('{"a":%s,"z":%s}'):format(case[1], case[2]) }, close(groups, true))
        end
      end
    end)

    it("fails a record whose type differs from that of an earlier batch, also after a restart", function()
      local groups = new(OPTIONS)
      groups:add(batch "9", 0)
      for _, each in ipairs { new(OPTIONS, groups:export_state()), groups } do
        assert.equal(1, #each:add(batch '"unknown"', 0))
      end
      assert.same({ '{"a":9,"z":9}' }, close(groups, true))
    end)

    it("discards an earlier placeholder such as NA when numbers arrive, and logs a warning", function()
      local logged = {}
      local groups = windows.new(OPTIONS, nil, function(_, message) logged[#logged + 1] = message end)
      assert.same({}, groups:add(batch '"NA"', 0))
      assert.same({}, groups:add(batch("9", "10"), 0))
      assert.same({ '{"a":9,"z":10}' }, close(groups, true))
      assert.matches('ignored the value "NA"', logged[1])
    end)

    it("fails the 'NA' values in a batch that has a number, but treats 'NA' as text among other strings", function()
      local groups = new(OPTIONS)
      assert.equal(2, #groups:add(batch('"NA"', '"NA"', "9"), 0))
      assert.same({ '{"a":9,"z":9}' }, close(groups, true))
      check(OPTIONS, { '"NA"', '"DE"' }, { '{"a":"DE","z":"NA"}' })
    end)
  end)

  it("sums very large and very small floats exactly", function()
    local options = { fields = { s = "sum(v)" } }
    check(options, { "0.30000000000000004", "1234.5" }, { '{"s":1234.80000000000000004}' })
    check(options, { "1e300", "2", "1e-40", "-1e300", "-1e-40" }, { '{"s":2}' })
  end)

  it("gives a count of 0 and a null sum for a field that is always null", function()
    check({ fields = { n = "count(v)", s = "sum(v)" } }, { "null" }, { '{"n":0,"s":null}' })
  end)

  it("supports time windows before 1970, and closes them neither early nor twice", function()
    local options = { every = 60, time = "v", fields = { n = "count()" } }
    check(options, { '"0001-01-01T00:00:01Z"', '"1969-12-31T23:59:00Z"', '"1969-12-31T23:59:59.5Z"' },
      { '{"v":"0001-01-01T00:00:00Z","n":1}', '{"v":"1969-12-31T23:59:00Z","n":2}' })
    local old, batch = new(options), parse '{"v":"1969-12-31T23:59:30Z"}\n'
    old:add(batch, 0)
    assert.same({}, close(old, false))
    assert.equal(1, #close(old, true))
    assert.equal(1, #new(options, old:export_state()):add(batch, 0))
  end)

  it("loads a stored state with group keys such as 1 and 1.0, and merges the equal groups", function()
    local function group(by, count, sum)
      return { time = 0, by = { by }, states = { { sum = { sum, 0 }, count = count }, count, { sum, 0 } } }
    end
    local resumed = new({ by = { "v" }, fields = { mean = "avg(x)", n = "count()", s = "sum(x)" } }, {
      high_ms = 0, closed_ms = 0,
      groups = {
        ["0 1"] = group("1", 1, 2), ["0 1.0"] = group("1.0", 2, 3), ['0 "\\u0061"'] = group('"\\u0061"', 1, 4),
      },
    })
    assert.same({}, resumed:add(parse '{"v":1.0,"x":5}\n{"v":"\\u0061","x":1}\n', 0))
    assert.same({ '{"v":"\\u0061","mean":2.5,"n":2,"s":5}', '{"v":1,"mean":2.5,"n":4,"s":10}' },
      close(resumed, true))
  end)
end)
