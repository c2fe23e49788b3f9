-- A workflow whose source listens, as a program of its own: what is sent to it must come out as records.

local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

local M <const> = {}

---@class spec.listening
---@field folder string
---@field port integer?
---@field private process myco.process
---@field private counted { count: integer, size: integer }? lines of what came out, and up to where they were counted
local Listening <const> = {}
Listening.__index = Listening

--- A source into a file, in a folder of its own.
---@param source string the step as Lua; PORT stands for a free one
---@param destination string? likewise; without: what records() reads
---@return spec.listening
function M.start(source, destination)
  local steps <const> = ("return { %s, %s }"):format(source, destination or '{ "file", path = "out.jsonl" }')
  return setmetatable({ folder = helper.new_folder(), steps = steps }, Listening):restart(clusters.free_ports(1)[1])
end

--- Another program that does the same, and writes what it hears to `out.jsonl` in a folder.
---@param folder string
---@param argv string[]
---@return spec.listening
function M.other(folder, argv)
  return setmetatable({ folder = folder, process = helper.spawn(argv) }, Listening)
end

--- Starts it, whether or not it can listen.
---@param port integer? that it had without
function Listening:launch(port)
  helper.write(self.folder .. "/in.lua", (self.steps:gsub("PORT", port or self.port)))
  self.process = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", self.folder .. "/in.lua" }
end

--- Starts it, and waits until it said where it listens.
---@param port integer? that it had without
---@return spec.listening
function Listening:restart(port)
  self.counted = nil -- it takes back what it had not finished
  self:launch(port)
  local is_there = false
  local _ <close> = setmetatable({}, { __close = function() -- nobody has it to close it
    if not is_there then self.process:kill "sigkill" end
  end })
  self.port = helper.wait_until("a source that listens", 20, function()
    if self.process.status then error("it ended: " .. self.process.err, 0) end
    if self.process.err:find("subscribed to ", 1, true) then return 0 end -- a client, which has no port
    return math.tointeger(tonumber(self.process.err:match "listening on %a*:?/*[%d.]+:(%d+)"))
  end)
  is_there = true
  return self
end

--- Puts other words into its definition.
---@param before string
---@param after string
function Listening:say_otherwise(before, after)
  local from, to = self.steps:find(before, 1, true)
  self.steps = self.steps:sub(1, from - 1) .. after .. self.steps:sub(to + 1)
end

---@return integer
function Listening:pid() return self.process.pid end

--- What it said.
---@return string
function Listening:said() return self.process.err end

--- What has come out so far.
---@return table[]
function Listening:records()
  local records = {}
  local file <close> = io.open(self.folder .. "/out.jsonl", "rb")
  for line in file and file:lines "L" or function() end do
    if line:byte(-1) == 10 then records[#records + 1] = json.decode(line) end
  end
  return records
end

--- How many have come out so far: it reads only what is new since it was asked.
---@return integer
function Listening:count()
  local counted <const> = self.counted or { count = 0, size = 0 }
  local file <close> = io.open(self.folder .. "/out.jsonl", "rb")
  if not file then return 0 end
  file:seek("set", counted.size)
  for piece in function() return file:read(1 << 16) end do
    counted.size, counted.count = counted.size + #piece, counted.count + select(2, piece:gsub("\n", ""))
  end
  self.counted = counted
  return counted.count
end

--- Waits until so many have come out.
---@param count integer
function Listening:wait_count(count)
  helper.wait_until(count .. " records", 20, function() return self:count() >= count end)
end

--- The same, and gives them.
---@param count integer
---@return table[]
function Listening:wait(count)
  self:wait_count(count)
  return self:records()
end

--- Sends it a signal.
---@param name string
function Listening:signal(name) self.process:kill(name) end

--- Ends it, as somebody who types Ctrl-C or as `kill -9` does, and waits for it.
---@param signal string?
---@return integer status
function Listening:stop(signal)
  self.process:kill(signal or "sigint")
  return self.process:wait_end()
end

function Listening:close()
  self:stop "sigkill"
  helper.remove(self.folder)
end
Listening.__close = Listening.close

return M
