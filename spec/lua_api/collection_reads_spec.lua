-- Tests reads of collections while another client writes, and reads whose result needs several replies.

local helper = require "spec.support.helper"
local shared = require "mycorrizal.mycel.collections.shared"

describe("a read of a collection", function()
  local folder, node, septum
  local send <const> = shared.send_atomic_update

  -- Calls write(count) after each reply to a query.
  local function write_between_queries(write)
    local count = 0
    shared.send_atomic_update = function(collection, kind, ...)
      local results <const> = table.pack(send(collection, kind, ...))
      if kind == "elements" then
        count = count + 1
        assert(count < 100, "the read does not end")
        write(count)
      end
      return table.unpack(results, 1, results.n)
    end
  end

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
    septum = helper.wait_until("the septum", 10, function()
      return node.mycel:septum("boxes", { kind = "durable", hyphae = 2, types = "yes" })
    end)
  end)

  after_each(function() shared.send_atomic_update = send end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("selects the same positions as string.sub(), except that 0 is past the end", function()
    local list <const>, positions <const> = septum:list("letters"), { math.mininteger, math.maxinteger }
    for position = -6, 6 do positions[#positions + 1] = position end
    assert(list:push_all { "a", "b", "c", "d" })
    for _, first in ipairs(positions) do
      for _, last in ipairs(positions) do
        local expected <const> = ("abcd"):sub(first == 0 and 5 or first, last == 0 and 5 or last)
        assert.equal(expected, table.concat(list:range(first, last)), first .. ", " .. last)
      end
    end
    assert.same({ "a", "b", "c", "d" }, list:range(-math.huge, math.huge))
    assert.same({}, septum:list("missing"):range(-2, 5))
  end)

  it("by position returns one state of the collection", function()
    local list <const>, best <const> = septum:list("line"), septum:sorted("best")
    assert(list:push_all { "a", "b", "c", "last" })
    assert(best:put_all { top = 100, second = 50 })
    write_between_queries(function() assert(list:pop_first()) end)
    assert.equal("last", list:get(-1))
    write_between_queries(function() assert(list:push_first "new") end)
    assert.same({ "b", "c", "last" }, list:all())
    assert.same({ "c", "last" }, list:range(-2, -1))
    write_between_queries(function(count) assert(best:put("low" .. count, 1)) end)
    assert.same({ "top" }, (best:range(-1, -1)))
    assert.same({ "low1", "second", "top" }, (best:all()))
  end)

  it("by position continues after a full reply", function()
    local list <const>, items <const> = septum:list("long"), {}
    for i = 1, 8 do items[i] = i .. ("x"):rep(400000) end
    assert(list:push_all(items))
    assert.is_true(table.concat(items, "", 2, 7) == table.concat(list:range(2, -2)))
    assert.is_true(table.concat(items, "", 2, 7) == table.concat(list:range(-7, 7)))
  end)

  it("raises an error for a removed value that did not fit the reply", function()
    local list <const> = septum:list("batch")
    for i = 1, 5 do assert(list:push(i .. ("x"):rep(400000))) end
    local removed <const> = assert(list:remove(1, 9))
    assert.same({ 5, "3", nil }, { #removed, removed[3]:sub(1, 1), removed[6] })
    assert.error_matches(function() return table.concat(removed) end, "only the first 1 MiB")
    assert.error_matches(function() for _ in pairs(removed) do end end, "only the first 1 MiB")
    assert.error_matches(function() return septum:put("archive", removed) end, "only the first 1 MiB")
  end)

  it("by score returns each member once", function()
    local ranks <const> = septum:sorted("ranks")
    assert(ranks:put_all { a = 5, b = 6 })
    write_between_queries(function(count) assert(ranks:put("low" .. count, 1)) end)
    assert.same({ "a", "b" }, (ranks:between(0, 9)))
  end)

  it("by score continues after a full reply", function()
    local ranks <const>, scores <const> = septum:sorted("wide"), {}
    for i = 1, 6000 do scores[i .. ("x"):rep(400)] = i end
    assert(ranks:put_all(scores))
    assert.equal(5998, #ranks:between(2, 5999))
    assert.equal(5000, #ranks:between(2, 5999, 5000))
  end)

  it("by score has no upper bound in place of nil, and starts at 0 if it has only an upper bound", function()
    local ranks <const> = septum:sorted("signs")
    assert(ranks:put_all { minus = -1, one = 1, two = 2 })
    assert.same({ "two" }, (ranks:between(2, nil)))
    assert.same({ "one" }, (ranks:between(nil, 1)))
    assert.same({ "minus", "one", "two" }, (ranks:between()))
  end)

  it("by name returns all fields, whatever their size", function()
    local hash <const>, names <const> = septum:hash("pages"), { "missing" }
    for i = 1, 8 do
      names[i + 1] = "page" .. i
      assert(hash:put("page" .. i, i ~= 2 and ("x"):rep(400000)))
    end
    local found <const> = assert(hash:get_many(names))
    for i = 2, #names do assert.is_true(found[names[i]] ~= nil, names[i]) end
  end)

  for _, changes in ipairs { 1, 150 } do
    it(("in parts returns each unchanged element once, with %d changes between the parts"):format(changes), function()
      local set <const>, members <const> = septum:set("members" .. changes), {}
      for i = 1, 8000 do members[i] = ("m%04d"):format(i) .. ("x"):rep(400) end
      assert(set:add(members))
      local function check()
        local counts <const> = {}
        for _, member in ipairs(assert(set:all())) do counts[member] = (counts[member] or 0) + 1 end
        for i = 2001, #members do assert.equal(1, counts[members[i]], i) end
      end
      local function part(count) return table.move(members, (count - 1) * changes + 1, count * changes, 1, {}) end
      write_between_queries(function(count) assert(set:del(part(math.min(count, 13)))) end)
      check()
      write_between_queries(function(count) assert(set:add(part(math.min(count, 13)))) end)
      check()
    end)
  end

  it("in parts ends if all elements are replaced between the parts", function()
    local function replace(count)
      local fields <const> = {}
      for i = 1, 6 do fields[count .. "-" .. i] = ("x"):rep(300000) end
      assert(septum:put_collection("replaced", "hash", fields))
    end
    replace(0)
    write_between_queries(replace)
    local fields <const>, _, code <const> = septum:hash("replaced"):all()
    assert.is_true(fields ~= nil or code == "ECONFLICT")
  end)

  it("in parts skips no field after a reply with one element", function()
    local hash <const> = septum:hash("single")
    for i = 1, 4 do assert(hash:put("f" .. i, ("x"):rep(1100000))) end
    local order <const> = {}
    for i = 1, 4 do order[i] = shared.query(hash, { from = i - 1, max = 1 })[1] end
    write_between_queries(function(count) if count == 1 then assert(hash:del(order[1])) end end)
    assert.is_string(assert(hash:all())[order[2]])
  end)

  local function numbered(number) return ("%05d"):format(number) .. ("x"):rep(5000) end

  local function fill(key, kind, item_of)
    local items <const> = {}
    for i = 1, 600 do items[i] = item_of(i) end
    assert(septum:put_collection(key, kind, items))
  end

  local function assert_consecutive(items)
    assert.equal(600, #items)
    for i, item in ipairs(items) do assert.equal(items[1]:sub(1, 5) + i - 1, tonumber(item:sub(1, 5))) end
  end

  it("in parts skips and repeats nothing in a list that is used as a queue", function()
    fill("queue", "list", numbered)
    write_between_queries(function(count)
      assert(shared.edit(septum:list "queue", {
        { kind = "remove", place = 0, count = 1 }, { kind = "insert", place = -1, value = numbered(600 + count) },
      }))
    end)
    assert_consecutive(assert(septum:list("queue"):all()))
  end)

  it("in parts notices a shift in a list of equal values", function()
    fill("equal", "list", function(i) return numbered(i == 1 and 1 or i == 600 and 3 or 2) end)
    write_between_queries(function(count) if count == 1 then assert(septum:list("equal"):push_first "new") end end)
    assert.equal(numbered(3), table.remove(assert(septum:list("equal"):all())))
  end)

  it("in parts does not start again if a list only grows", function()
    fill("log", "list", numbered)
    write_between_queries(function(count) assert(septum:list("log"):push(numbered(600 + count))) end)
    assert_consecutive(assert(septum:list("log"):all()))
  end)

  it("in parts returns each member of a sorted set once while the scores change", function()
    local board <const> = septum:sorted "board"
    fill("board", "sorted", function(i) return { numbered(i), i } end)
    for _, read in ipairs { board.all, function() return board:between(-1000, 1000) end } do
      write_between_queries(function(count)
        assert(board:put_all { [numbered(count)] = 900 + math.random(), [numbered(600 - count)] = -math.random() })
      end)
      local members <const> = assert(read(board))
      table.sort(members)
      assert_consecutive(members)
      for i = 1, 100 do assert(board:put_all { [numbered(i)] = i, [numbered(600 - i)] = 600 - i }) end
    end
  end)

  it("of a Redis stream selects its entries from one state", function()
    local entries <const>, stream <const> = {}, septum:entries "events"
    for i = 1, 600 do entries[i] = { id = i .. "-0", fields = { "n", numbered(i) } } end
    assert(septum:put_collection("events", "stream", { entries = entries, state = "020001" }))
    write_between_queries(function(count)
      assert(shared.edit(stream, { { kind = "drop", key = stream.key_of(count .. "-0") } }))
    end)
    assert.equal("600-0", assert(stream:range(-1, -1))[1].id)
    local all <const> = assert(stream:range(1, -1))
    for i, entry in ipairs(all) do assert.equal(600 - #all + i .. "-0", entry.id) end
  end)

  it("of one entry of a Redis stream does not transfer the following entries", function()
    local entries <const>, count = {}, 0
    for i = 1, 600 do entries[i] = { id = i .. "-0", fields = { "n", "1" } } end
    assert(septum:put_collection("short", "stream", { entries = entries, state = "020001" }))
    shared.send_atomic_update = function(...)
      local elements <const>, values <const>, version <const> = send(...)
      count = count + #elements
      return elements, values, version
    end
    assert.equal("1-0", assert(septum:entries("short"):range(1, 1))[1].id)
    assert.is_true(count <= 2)
  end)

  it("in parts ends if each reply has one or two elements", function()
    local hash <const> = septum:hash("large")
    for i = 1, 6 do assert(hash:put("f" .. i, ("x"):rep(i % 3 == 0 and 1040000 or 600000))) end
    write_between_queries(function(count) assert(hash:put_all { z = count }) end)
    local all <const> = assert(hash:all())
    for i = 1, 6 do assert.is_string(all["f" .. i]) end
  end)
end)
