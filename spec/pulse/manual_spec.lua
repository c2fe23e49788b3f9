-- Catches: a command that a man page does not know.

local command = require "mycorrizal.command"
local helper = require "spec.support.helper"

local function read_page(path)
  local file <close> = assert(io.open(path))
  local text = file:read("a"):gsub("\\f.", ""):gsub("\\([-e])", "%1"):gsub('"', "")
  return text
end

describe("the list of command files", function()
  it("leads to every command and alias", function()
    for _, definition in ipairs(command.all()) do
      assert.equal(definition, command.find(definition.name), definition.name)
      assert.equal(definition, command.find(definition.alias or definition.name), definition.alias)
    end
  end)
end)

describe("the man page", function()
  it("of pulse names every command", function()
    local headings, missing = ",", {}
    local part = read_page("pulse/pulse.1"):match("\n%.SH COMMANDS(.*)\n%.SH EVENTS")
    for heading in part:gmatch("\n%.TP\n%.%u+ ([^\n]+)") do
      headings = ("%s %s,"):format(headings, (heading:gsub(" +", " "):gsub(" ,", ",")))
    end
    for _, definition in ipairs(command.all()) do
      if not headings:find(", " .. definition.name:gsub("%-", "%%-") .. "[ ,]") then
        missing[#missing + 1] = definition.name
      end
    end
    assert.same({}, missing)
  end)

  it("of mycorrizal names every command", function()
    local page, missing, count = read_page("runtime/cli/mycorrizal.1"), {}, 0
    for name in helper.run({ "--help" }).out:gmatch("\n  (%l[%l ]*%l)  ") do
      count = count + 1
      if not page:find("\n.B mycorrizal " .. name .. "\n", 1, true) then missing[#missing + 1] = name end
    end
    assert.is_true(count > 5)
    assert.same({}, missing)
  end)
end)
