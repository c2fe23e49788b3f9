-- The options with which the simulator runs and summarises many seeds.

local helper <const> = require "spec.support.helper"

describe("mycorrizal sim", function()
  local folder

  setup(function() folder = helper.new_folder() end)
  teardown(function() helper.remove(folder) end)

  local function run_file(lines)
    local path <const> = helper.write(folder .. "/seeds.txt", lines)
    return helper.run { "sim", "--file", path, "--seconds", "1", "--no-restore", "--no-lua" }
  end

  it("runs each line of a file, with the other options as defaults", function()
    local ran <const> = run_file "# A comment.\n\n--seed 4 --seeds 2 --nodes 1 # Another.\n--failover --kills 1\n"
    assert.equal(0, ran.status, ran.err)
    assert.matches("seed 4: ok.*seed 5: ok.*\n3 passed, 0 failed", ran.out)
  end)

  it("stops at an invalid line, and quotes it", function()
    for line, message in pairs { ["--starve-all"] = "needs --starved", ["--file other"] = "inside a file" } do
      local ran <const> = run_file(line .. "\n--seed 1\n")
      assert.not_equal(0, ran.status)
      assert.matches("seeds.txt: " .. line, ran.err, 1, true)
      assert.matches(message, ran.err, 1, true)
      assert.equal("", ran.out)
    end
  end)

  it("counts the pairs of features that met in a swarm", function()
    local ran <const> = helper.run { "sim", "--swarm", "--seed", "11", "--pairs", "--quiet" }
    assert.equal(0, ran.status, ran.err)
    assert.matches("\npairs [%w-]+[ 01]* 1[ 0]* 1\n", ran.out) -- A row ends with the runs of the feature itself.
  end)
end)
