-- The control plane caches which streams and septa the published workflows use, and derives the daemons' permissions
-- from that. Checks that the cache does not stay outdated.

local helper <const> = require "spec.support.helper"
local receive_records <const> = require "mycorrizal.fleet.receive_records"
local registry <const> = require "mycorrizal.fleet.daemon_registry"

describe("a remote daemon", function()
  it("may read the source stream of a workflow that was published while the control plane was caching "
    .. "daemon permissions", function()
    local folder <const> = helper.new_folder()
    finally(function() helper.remove(folder) end)
    local node <close> = helper.open_node(folder)
    local fleet <const> = assert(registry.open(node))
    local receiver <const> = assert(receive_records.new(node, fleet))
    local septum <const>, daemon <const> = fleet.published.septum, { name = "d1", labels = {} }
    local is_announced
    assert(fleet.published:watch_publications(function() is_announced = true end))

    -- The first scan finds nothing, and returns only after a workflow was published and its notification has arrived.
    fleet.published.septum = { scan = function()
      fleet.published.septum = septum
      assert(septum:put("reader", { on = {}, into = { "from streams/orders" } }))
      helper.wait_until("the announcement", 20, function() return is_announced end)
      return pairs {}
    end }
    receiver:may_read(daemon, "streams/orders")

    helper.wait_until("the permission", 10, function() return receiver:may_read(daemon, "streams/orders") end)
    assert.equal("EDENIED", select(3, receiver:may_read(daemon, "streams/other")))
  end)
end)
