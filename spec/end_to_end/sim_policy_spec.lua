-- Runs a user's policy in a simulated cluster. Would catch: a policy that the simulation does not apply, a policy error
-- that is not reported, and a run that is not deterministic.

local helper <const> = require "spec.support.helper"

describe("mycorrizal sim --policy", function()
  local folder

  setup(function() folder = helper.new_folder() end)
  teardown(function() helper.remove(folder) end)

  local function simulate(...)
    return helper.run { "sim", "--seconds", "5", "--no-restore", ... }
  end

  local FIRST <const> = [[
return {
  kind = "placement",
  doc = "All on the first member.",
  place = function(world)
    %s
    local map = {}
    for h = 1, world.hyphae do map[h] = { world.members[1].id } end
    return map
  end,
  examples = { { given = { septum = "s", hyphae = 1, copies = 1, members = { { id = "a" } } }, expect = { { "a" } } } },
}
]]

  it("runs a cluster with several policies, and reports their effects", function()
    local path = helper.write(folder .. "/first.lua", FIRST:format "")
    local ran = simulate("--no-faults", "--policy", path, "--policy", "lua/mycorrizal/policy/election/sticky.lua")
    assert.equal(0, ran.status, ran.err)
    assert.matches("under placement/first, election/sticky: %d+ times", ran.out)
    local holders = 0
    for hyphae in ran.out:gmatch("primary of (%d+) hyphae") do holders = holders + (hyphae ~= "0" and 1 or 0) end
    assert.equal(1, holders, ran.out)
  end)

  it("with a policy that delays backups uploads the pending writes before it simulates the loss "
    .. "of all disks", function()
    local ran = helper.run { "sim", "--seconds", "2", "--policy", "persistence/scheduled" }
    assert.equal(0, ran.status, ran.err)
    assert.matches("under persistence/scheduled", ran.out, 1, true)
    assert.matches("what the plan lets wait was uploaded before the nodes lost everything", ran.out, 1, true)
  end)

  it("exits with the policy's error message if a policy raises an error", function()
    local path = helper.write(folder .. "/picky.lua", FIRST:format "if world.septum ~= 's' then error 'who?' end")
    local ran = simulate("--policy", path)
    assert.equal(1, ran.status)
    assert.matches("VIOLATION at %d+ ms: placement policy: version 1 failed on n%d, .* who%?", ran.err)
  end)

  it("rejects an invalid, duplicate or missing policy file before the simulation starts", function()
    local path = helper.write(folder .. "/wrong.lua", "return { kind = 'placement' }")
    assert.matches("wrong.lua: policy placement/wrong: the field 'doc' is missing", simulate("--policy", path).err, 1,
      true)
    local sticky = "lua/mycorrizal/policy/election/sticky.lua"
    assert.matches("already has the kind 'election'", simulate("--policy", sticky, "--policy", sticky).err, 1, true)
    assert.matches("there is no file", simulate("--policy", folder .. "/none.lua").err, 1, true)
    assert.equal(2, simulate("--no-lua", "--policy", sticky).status)
  end)
end)
