-- Checks that the man pages cover every command.

local command = require "mycorrizal.command"
local helper = require "spec.support.helper"

local function read_page(name)
  local file <close> = assert(io.open(helper.build .. "/man/" .. name))
  local text = file:read("a"):gsub("\\f.", ""):gsub("\\([-e])", "%1"):gsub('"', "")
  return text
end

describe("the index of pulse's command files", function()
  it("finds every command by its name and by its alias", function()
    for _, definition in ipairs(command.all()) do
      assert.equal(definition, command.find(definition.name), definition.name)
      assert.equal(definition, command.find(definition.alias or definition.name), definition.alias)
    end
  end)
end)

describe("the man page", function()
  it("of pulse has a section for every command", function()
    local page, missing = read_page("pulse.1"), {}
    for _, definition in ipairs(command.all()) do
      if not page:find("\n.SS pulse " .. definition.name .. "\n", 1, true) then
        missing[#missing + 1] = definition.name
      end
    end
    assert.same({}, missing)
  end)

  it("of mycorrizal has a section for every command", function()
    local page, missing, count = read_page("mycorrizal.1"), {}, 0
    for name in helper.run({ "--help" }).out:gmatch("\n  (%l[%l ]*%l)  ") do
      count = count + 1
      if not page:find("\n.SS mycorrizal " .. name .. "\n", 1, true) then missing[#missing + 1] = name end
    end
    assert.is_true(count > 5)
    assert.same({}, missing)
  end)

  for _, name in ipairs({ "mycorrizal.1", "pulse.1" }) do
    it(name .. " contains no leftover Markdown or placeholder", function()
      local page <const> = read_page(name)
      for _, pattern in ipairs({ "`", "\n|", "\n#", "%]%(", "&%l+;", "\n@%u+@", "\n\n" }) do
        assert.is_nil(page:match(pattern .. "[^\n]*"))
      end
    end)
  end
end)
