-- The sources `stream` and `redis` fail, or warn with gaps = "skip", if messages were deleted before they were read.

local helper <const> = require "spec.support.helper"
local module <const> = require "mycorrizal.modules.loader"
local record <const> = require "mycorrizal.record"
local redis <const> = require "spec.support.redis"

describe("the check for messages that were deleted before they were read", function()
  local folder, node, server
  setup(function()
    folder = helper.new_folder()
    node, server = helper.open_node(folder), redis.start()
  end)
  teardown(function()
    server:stop()
    node:close()
    helper.remove(folder)
  end)

  -- Each function returns a test stream with add(first, last), keep(count), which trims it to the newest messages,
  -- drop(id) and recreate(). The records are { id = N }.
  local SYSTEMS <const> = {}

  function SYSTEMS.stream(name)
    local stream = assert(node.cytoplasm:stream(name, {}))
    return {
      options = { stream = name }, part = "0",
      add = function(first, last)
        for from = first, last, 1000 do
          local messages <const> = {}
          for id = from, math.min(last, from + 999) do messages[#messages + 1] = { "a", { id = id } } end
          assert(stream:publish_many(messages))
        end
      end,
      keep = function(count) assert(stream:trim(assert(stream:info())[1].last + 1 - count)) end,
      drop = function(id) assert(stream:delete_message(id)) end,
      recreate = function()
        local began_ms <const> = assert(stream:read { from = 1, count = 1 })[1].time_ms
        assert(node.cytoplasm:delete_stream(name))
        helper.wait_until("a later time", 20, function() return os.time() * 1000 > began_ms end)
        stream = assert(node.cytoplasm:stream(name, {}))
      end,
      released = function(id) return { offset = id + 1 } end,
    }
  end

  function SYSTEMS.redis(name)
    local time = 1000
    return {
      options = { stream = name, url = server.url, timeout = 30 }, part = name,
      add = function(first, last)
        local lines <const> = {}
        for id = first, last do
          lines[#lines + 1] = ("xadd %s %d-%d json '{\"id\":%d}'\n"):format(name, time, id, id)
        end
        server:tell(table.concat(lines))
      end,
      keep = function(count) server:ask("xtrim", name, "maxlen", count) end,
      drop = function(id) server:ask("xdel", name, ("%d-%d"):format(time, id)) end,
      recreate = function()
        server:ask("del", name)
        time = time + 1
      end,
      released = function(id) return { id = ("%d-%d"):format(time, id) } end,
    }
  end

  local number = 0
  for _, kind in ipairs { "stream", "redis" } do
    describe("(source type: " .. kind .. ")", function()
      local side, stream, position, warnings

      before_each(function()
        number = number + 1
        side, stream = assert(module.declaration("connectors", kind)).source, SYSTEMS[kind]("gaps" .. number)
        position, warnings = nil, {}
      end)

      -- Runs the source once from the last position. Returns the IDs read, or nil and the error.
      local function run(more)
        more = more or {}
        local handle <const>, message, code = side.open(stream.options, {
          node = node, engine = record.engine(), positions = { [stream.part] = position }, name = "w", step = "in",
          stops = { [stream.part] = more.stops }, batch_size = 1024, once = true, start = more.start,
          log = function(_, text) warnings[#warnings + 1] = text end,
        })
        if not handle then return nil, message, code end
        local _ <close> = setmetatable({}, { __close = function() side.close(handle) end })
        local ids <const> = {}
        while true do
          local batch <const>, part, to = side.read(handle)
          if not batch and part then return nil, part, to end
          if not batch then return ids end
          for row in batch:rows() do ids[#ids + 1] = row.id end
          position = to
          if more.after_batch then more.after_batch(ids) end
        end
      end

      local function stops_with(pattern, ids, message, code)
        assert.is_nil(ids)
        assert.matches(pattern, message)
        assert.matches("--from start", message, 1, true)
        assert.equal("ENOTSUP", code)
      end

      it("fails the next run if unread messages were trimmed", function()
        stream.add(1, 3)
        assert.same({ 1, 2, 3 }, run())
        stream.add(4, 9)
        stream.keep(2)
        stops_with("^4 %a+ of .* were deleted before they were read", run())
      end)

      it("fails the next run even if the stream is now empty", function()
        stream.add(1, 3)
        assert(run())
        stream.add(4, 4)
        stream.keep(0)
        stops_with("^1 %a+ of .* were deleted", run())
      end)

      for _, start in ipairs { "start", "now" } do
        it(("fails a run even if the previous run (--from %s) read no message"):format(start), function()
          if start == "now" then stream.add(1, 2) end
          assert.same({}, run { start = start })
          stream.add(3, 6)
          stream.keep(1)
          stops_with("^3 %a+ of .* were deleted", run())
        end)
      end

      it("fails a run if unread messages are trimmed during that run", function()
        stream.add(1, 2500)
        stops_with("were deleted before they were read", run {
          after_batch = function(ids) if ids[1] then stream.keep(5) end end,
        })
      end)

      it("fails the run if an existing destination missed messages, "
        .. "even if a newly added destination did not", function()
        stream.add(1, 3)
        assert(run())
        stream.add(4, 9)
        stream.keep(2)
        local ahead <const> = position
        position = nil
        stops_with("^4 %a+ of .* were deleted", run { stops = { ahead } })
      end)

      it("only logs one warning with gaps = 'skip'", function()
        stream.options.gaps = "skip"
        stream.add(1, 3)
        assert(run())
        stream.add(4, 9)
        stream.keep(2)
        assert.same({ 8, 9 }, run())
        stream.add(10, 10)
        stream.keep(1)
        assert.same({ 10 }, run())
        assert.equal(1, #warnings)
        assert.matches("^4 ", warnings[1])
      end)

      it("passes if only messages that were already read are trimmed", function()
        stream.add(1, 3)
        stream.keep(2)
        assert.same({ 2, 3 }, run())
        stream.keep(0)
        assert.same({}, run())
        stream.add(4, 30)
        assert.equal(27, #assert(run { after_batch = function(ids) stream.keep(27 - #ids) end }))
        assert.same({}, warnings)
      end)

      it("passes if a message was deleted individually instead of trimmed", function()
        stream.add(1, 2)
        assert(run())
        stream.add(3, 6)
        stream.drop(3)
        stream.drop(6)
        assert.same({ 4, 5 }, run())
        stream.add(7, 7)
        assert.same({ 7 }, run())
      end)

      for _, count in ipairs { 1, 5 } do
        it(("fails the run if the stream was recreated with %d messages"):format(count), function()
          stream.add(1, 3)
          assert(run())
          stream.recreate()
          stream.add(1, count)
          stops_with("was deleted", run())
        end)
      end

      if kind == "stream" then
        -- A restore in diskless mode leaves the same kind of gap as these individual deletes.
        for _, last in ipairs { 4, 6 } do
          it(("still ends a batch at a destination's checkpoint if the message there was deleted "
            .. "(%d messages)"):format(last), function()
            stream.add(1, last)
            for id = 2, 4 do stream.drop(id) end
            position = stream.released(0)
            local ends <const> = {}
            assert.same(last == 4 and { 1 } or { 1, 5, 6 }, run {
              stops = { stream.released(3) }, after_batch = function() ends[#ends + 1] = position.offset end,
            })
            assert.same({ 2, 4, last + 1 }, ends)
          end)
        end

        it("passes if a trim covers an individually deleted message that an earlier run has already skipped", function()
          stream.add(1, 3)
          stream.drop(3)
          assert.same({ 1, 2 }, run())
          stream.keep(0)
          assert.same({}, run())
        end)
      end

      if kind == "redis" then
        it("fails the run if the stream was recreated with IDs both below and above the last ID read", function()
          stream.add(2, 3)
          assert(run())
          stream.recreate()
          server:ask("xadd", stream.part, "1-1", "id", 1)
          stream.add(1, 5)
          stops_with("was deleted", run())
        end)
      end

      it("fails the run if the stream is deleted during that run", function()
        stream.add(1, 2500)
        local is_deleted = false
        stops_with("was deleted", run {
          after_batch = function()
            if not is_deleted then stream.recreate() end
            is_deleted = true
          end,
        })
      end)

      it("also works with checkpoints that the previous release stored", function()
        stream.add(1, 9)
        position = stream.released(2)
        local ends <const> = {}
        assert.same({ 3, 4, 5, 6, 7, 8, 9 }, run {
          stops = { stream.released(4) }, after_batch = function() ends[#ends + 1] = position end,
        })
        assert.same(stream.released(4), ends[1])
        position = stream.released(2)
        stream.keep(2)
        stops_with("deleted", run())
      end)
    end)
  end
end)
