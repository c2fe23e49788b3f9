-- What the ways of scripts/bench/connectors share: their input, and how time is taken.

local helper <const> = require "spec.support.helper"
local listening <const> = require "spec.support.listening_workflow"
local loop <const> = require "mycorrizal.io.loop"
local stream <const> = require "mycorrizal.io.socket"
local uv <const> = require "luv"

local M <const> = {}

local TOP <const> = assert(uv.cwd())
local PATIENCE <const> = 600

---@class bench.took
---@field seconds number
---@field processor number seconds of it

-- ── Measuring ──

-- Seconds of the processor that a process took, with its children.
function M.time_of(pid)
  local stat <close> = io.open(("/proc/%s/stat"):format(pid))
  local fields <const> = {}
  for field in (stat and stat:read("a"):match "%) (.*)" or ""):gmatch "%S+" do fields[#fields + 1] = field end
  return ((fields[12] or 0) + (fields[13] or 0) + (fields[14] or 0) + (fields[15] or 0)) / 100
end

function M.call(...)
  local process <const> = helper.spawn { ... } -- however long it takes
  if process:wait_end() ~= 0 then error(("%s: %s%s"):format((...), process.err, process.out), 0) end
  return process.out
end

-- Until a receiver has written all; work() has the senders send.
function M.receive(receiver, count, work)
  local before <const>, began_ms <const> = M.time_of(receiver:pid()), loop.now_ms()
  work()
  helper.wait_until(count .. " records", PATIENCE, function() return receiver:count() >= count end)
  return { seconds = (loop.now_ms() - began_ms) / 1000, processor = M.time_of(receiver:pid()) - before }
end

-- The same of programs that end by themselves, and of servers that they ask, if those count.
function M.run(server_time, ...)
  server_time = server_time or function() return 0 end
  local own <const>, server <const>, began_ms <const> = M.time_of "self", server_time(), loop.now_ms()
  M.call(...)
  local seconds <const> = (loop.now_ms() - began_ms) / 1000
  return { seconds = seconds, processor = M.time_of "self" - own + server_time() - server }
end

-- ── Input ──

M.RECORD = '{"id":%d,"cents":%d,"status":"paid","customer":"de-4711","time":"2026-12-24T08:00:00Z"}'

local folder <const> = helper.new_folder()

function M.input(name, count, line)
  local path <const> = ("%s/%s"):format(folder, name)
  local file <close> = assert(io.open(path, "wb"))
  for id = 1, count do file:write(line:format(id, id * 7919 % 100003), "\n") end
  return path
end

function M.new_place() return assert(uv.fs_mkdtemp(folder .. "/XXXXXX")) end

function M.remove_all() helper.remove(folder) end

-- A workflow of these steps in a folder, to its end.
function M.workflow(server_time, place, steps)
  local file <const> = helper.write(place .. "/it.lua", ("return { %s }"):format(steps))
  return M.run(server_time, helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once")
end

-- A program that writes into `out.jsonl` of a folder.
function M.into_file(server_time, place, ...)
  return M.run(server_time, "bash", "-c", 'out=$1; shift; exec "$@" >"$out"', "-", place .. "/out.jsonl", ...)
end

-- What did not do all of its work is not fast.
function M.expect(count, found)
  if tonumber(found) ~= count then error(("%d records were expected, and there are %s"):format(count, found), 2) end
end

function M.expect_lines(count, path) M.expect(count, M.call("wc", "-l", path):match "%d+") end

-- ── Other tools ──

local function free_port()
  local listener <const> = assert(stream.listen("127.0.0.1:0", function() end))
  listener:close()
  return math.tointeger(tonumber(listener.address:match "%d+$"))
end

local function place(text, values)
  return (text:gsub("@(%u+)", values))
end

-- One that is unpacked in build/, with a configuration and a port.
function M.other(configuration, argv)
  local values <const> = { PORT = free_port(), INSIDE = free_port(), OWN = M.new_place() }
  values.PEERS = TOP .. "/build/pipeline-peers/bin"
  helper.write(values.OWN .. "/conf", place(configuration, values))
  local words <const> = {}
  for i, word in ipairs(argv) do words[i] = place(word, values) end
  local receiver <const> = listening.other(values.OWN, words)
  receiver.port = values.PORT
  helper.wait_until("it to listen", 20, function()
    if receiver.process.status then error(receiver:said(), 0) end
    local connection <close> = stream.connect("127.0.0.1:" .. values.PORT)
    return connection
  end)
  return receiver
end

return M
