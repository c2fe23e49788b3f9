-- A database destination stores checkpoints (positions in the source) beside the rows. A replaced workflow instance
-- must not delete the checkpoints of its successor.

local connector <const> = require "spec.support.connector"
local helper <const> = require "spec.support.helper"
local postgres <const> = require "spec.support.postgres"

describe("a database destination deletes an obsolete checkpoint, "
  .. "unless a newer workflow instance has taken over,", function()
  local function check(name, options)
    local old = assert(connector.destination(name, options))
    assert(old:positions())
    assert(old:write({ { id = 1 } }, nil, 1))
    assert(old.side.forget(old.handle, { "other", "it's" }))
    assert.same({ log = { offset = 1 } }, old:positions())
    local new = assert(connector.destination(name, options, { epoch = 2 }))
    assert(new:positions())
    assert(new:write({ { id = 2 } }, 1, 2))
    assert(old.side.forget(old.handle, { "log" }))
    assert.same({ log = { offset = 2 } }, new:positions())
    assert(new.side.forget(new.handle, { "log" }))
    assert.same({}, new:positions())
    old:close()
    new:close()
  end

  it("in SQLite", function()
    local folder = helper.new_folder()
    finally(function() helper.remove(folder) end)
    check("sqlite", { path = folder .. "/shop.db", table = "t", create = true })
  end)

  it("in PostgreSQL", function()
    if postgres.why_not() then return pending(postgres.why_not()) end
    local server <close> = postgres.start()
    check("postgres", { url = server.url, table = "t", create = true })
  end)
end)
