-- The postgres destination must not stall permanently because its session remains in a failed transaction, or because a
-- frozen former writer holds the lock on the positions.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local connection_options <const> = require "connectors.postgres.connection_options"
local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"
local positions <const> = require "connectors.postgres.positions"
local sessions <const> = require "connectors.postgres.session"

describe("a new writer of the postgres destination's checkpoint table", function()
  local server

  setup(function() server = postgres.start() end)
  teardown(function() server:stop() end)

  it("terminates a frozen former writer that holds the lock, and takes over on its next attempt", function()
    local parameters <const> = assert(connection_options.read({ url = server.url }, { name = "spec" }))
    local former <const> = assert(sessions.open(parameters, 60))
    local session <const> = assert(sessions.open(parameters, 60, { lock_timeout = "50ms" }))
    finally(function()
      former:close()
      session:close()
    end)
    local owner <const> = { key = "'home', 'flow', 'edge'", where = "workflow = 'flow'", epoch = 1 }
    assert.same({}, positions.take(former, owner))
    assert(former:query "begin; select epoch from mycorrizal_positions for update")
    assert.equal("EBUSY", select(3, positions.take(session, owner)))

    helper.wait_until("the former writer to be ended", 20, function() return not former:query "select 1" end)
    assert.same({ {} }, { positions.take(session, owner) })

    local stale <const> = assert(sessions.open(parameters, 60, { lock_timeout = "50ms" }))
    assert(session:query "begin; select epoch from mycorrizal_positions for update")
    assert.equal("EBUSY", select(3, positions.take(stale, { key = owner.key, where = owner.where, epoch = 0 })))
    stale:close()
    assert(session:query "commit") -- The writer with the lower epoch has not terminated this session.
  end)
end)
