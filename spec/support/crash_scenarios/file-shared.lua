-- Two sources, one of them with two branches, write to one compressed file.

local helper <const> = require "spec.support.helper"
local kills <const> = require "spec.support.crash_runner"
local way <const> = require "spec.support.crash_scenario"

local DEFINITION <const> = [[return {
  { "file", name = "first", path = "input.jsonl" },
  { "filter", name = "low", where = "cents < 50000" },
  { "filter", name = "high", where = "cents >= 50000", after = { "first" } },
  { "file", name = "second", path = "other.jsonl", after = {} },
  { "file", name = "out", path = "out.jsonl.gz", after = { "low", "high", "second" } },
}]]

local function feed(workflow)
  for _, name in ipairs { "input", "other" } do
    local file <close> = assert(io.open(("%s/%s.jsonl"):format(workflow.folder, name), "ab"))
    file:write(table.concat(workflow:lines(6000)))
  end
end

return {
  kills = 5,
  run = function(times)
    local workflow <close> = kills.new(DEFINITION, feed)
    local wanted, found = way.torment(workflow, {}, times, function()
      return way.look_at(helper.run_program({ "gzip", "-dc", workflow.folder .. "/out.jsonl.gz" }).out)
    end)
    return wanted, found, workflow.deaths
  end,
}
