-- Catches field values that change although no step modified them: in Lua functions, in the replies of an external
-- program, and in records that are packed for storage.

local record <const> = require "mycorrizal.record"
local typed_json <const> = require "mycorrizal.connector.typed_json"
local value <const> = require "mycorrizal.util.value"

local engine <const> = record.engine()

local function parse(line, types)
  local batch <const> = engine:batch()
  assert(batch:fill(typed_json.join(line, types) .. "\n"))
  assert(assert(engine:parser "jsonl"):parse(batch, true))
  batch:restore_types()
  return batch
end

local function result(batch)
  local failure <const> = batch:failures()[1]
  if failure then return failure.reason end
  return batch:sample(1, 1)[1], batch:types()[1]
end

local function run(line, step, types)
  local batch <const> = parse(line, types)
  assert(engine:steps { step }):run(batch)
  return result(batch)
end

describe("a Lua function in a workflow", function()
  it("sees nulls as elements of a list", function()
    local insert <const> = table.insert
    for _, case in ipairs {
      { "[1,null,3]", "[1,null,3,4]", function(r) insert(r.l, 4) end },
      { "[null]", "[null,1]", function(r) r.l[#r.l + 1] = #r.l end },
      { "[1,null]", "[0,1,null]", function(r) table.insert(r.l, 1, 0) end },
      { "[1,null]", "[1]", function(r) table.remove(r.l) end },
      { "[1,null,3]", "[1,null]", function(r) r.l[#r.l] = nil end },
      { "[1,null]", "[1]", function(r) r.l[2] = 5; r.l[#r.l] = nil end },
      { "[1,null,null]", "[null,null]", function(r) table.remove(r.l, 1) end },
      { "[3,null,1,null]", "[3,1,null,null]", function(r) table.sort(r.l, function(a, b) return a > b end) end },
      { "[1,null]", "[1,null,1,null]", function(r) table.move(r.l, 1, 2, 3) end },
      { "[1,null]", "[1,null]", function(r) r.l = table.move(r.l, 1, #r.l, 1, {}) end },
      { "[null,2,null]", "3", function(r) r.l = select("#", table.unpack(r.l)) end },
      { "[[null],{}]", "[[null,1],{}]", function(r) table.insert(r.l[1], 1) end },
      { "[null,2,null]", '"1nil 22 3nil "', function(r)
        local seen = ""
        for i, element in ipairs(r.l) do seen = seen .. i .. tostring(element) .. " " end
        r.l = seen
      end },
    } do
      assert.equal(('{"l":%s}'):format(case[2]), (run(('{"l":%s}'):format(case[1]), case[3])))
    end
    assert.matches("invalid value %(nil%) at index 2", run('{"l":[1,null]}', function(r) r.s = table.concat(r.l) end))
  end)

  it("sorts a sparse list quickly, even if a null is at index 2,000,000,000", function()
    assert.equal('{"l":[1,3]}', (run('{"l":[3,null,1]}', function(r)
      table.move(r.l, 2, 2, 2000000000)
      for _ = 1, 1000 do table.sort(r.l) end
      r.l = { r.l[1], r.l[2], r.l[3] }
    end)))
  end)

  it("keeps a list's nulls in position through random inserts and removals", function()
    math.randomseed(1)
    for _ = 1, 200 do
      local model <const>, edits <const> = { "null" }, {}
      for i = 1, 12 do
        local is_insert <const> = #model == 0 or math.random(2) == 1
        local position <const> = math.random(#model + (is_insert and 1 or 0))
        local edit <const> = { position, is_insert, math.random(2) == 1 and i or nil }
        if is_insert then table.insert(model, edit[1], edit[3] or "null") else table.remove(model, edit[1]) end
        edits[i] = edit
      end
      assert.equal(('{"l":[%s],"n":%d}'):format(table.concat(model, ","), #model), (run('{"l":[null]}', function(r)
        for _, edit in ipairs(edits) do
          if edit[2] then table.insert(r.l, edit[1], edit[3]) else table.remove(r.l, edit[1]) end
        end
        r.n = #r.l
      end)))
    end
  end)

  it("preserves digits, key order and nulls when it moves nested values", function()
    assert.equal('{"l":[0,{"z":null,"a":{}},1.10,-0.0,12345678901234567890123],"m":{"z":null,"a":{}},"n":1.10}',
      (run('{"l":[{"z":null,"a":{}},1.10,-0.0,12345678901234567890123]}', function(r)
        table.insert(r.l, 1, 0)
        r.m = r.l[2]
        r.n = r.l[3]
      end)))
  end)

  it("fails a record instead of confusing two large numbers that round to the same Lua float", function()
    local line <const> = '{"l":[12345678901234567890123,12345678901234567890124]}'
    assert.equal(line, (run(line, function(r) r.l = r.l end)))
    assert.matches("cannot move a number", run(line, function(r) table.remove(r.l, 1) end))
  end)

  it("copies bytes and timestamps with their types", function()
    assert.same({ '{"at":"2026-12-24T18:30:00Z","c":"YQ=="}', '{"at":"timestamp","c":"bytes"}' },
      { run('{"b":"YQ==","at":"2026-12-24T18:30:00Z"}', function(r) r.c, r.b, r.at = r.b, nil, r.at end,
        '{"b":"bytes","at":"timestamp"}') })
  end)
end)

describe("a record that an external program returns", function()
  local function reply(sent, line, types)
    local batch <const> = parse(sent, types)
    batch:replace(parse(line), { { 1 } }, {})
    return result(batch)
  end

  it("gets back the digits and key order that the program's JSON library lost, but keeps real changes", function()
    assert.equal('{"a":9007199254740993,"b":1.10,"m":{"a":[-0.0,2],"z":1.0}}',
      (reply('{"a":9007199254740993,"b":1.10,"m":{"z":1.0,"a":[-0.0,1]}}',
        '{"a":9007199254740992,"b":1.1,"m":{"a":[0,2],"z":1}}')))
    local changed <const> = '{"a":1234567890123456790,"b":1.50,"c":5.0}'
    assert.equal(changed, (reply('{"a":1234567890123456789,"b":1.5,"c":5}', changed)))
  end)

  it("keeps the CDC marker for a column that was omitted because it was unchanged", function()
    assert.same({ '{"id":2}', '{"body":"unchanged"}' }, { reply('{"id":1}', '{"id":2}', '{"body":"unchanged"}') })
  end)
end)

describe("a conversion to text", function()
  it("quotes the string \\N so that CSV does not read it as null, and never turns bytes into invalid UTF-8", function()
    assert.equal('s\n"\\N"\n', (parse [[{"s":"\\N"}]]:write "csv":gsub("\r", "")))
    assert.same({ '{"b":"/yAxLjIuMy4w"}', '{"b":"bytes"}' }, -- "\xff 1.2.3.4" becomes "\xff 1.2.3.0".
      { run('{"b":"/yAxLjIuMy40"}', { "mask", fields = { "b" }, what = { "ip" } }, '{"b":"bytes"}') })
    assert.matches("b is bytes, which is not",
      run('{"b":"/w=="}', { "cast", fields = { b = "text" } }, '{"b":"bytes"}'))
  end)
end)

describe("a record that is packed for storage", function()
  local LINE <const> = '{"z":null,"b":"/wA=","n":1.10,"big":12345678901234567890,"l":[-1,null,{"k":1e400}],"m":{}}'

  it("is decoded as a table by Lua programs", function()
    assert.same({ b = "\255\0", n = 1.1, big = "12345678901234567890", l = { -1, nil, { k = math.huge } }, m = {} },
      value.decode(parse(LINE, '{"b":"bytes"}'):packed()[1]))
  end)

  it("is unpacked by a workflow to the original record, and rejected if it is truncated", function()
    local bytes <const> = parse(LINE, '{"b":"bytes"}'):packed()[1]
    assert.equal(typed_json.join(LINE, '{"b":"bytes"}'), engine:unpack(bytes))
    for size = 0, #bytes - 1 do assert.is_nil((engine:unpack(bytes:sub(1, size)))) end
    assert.is_nil((engine:unpack(assert(value.encode { id = 1 }))))
  end)
end)
