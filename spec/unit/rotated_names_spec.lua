-- Catches: a rotated file that is taken for a new one, and another program's file that is taken for a rotated one.

package.path = package.path:find("./modules/?.lua", 1, true) and package.path
  or "./modules/?.lua;./modules/?/init.lua;" .. package.path

local names = require "connectors.file.rotated_names"

describe("names of rotated files", function()
  it("are told from others", function()
    local rotated <const> = {
      "app.log.1", "app.log.1.gz", "app.log-20261224", "app.log-20261224.zst", "app-20261224.log",
      "app.1.log.gz", "app.log.old",
    }
    for _, name in ipairs(rotated) do assert.is_true(names.is_rotated(name, "app.log"), name) end
    for _, name in ipairs { "app.log", "other.log", "app-web.log", "app.logs", "apple.log", "app.txt" } do
      assert.is_false(names.is_rotated(name, "app.log"), name)
    end
  end)

  it("are generations when they have a number or a date", function()
    assert.is_true(names.is_generation("app.log.2.gz", "app.log"))
    assert.is_true(names.is_generation("app-20261224.log", "app.log"))
    assert.is_false(names.is_generation("app.log.lock", "app.log"))
  end)
end)
