-- The error messages for a missing native Lua module, or a missing library that it needs.

local core <const> = require "mycorrizal.core"
local helper <const> = require "spec.support.helper"
local native <const> = require "mycorrizal.modules.native"
local uv <const> = require "luv"

describe("loading a native module", function()
  local folder

  before_each(function()
    folder = helper.new_folder()
    uv.os_setenv("MYCORRIZAL_MODULES", folder)
  end)
  after_each(function()
    uv.os_unsetenv("MYCORRIZAL_MODULES")
    helper.remove(folder)
  end)

  it("fails and names the shared library that is not installed", function()
    local function cc(...)
      assert.equal(0, helper.run_program({ "cc", "-shared", "-fPIC", ... }).status)
    end
    helper.write(folder .. "/gone.c", "int gone(void); int gone(void) { return 0; }")
    helper.write(folder .. "/it.c", "int gone(void); int luaopen_it(void); int luaopen_it(void) { return gone(); }")
    cc("-Wl,-soname,libgone.so.0", "-o", folder .. "/gone.so", folder .. "/gone.c")
    cc("-o", folder .. "/it.so", folder .. "/it.c", folder .. "/gone.so")
    os.remove(folder .. "/gone.so")
    assert.same({ nil, "it needs libgone.so.0, which is not installed", "ENOTFOUND" }, { native.load("it") })
  end)

  it("fails and names the Debian package to install if a known shared library is missing", function()
    local load_module <const> = core.load_module
    finally(function() core.load_module = load_module end)
    core.load_module = function()
      return nil, "libpq.so.5: cannot open shared object file: No such file or directory", "EIO"
    end
    local _, message = native.load("postgres")
    assert.equal("postgres needs libpq.so.5, which is not installed: sudo apt install libpq5", message)
  end)

  it("fails and names the package and the build option if the module is not installed", function()
    -- Use a new process, because the test process may have loaded the module already.
    local script <const> = helper.write(folder .. "/load.lua",
      'print((select(2, require("mycorrizal.modules.native").load("kafka"))))')
    assert.equal("the module kafka.so is not installed: install the package libmycorrizal0-kafka, or install "
      .. "librdkafka-dev and rebuild with -DMYCO_MODULE_KAFKA=ON\n",
      helper.run_program({ helper.build .. "/bin/mycorrizal", "lua", script }).out)
  end)

  it("fails and names the file and the search location if the module is unknown", function()
    local _, message, code = native.load("postgres2")
    assert.equal("ENOTFOUND", code)
    assert.matches("cannot find postgres2.so next to the library", message, 1, true)
  end)
end)
