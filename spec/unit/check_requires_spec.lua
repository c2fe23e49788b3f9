-- Tests the layering check of Lua modules. Catches a dependency on a higher layer that it accepts, and a dependency on
-- a lower layer that it rejects.

local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

local function check(path, source)
  local folder <const> = helper.new_folder()
  finally(function() helper.remove(folder) end)
  local script <const> = 'cd "$1" && mkdir -p "${2%/*}" && printf "%s\\n" "$3" >"$2" && echo "$2" | lua5.4 "$4"'
  local checker <const> = uv.cwd() .. "/scripts/lint/check-requires.lua"
  return helper.run_program { "sh", "-c", script, "sh", folder, path, source, checker }
end

describe("the layering check of Lua modules", function()
  for path, source in pairs {
    ["modules/connectors/x/init.lua"] = 'local plan = require "mycorrizal.workflow.definition.plan"',
    ["modules/workflow/lua/mycorrizal/workflow/x.lua"] = 'return require("mycorrizal.daemon." .. name)',
    ["modules/daemon/lua/mycorrizal/daemon/x.lua"] = "pcall(require, 'mycorrizal.fleet.rollout')",
    ["modules/control/lua/mycorrizal/fleet/x.lua"] = 'require "mycorrizal.workflow.cli.main"',
    ["lua/mycorrizal/io/x.lua"] = 'require "pulse.client"',
  } do
    it("rejects a require of a higher layer in " .. path, function()
      local result <const> = check(path, source)
      assert.equal(1, result.status)
      assert.matches(path .. ":1: ", result.out, 1, true)
    end)
  end

  for source, reason in pairs {
    ['require "mycorrizal.connector.schema"'] = "the core must not require",
    ['require "mycorrizal.command.workflow"'] = "the core must not require",
    ['require("mycorrizal.fleet." .. name)'] = "the core must not require",
    ['require "control.routes"'] = "the core must not require",
    ['require "mycorrizal.workflow.fit"'] = "is not the current name",
  } do
    it("rejects a file of the core that contains this line: " .. source, function()
      local result <const> = check("pulse/x.lua", source)
      assert.equal(1, result.status)
      assert.matches(reason, result.out, 1, true)
    end)
  end

  it("accepts a require of a lower layer, and ignores comments", function()
    local source <const> = 'require "mycorrizal.connector.schema"\n-- require "pulse.client"'
    assert.equal(0, check("modules/connectors/x/init.lua", source).status)
  end)
end)
