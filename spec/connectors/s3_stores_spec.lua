-- Tests the S3 connector with mock stores that have limits, or whose responses differ from their listings.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local aws_mock <const> = require "spec.support.aws_mock"
local dead_letter_queue <const> = require "mycorrizal.workflow.failures.dead_letter_queue"
local destination <const> = require "connectors.s3.destination"
local ranged_reads <const> = require "connectors.s3.ranged_reads"
local record <const> = require "mycorrizal.record"
local s3_client <const> = require "connectors.s3.client"
local source <const> = require "connectors.s3.source"
local upload <const> = require "connectors.s3.upload"

local LARGE <const> = 2500 -- An object with this many lines needs three range requests.

local function lines(count)
  local list <const> = {}
  for id = 1, count do list[id] = ('{"id":%d,"text":"%s"}\n'):format(id, ("x"):rep(id > 1 and 1000 or 0)) end
  return table.concat(list)
end

describe("an object in an S3-compatible store", function()
  local mock
  setup(function() mock = aws_mock.start() end)
  teardown(function() mock.stop() end)

  -- Reads the object, and one after it. Returns the number of the object's records, its failures and the warnings.
  -- If the source returns an error, calls `on_error` and reads again, as a workflow does.
  local function read(object, on_error)
    mock.set { objects = { ["a.jsonl"] = object, ["b.jsonl"] = { text = '{"id":0}\n' } } }
    local ids <const>, failures <const>, warnings <const> = {}, {}, {}
    local handle <const> = assert(source.open({
      url = "s3://b?endpoint=" .. mock.url, access_key = "key", secret_key = "secret", every = 1, late = 86400,
      record_max = 1 << 20,
    }, {
      engine = record.engine(), once = true, base = ".", positions = {}, stops = {}, batch_size = 1 << 16,
      log = function(level, message) warnings[#warnings + 1] = level == "warn" and message or nil end,
    }))
    local _ <close> = setmetatable({}, { __close = function() source.close(handle) end })
    while true do
      local batch, message, code = source.read(handle)
      while not batch and message and on_error do
        on_error(message, code)
        batch, message, code = source.read(handle)
      end
      if not batch then
        assert.is_nil(message)
        break
      end
      for row in batch:rows() do ids[#ids + 1] = row.id end
      for _, failure in ipairs(batch:failures()) do failures[#failures + 1] = failure.reason end
    end
    assert.equal(0, table.remove(ids))
    for i, id in ipairs(ids) do assert(id == i, "the versions of the object were mixed") end
    return #ids, table.concat(failures, "\n"), table.concat(warnings, "\n")
  end

  -- A "decoded" or "transcoded" object is served decompressed. An "unconditional" store ignores If-Match, and an
  -- "unranged" store ignores Range. With "other-etag", the response has a different ETag than the listing.
  for _, quirk in ipairs {
    "transcoded", "decoded", "decoded unconditional", "decoded unranged", "unranged", "other-etag",
  } do
    it("is read completely even if the store decompresses it, "
      .. "ignores request headers or returns another ETag: " .. quirk, function()
      for _, count in ipairs { 1, LARGE } do
        assert.same({ count, "", "" }, { read { text = lines(count), quirk = quirk, gzip = quirk:find "coded" } })
      end
    end)
  end

  for _, quirk in ipairs { "deleted", "overwritten", "overwritten unconditional" } do
    local cause <const> = "a.jsonl was " .. quirk:match "%a+"
    it("is skipped with a warning if it changes between the listing and the download: " .. quirk, function()
      for _, object in ipairs { { text = lines(1) }, { text = lines(LARGE), gzip = true } } do
        object.quirk = quirk
        assert.same({ 0, "", cause .. " before it could be read" }, { read(object) })
      end
    end)

    it("becomes a failed record if it changes while it is being read: " .. quirk, function()
      for _, gzip in ipairs { false, true } do
        local _, failures = read { text = lines(LARGE), gzip = gzip, quirk = quirk, after = 2 << 20 }
        assert.matches(cause, failures)
      end
    end)
  end

  it("becomes a failed record if it is in an archive storage class", function()
    assert.matches("a.jsonl is archived", (select(2, read { text = lines(1), quirk = "archived" })))
  end)

  it("becomes a failed record if it is very large and the store does not support range requests", function()
    local limit <const> = ranged_reads.UNRANGED_BYTES_MAX
    finally(function() ranged_reads.UNRANGED_BYTES_MAX = limit end)
    ranged_reads.UNRANGED_BYTES_MAX = 1 << 20
    assert.matches("does not serve a.jsonl in ranges", (select(2, read { text = lines(LARGE), quirk = "unranged" })))
    assert.equal(LARGE, (read { text = lines(LARGE), quirk = "transcoded", gzip = true }))
  end)

  it("is requested again if a proxy responds with status 200 and an empty body, a web page or a message", function()
    for _, page in ipairs { "", "<!DOCTYPE html>", "\n<html>maintenance</html>", '{"message":"down"}' } do
      assert.same({ 1, "", "" }, { read({ text = lines(1), quirk = "proxy", page = page }, function(_, code)
        assert.equal("EUNAVAILABLE", code)
        mock.set { objects = { ["a.jsonl"] = { text = lines(1) }, ["b.jsonl"] = { text = '{"id":0}\n' } } }
      end) })
    end
  end)

  it("is read completely even if a cache responds with another range", function()
    assert.same({ LARGE, "", "" }, { read { text = lines(LARGE), quirk = "first-range" } })
  end)

  -- Reads the objects with these one-letter names. Returns each batch's position, number of records and failures.
  local function read_batches(names, start, stops)
    local objects <const>, batches <const> = {}, {}
    for name in names:gmatch "." do objects[name] = { text = ('{"object":"%s"}\n'):format(name):rep(3) } end
    mock.set { objects = objects }
    local handle <const> = assert(source.open({
      url = "s3://b?endpoint=" .. mock.url, access_key = "key", secret_key = "secret", every = 0, late = 86400,
      record_max = 1 << 20,
    }, {
      engine = record.engine(), once = true, base = ".", positions = { objects = start }, stops = { objects = stops },
      batch_size = #'{"object":"a"}\n', log = function() end,
    }))
    local _ <close> = setmetatable({}, { __close = function() source.close(handle) end })
    while true do
      local batch <const>, message <const>, to <const> = source.read(handle)
      if not batch then return batches, assert.is_nil(message) end
      batches[#batches + 1] = { to = to, objects = table.concat(batch:column "object"), failures = batch:failures() }
    end
  end

  it("reaches the destinations that are ahead, even if objects that they had received were deleted", function()
    local original <const> = read_batches "abc"
    for _, remaining in ipairs { "", "a", "b", "c", "ab", "ac", "bc", "abc" } do
      for _, indexes in ipairs { { 9 }, { 8 }, { 5, 9 }, { 6, 7 }, { 8, 7 } } do
        local stops <const> = {}
        for i, index in ipairs(indexes) do stops[i] = original[index].to end
        local batches <const> = read_batches(remaining .. "x", original[3].to, stops)
        for i, stop in ipairs(stops) do
          local expected, received, has_reached, has_failure = "", "", false, false
          for _, batch in ipairs(batches) do -- A destination skips each batch up to the one that reaches its position.
            received = has_reached and received .. batch.objects or received
            has_failure = has_failure or has_reached and batch.failures[1] ~= nil
            has_reached = has_reached or not source.before(batch.to, stop)
          end
          for later = indexes[i] + 1, #original do
            expected = expected .. (remaining:match(original[later].objects) or "")
          end
          assert.equal(expected .. "xxx", received)
          assert(has_failure or not stop.key or remaining:find(stop.key), "the rest of an object is lost silently")
        end
      end
    end
  end)

  it("has a different key for the failed records of each batch, whatever the size of the previous object", function()
    local function key_of(from, to)
      return dead_letter_queue.failed_record_key("w", { source = "s", part = "objects", from = from, to = to }, 1)
    end
    local first_end <const> = { turn = 2, offset = 64 }
    assert(key_of({ turn = 1, offset = 64 }, first_end) < key_of(first_end, { turn = 2, offset = 128 }))
  end)

  it("is not confirmed by a proxy's web page at the start or the end of a multipart upload", function()
    local client <close> = assert(s3_client.open({ url = "s3://b?endpoint=" .. mock.url, bucket = "b" },
      { access_key = "key", secret_key = "secret" }, error))
    function client.start_request(_, request, callback)
      local is_start <const> = request.key == "end" and request.query and request.query[1] == "uploads"
      callback { etag = "1", checksum = "", body = is_start and "<R><UploadId>1</UploadId></R>" or "<html></html>" }
    end
    for _, key in ipairs { "start", "end" } do
      local object <const> = upload.new(client, key)
      object:add(("x"):rep(6 << 20))
      assert.equal("EUNAVAILABLE", (select(3, object:finish())))
    end
  end)

  it("becomes a failed record if it is new, but older than the objects that the source has forgotten", function()
    mock.set { objects = { ["a.jsonl"] = { text = lines(1) }, ["b.csv"] = { text = "\n" } } }
    local start <const> = { turn = 6, offset = #lines(1), lines = 1, since = 1, seen = {} }
    local handle <const> = assert(source.open({
      url = "s3://b?endpoint=" .. mock.url, access_key = "key", secret_key = "secret", every = 0, late = 1,
      record_max = 1 << 20,
    }, {
      engine = record.engine(), base = ".", positions = { objects = start }, stops = {}, batch_size = 1 << 16,
      log = function() end,
    }))
    finally(function() source.close(handle) end)
    local function key_of(from, to)
      return dead_letter_queue.failed_record_key("w", { source = "s", part = "objects", from = from, to = to }, 1)
    end
    local _, _, from = source.read(handle)
    local last_read <const>, is_used <const>, late_objects <const> = from, { [key_of(start, from)] = true }, {}
    function handle.client.list_objects() return late_objects end
    for count = 1, 2 do
      late_objects[count] = { key = "late-" .. count, etag = "", size = 1, modified = 0 }
      local batch <const>, _, to <const> = source.read(handle)
      assert.matches("1 of 1970-01-01", batch:failures()[1].reason, 1, true)
      assert.same({ ["1970-01-01"] = count }, to.day_counts)
      assert.is_nil(is_used[key_of(from, to)], "the report replaces another failed record")
      -- No batch ends in b.csv. A destination that stored a position there would skip a later batch after a restart.
      assert.same({ 7, last_read.offset, last_read.seen }, { to.turn, to.offset, to.seen })
      is_used[key_of(from, to)], from = true, to
    end
  end)

  it("is finished early by the s3 destination, "
    .. "so that its multipart upload stays within S3's limit on parts", function()
    local engine <const>, limit <const> = record.engine(), upload.OBJECT_BYTES_MAX
    local handle <const> = assert(destination.open({
      url = "s3://b?endpoint=" .. mock.url, access_key = "key", secret_key = "secret", path = "{part}.jsonl",
      size = 1 << 40, every = 300,
    }, { engine = engine, name = "it", edge = "it", base = ".", log = function() end }))
    finally(function()
      upload.OBJECT_BYTES_MAX = limit
      destination.close(handle)
    end)
    local batch <const> = engine:batch()
    assert(batch:fill(lines(10)))
    assert(assert(engine:parser "jsonl"):parse(batch, true))
    assert(destination.write(handle, batch, { part = "p", from = { offset = 0 }, to = { offset = 1 } }))
    assert.is_nil(destination.flush(handle, false).plan)
    upload.OBJECT_BYTES_MAX = 100
    assert.is_table(destination.flush(handle, false).plan)
  end)

  it("is requested again after a connection reset, or after a 503 or 429 with a long error page", function()
    mock.set { faults = { ["/b/a.jsonl"] = { 503, 0, 429 } } }
    assert.same({ 1, "", "" }, { read { text = lines(1) } })
  end)

  it("is requested again if a proxy responds with 404, although the store still lists the object", function()
    local codes <const> = {}
    mock.set { faults = { ["/b/a.jsonl"] = { 404, 404 } } }
    assert.same({ 1, "", "" }, { read({ text = lines(1) }, function(_, code) codes[code] = true end) })
    assert.same({ EUNAVAILABLE = true }, codes)
  end)

  it("is skipped with a warning if it was deleted, and the store's 404 has no error code", function()
    assert.same({ 0, "", "a.jsonl was deleted before it could be read" },
      { read { text = lines(1), quirk = "deleted without-error-code" } })
  end)

  for fault, listing in pairs {
    ["an error with status 200"] = "<Error><Code>InternalError</Code></Error>",
    ["truncated without a token"] = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
  } do
    it("is not missed if the first listing is " .. fault, function()
      finally(function() mock.set { listing = "" } end)
      mock.set { listing = listing }
      assert.same({ 1, "", "" }, { read({ text = lines(1) }, function(message)
        assert.matches("listing", message)
        mock.set { listing = "" }
      end) })
    end)
  end
end)
