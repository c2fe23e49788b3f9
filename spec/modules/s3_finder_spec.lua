-- Tests which objects the S3 source reads next. It must not skip a late upload, read an object twice, or use memory in
-- proportion to the bucket. The listings are simulated, because no server lets a test set upload times.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local finder = require "connectors.s3.discovery"

local DAY <const>, HOUR <const> = 86400000, 3600000

-- Returns a fake bucket that lists 100 objects per page.
local function new_bucket()
  local bucket = { objects = {} }
  function bucket.put(key, modified, etag, class)
    bucket.objects[key] = { key = key, modified = modified, etag = etag or '"1"', size = 10, class = class }
  end
  function bucket:list_objects(prefix, token)
    local keys, page = {}, {}
    for key in pairs(self.objects) do
      if key:sub(1, #prefix) == prefix and key > (token or "") then keys[#keys + 1] = key end
    end
    table.sort(keys)
    for i = 1, math.min(100, #keys) do
      page[i] = {}
      for name, value in pairs(self.objects[keys[i]]) do page[i][name] = value end
    end
    return page, keys[101] and keys[100] or nil
  end
  return bucket
end

local function open(bucket, position, options)
  bucket.log = {}
  return finder.new(bucket, "", { late = DAY / 1000, match = options and options.match }, position,
    function(_, sentence) table.insert(bucket.log, sentence) end)
end

-- Reads everything, and returns the keys in order and the final position.
local function read(found, turn)
  local keys, position = {}, nil
  repeat
    assert(found:refill_queue())
    for object in function() return found:pop_object() end do
      found:mark_read(object)
      turn = object.turn or (turn or 0) + 1
      local since, seen = found:prune_and_snapshot()
      keys[#keys + 1] = object.key
      position = { turn = turn, offset = 10, since = since, seen = seen, day_counts = found.day_counts }
    end
  until not found:has_more()
  return table.concat(keys, " "), position
end

describe("the objects that the S3 source lists", function()
  it("are each read once, in the order of their upload times", function()
    local bucket = new_bucket()
    bucket.put("c", 10 * DAY)
    bucket.put("a", 10 * DAY + 2)
    bucket.put("b", 10 * DAY + 1)
    local found = open(bucket)
    local keys, position = read(found)
    assert.equal("c b a", keys)
    assert.equal("", read(found))
    assert.equal("", read(open(bucket, position)))
    bucket.put("b", 10 * DAY + 3, '"2"')
    assert.equal("b", read(open(bucket, position)))
  end)

  it("are still read if they appear after newer objects, unless an object of their age was forgotten", function()
    local bucket = new_bucket()
    bucket.put("a", 10 * DAY)
    bucket.put("b", 12 * DAY)
    local found = open(bucket)
    local _, position = read(found)
    bucket.put("c", 11 * DAY + HOUR)
    bucket.put("d", 11 * DAY - HOUR)
    assert.equal("d c", read(found))
    assert.equal("d c", read(open(bucket, position)))
  end)

  it("are still read after the bucket has listed an object with a future date", function()
    local bucket <const>, now_ms <const> = new_bucket(), os.time() * 1000
    bucket.put("a.gz", now_ms)
    bucket.put("future", now_ms + 400 * DAY)
    local found <const> = open(bucket, nil, { match = "*.gz" })
    assert.equal("a.gz", read(found))
    bucket.put("b.gz", now_ms)
    assert.equal("b.gz", read(found))
  end)

  it("are reported once if they are too old to be read, even while other old objects expire", function()
    local bucket <const> = new_bucket()
    for i = 1, 1500 do bucket.put(("%04d"):format(i), i * HOUR) end
    local _, position <const> = read(open(bucket))
    local found <const> = open(bucket, position)
    local function missed(reader)
      assert.equal("", read(reader))
      return reader.missed
    end
    assert.is_nil(missed(found))
    bucket.objects["0001"], bucket.objects["0002"] = nil, nil
    bucket.put("old", 3 * DAY)
    assert.matches("^new objects .*: 1 of 1970%-01%-04%.", missed(found))
    assert.is_nil(missed(found))
    assert.matches("1 of 1970%-01%-04", missed(open(bucket, position)))
    position.day_counts = nil -- Earlier releases did not store it.
    assert.is_nil(missed(open(bucket, position)))
  end)

  it("are remembered in the source's checkpoint only while they are recent, so that it stays small", function()
    local bucket = new_bucket()
    for i = 1, 3000 do bucket.put(("%04d"):format(i), i * HOUR) end
    local _, position = read(open(bucket))
    local count = 0
    for _, piece in ipairs(position.seen) do count = count + #piece[2] // 16 end
    assert(count >= 24 and count < 24 + 2 * 512, count .. " hashes for 24 objects of a day")
  end)

  it("are redelivered to a lagging destination in the order in which the other destination got them", function()
    local bucket = new_bucket()
    bucket.put("a", 10 * DAY)
    bucket.put("c", 10 * DAY + 5)
    local ahead = open(bucket)
    local _, behind_at = read(open(bucket))
    local first, at = read(ahead)
    assert.equal("a c", first)
    bucket.put("b", 10 * DAY + 1) -- appears in the listing late
    local _, ahead_at = read(ahead, at.turn)
    assert.equal(3, ahead_at.turn)
    bucket.put("0", 10 * DAY + 2) -- no destination has it yet
    local behind = open(bucket)
    behind:queue_redeliveries(ahead_at)
    local order, last = read(behind)
    assert.equal("a c b 0", order)
    assert.equal(4, last.turn)
    behind = open(bucket, behind_at)
    behind:queue_redeliveries(ahead_at)
    assert.equal("b 0", read(behind, behind_at.turn))
  end)

  it("are all read in upload order if there are 50,000 of them", function()
    local listed, count = {}, 50000
    for i = 1, count do
      local at = i * 7919 % count
      listed[i] = { key = ("%06d"):format(at), modified = 10 * DAY + at, etag = "", size = 1 }
    end
    local bucket = { list_objects = function() return listed end }
    local found, last, seen = open(bucket), 0, 0
    repeat
      assert(found:refill_queue())
      for object in function() return found:pop_object() end do
        assert(object.modified >= last)
        last, seen = object.modified, seen + 1
        found:mark_read(object)
      end
      found:prune_and_snapshot()
    until not found:has_more()
    assert.equal(count, seen)
  end)

  it("are skipped if they do not match the name pattern, are empty or are archived", function()
    local bucket = new_bucket()
    bucket.put("logs/a.gz", 1)
    bucket.put("logs/a.txt", 1)
    bucket.put("logs/b.gz", 1, nil, "GLACIER")
    bucket.put("logs/c.gz", 1)
    bucket.objects["logs/c.gz"].size = 0
    assert.equal("logs/a.gz", read(open(bucket, nil, { match = "*.gz" })))
    assert.same({ "skipping logs/b.gz and any other archived objects (storage class GLACIER)" }, bucket.log)
  end)
end)
