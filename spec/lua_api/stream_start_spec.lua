-- Tests reading and consuming a stream from an offset or a time that it has not reached yet.

local helper <const> = require "spec.support.helper"
local task <const> = require "mycorrizal.task"

describe("a start offset or time", function()
  local folder, node

  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder)
  end)

  teardown(function()
    node:close()
    helper.remove(folder)
  end)

  it("beyond a stream's end skips new messages until that offset, but math.maxinteger skips no new message", function()
    local stream <const> = assert(node.cytoplasm:stream("offsets", { partitions = 1 }))
    local third <const> = assert(stream:consume("third", { from = 3 }))
    local newest <const> = assert(stream:consume("newest", { from = math.maxinteger }))
    assert.equal(3, assert(stream:read { from = 3 }).next)
    for i = 1, 3 do assert(stream:publish("a", i)) end
    assert.equal(3, assert(third:fetch(1, { wait = "30s" }))[1].offset)
    assert.equal(1, assert(newest:fetch(1, { wait = "30s" }))[1].offset)
    third:close()
    newest:close()
  end)

  it("can be given in seconds or in milliseconds, for stream reads and for jobs", function()
    local stream <const> = assert(node.cytoplasm:stream("units", { partitions = 1 }))
    assert(stream:publish("a", 1))
    local time_ms <const> = assert(stream:read())[1].time_ms
    for _, per_unit_ms in ipairs { 1000, 1 } do
      assert.equal(1, #assert(stream:read { at = time_ms / per_unit_ms }))
      assert.equal(0, #assert(stream:read { at = (time_ms + 1) / per_unit_ms }))
    end
    assert.equal(0, #assert(stream:read { at = os.time() + 60 }))
    local has_run = false
    local worker <const> = assert(node.jobs:work("units", {}, function() has_run = true end))
    assert(node.jobs:push("units", 1, { at = time_ms }))
    helper.wait_until("the job runs", 30, function() return has_run end)
    worker:stop()
  end)

  it("of a job that is in the year 9999, in seconds, is rejected and not mistaken for milliseconds", function()
    local id <const>, message <const> = node.jobs:push("far", 1, { at = 253402300799 })
    assert.is_nil(id)
    assert.matches("more than ten years", message)
  end)

  it("in the future skips the stream messages that are published before that time", function()
    local stream <const> = assert(node.cytoplasm:stream("times", { partitions = 1 }))
    local at <const>, page = (os.time() + 3600) * 1000, nil
    assert(stream:consume("later", { at = at })):close()
    task.start(function() page = assert(stream:read { at = at, wait = "500ms" }) end)
    assert(stream:publish("a", 1))
    local later <const> = assert(stream:consume("later", {}))
    assert.equal(0, #assert(later:fetch(1, { wait = "200ms" })))
    assert.equal(0, #helper.wait_until("the read ends", 30, function() return page end))
    later:close()
  end)
end)
