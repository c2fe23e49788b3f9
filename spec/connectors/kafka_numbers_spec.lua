-- The native Kafka client refuses a partition or an offset that does not fit the protocol. It needs no broker for that.

local native <const> = require "mycorrizal.modules.native"

describe("the Kafka client", function()
  local library <const>, message <const> = native.load "kafka"
  if not library then return pending(message) end

  it("refuses a partition or an offset that it would have to truncate", function()
    local client <close> = assert(library.open(false, 1000, {}))
    assert.error_matches(function() client:start("topic", { { 1 << 32, 0 } }) end, "partition must be an integer")
    assert.error_matches(function() client:start("topic", { { 0, 0.5 } }) end, "offset must be an integer")
    assert.error_matches(function() client:commit_offsets { { "topic", -1, 0 } } end, "partition must be an integer")
  end)
end)
