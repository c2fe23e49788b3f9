-- glibc reserves less than 2 KiB of static thread-local storage for all the libraries that a process loads.

local helper <const> = require "spec.support.helper"

describe("the native modules", function()
  it("need no static thread-local storage, so that a process can load all of them", function()
    local command <const> = ("readelf --dynamic %s/lib/mycorrizal/*.so"):format(helper.build)
    local result <const> = helper.run_program { "sh", "-c", command }
    assert.equal(0, result.status)
    assert.matches("NEEDED", result.out)
    assert.is_nil(result.out:find "STATIC_TLS")
  end)
end)
