-- The file source reads the outputs of a file destination in the order in which they were written.

local helper <const> = require "spec.support.helper"
local once <const> = require "spec.support.workflow_once"
local uv <const> = require "luv"

local DATED <const> = {
  "x-20261224T183000", "x-20261224T183000-2", "x-20261224T183000-9", "x-20261224T183000-10", "x-20261224T183001",
  "x-20261224T183001-2",
}

describe("the file source reads rotated output files (with a timestamp in their names)", function()
  local folder
  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function check(mode, names, step)
    local expected <const> = {}
    for i, name in ipairs(names) do
      expected[i] = ('{"n":%d}\n'):format(i)
      assert(uv.fs_utime(helper.write(("%s/%s.jsonl"):format(folder, name), expected[i]), 1e9, 1e9 + i * step))
    end
    assert.equal(table.concat(expected),
      once.succeed(folder, ('{ "file", path = "x*.jsonl", mode = %q }, { "stdout" }'):format(mode)))
  end

  for _, mode in ipairs { "follow", "whole" } do
    it("after an older file with a plain name, in mode " .. mode, function()
      check(mode, { "x", table.unpack(DATED) }, 1)
    end)
    it("before a newer file with a plain name, in mode " .. mode, function()
      check(mode, { DATED[1], DATED[2], "x" }, 1)
    end)
    it("in modification time order, in mode " .. mode, function() check(mode, DATED, 1) end)
    it("in name order if modification times are equal, in mode " .. mode, function() check(mode, DATED, 0) end)
  end
end)
