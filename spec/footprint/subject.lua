-- A build whose footprint is measured. Each scenario runs in a process of that build, with probe.c.

package.path = "scripts/bench/?.lua;" .. package.path

local callgrind <const> = require "callgrind"
local free_ports <const> = require("spec.support.cluster").free_ports
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local releases <const> = require "spec.support.releases"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

local RUN_SECONDS_MAX <const> = 1200
local NODES_MAX <const> = 3
local COMPILE <const> = 'cc -O2 -shared -fPIC -o "$0" spec/footprint/probe.c $(pkg-config --cflags lua5.4) -lzstd'

---@class footprint.subject
---@field prefix string
---@field plant string? An error that the scenarios add, to show that it is noticed.
---@field private directory string
local Subject <const> = {}
Subject.__index = Subject

function Subject:__close() helper.remove(self.directory) end

---@param name string The directory of a build or installation, or the version of a release.
---@param plant string?
---@return footprint.subject
function M.open(name, plant)
  local prefix <const> = name:find "^[%d.]+$" and releases.program_of(name):match "^(.*)/bin/" or name
  local self <const> = setmetatable({ prefix = prefix, plant = plant, directory = helper.new_folder() }, Subject)
  local compiler <const> = helper.spawn { "sh", "-c", COMPILE, self.directory .. "/probe.so" }
  assert(compiler:wait_end() == 0, compiler.err)
  return self
end

---@param name string
---@return boolean
function Subject:has_module(name) return uv.fs_stat(("%s/lib/mycorrizal/%s.so"):format(self.prefix, name)) ~= nil end

--- Runs a scenario, and returns its result. With `counts_instructions`, the result's field `counts` lists the total of
--- the dump of each of its `samples`.
---@param scenario string
---@param settings table
---@return table
function Subject:run(scenario, settings)
  local directory <const>, probe <const> = helper.new_folder(), self.directory .. "/probe.so"
  local _ <close> = setmetatable({}, { __close = function() helper.remove(directory) end })
  local given <const> = { directory = directory, plant = self.plant, ports = free_ports(2 * NODES_MAX) }
  for name, value in pairs(settings) do given[name] = value end
  local argv <const> = { "env", "LD_PRELOAD=" .. probe, "FOOTPRINT_PROBE=" .. probe }
  if settings.trim_threshold then argv[#argv + 1] = "MALLOC_TRIM_THRESHOLD_=" .. settings.trim_threshold end
  if settings.counts_instructions then
    local words <const> = callgrind.command(directory, { "--instr-atstart=no", "--fair-sched=yes", "--vgdb=no", "-q" })
    table.move(words, 2, #words, #argv + 1, argv)
  end
  table.move({ self.prefix .. "/bin/mycorrizal", "lua", "spec/footprint/host.lua", scenario, json.encode(given) }, 1, 5,
    #argv + 1, argv)
  local process <const> = helper.spawn(argv)
  local status <const> = task.deadline(RUN_SECONDS_MAX, process.wait_end, process)
  process:kill "sigkill"
  if status ~= 0 then
    error(("%s ended with %s:\n%s"):format(table.concat(argv, " "), status or "a timeout", process.err:sub(-2000)), 0)
  end
  local result <const> = json.decode(process.out:match "([^\n]*)\n$")
  if settings.counts_instructions then
    result.counts = {}
    for i = 1, #result.samples do result.counts[i] = callgrind.total(callgrind.take_dump(directory, i)) end
  end
  return result
end

return M
