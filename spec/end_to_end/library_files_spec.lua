-- Tests the Lua files that are compiled into the library, with a copy of the program outside the build tree.

local helper = require "spec.support.helper"
local library = require "mycorrizal.library_files"
local uv = require "luv"

describe("the built-in Lua files", function()
  local home

  lazy_setup(function()
    home = helper.new_folder()
    assert(uv.fs_copyfile(helper.build .. "/bin/mycorrizal", home .. "/mycorrizal"))
  end)

  lazy_teardown(function() helper.remove(home) end)

  local function run(script, override)
    helper.write(home .. "/script.lua", 'local library = require "mycorrizal.library_files"\n' .. script)
    local ran <const> = helper.run_program {
      "env", "MYCORRIZAL_LUA=" .. (override or ""), home .. "/mycorrizal", "lua", home .. "/script.lua",
    }
    assert.equal("", ran.err)
    return ran.out
  end

  it("are replaced by the source files, which may be newer, when the program runs from the build tree", function()
    local _, path = library.read "mycorrizal/task.lua"
    assert.equal(uv.fs_realpath "lua/mycorrizal/task.lua", uv.fs_realpath(path))
  end)

  it("compile to the same code and line numbers as their sources", function()
    assert.equal("", run [[
      assert(not library.override() and #library.names() > 400)
      for _, name in ipairs(library.names()) do
        local file <close> = assert(io.open(os.getenv "SPEC_BUILD" .. "/share/mycorrizal/lua/" .. name))
        local function code(text) return name:find "%.lua$" and string.dump(assert(load(text, name))) or text end
        if code(library.read(name)) ~= code(file:read "a") then print(name .. " differs: build again") end
      end]])
  end)

  it("can be overridden individually by files in the MYCORRIZAL_LUA directory", function()
    for _, directory in ipairs { "/own", "/own/mycorrizal" } do assert(uv.fs_mkdir(home .. directory, 448)) end -- 0700
    helper.write(home .. "/own/mycorrizal/glob.lua", 'return "overridden"')
    local script <const> = 'print((require "mycorrizal.glob"), (select(2, require "mycorrizal.util.base64")))'
    assert.equal("overridden\tmycorrizal/util/base64.lua\n", run(script, home .. "/own"))
  end)
end)
