-- A directory of container logs, as a kubelet and a container runtime write it.

local file_clock <const> = require "spec.support.file_clock"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local uv <const> = require "luv"

local M <const> = {}

local TIME <const> = "2026-12-24T08:00:00.123456789Z"

---@class spec.pod_logs
---@field directory string
local Pods <const> = {}
Pods.__index = Pods

---@class spec.pod_logs.log
---@field path string
---@field rotated string[] the rotated files that are not compressed yet
---@field count integer rotations so far
local Log <const> = {}
Log.__index = Log

local function fragments(text, size, encode)
  local list <const> = {}
  for at = 1, math.max(1, #text), size do list[#list + 1] = encode(text:sub(at, at + size - 1), at + size > #text) end
  return table.concat(list)
end

--- Returns a line of output in the CRI format, split into fragments of `size` bytes.
---@param stream string
---@param text string
---@param size integer?
---@return string
function Pods.cri(stream, text, size)
  return fragments(text, size or 16384, function(piece, is_last)
    return ("%s %s %s %s\n"):format(TIME, stream, is_last and "F" or "P", piece)
  end)
end

--- Returns a line of output in the format of Docker's json-file driver, split into fragments of `size` bytes.
---@param stream string
---@param text string
---@param size integer?
---@return string
function Pods.docker(stream, text, size)
  return fragments(text, size or 16384, function(piece, is_last)
    local log <const> = json.encode(is_last and piece .. "\n" or piece)
    return ('{"log":%s,"stream":"%s","time":"%s"}\n'):format(log, stream, TIME)
  end)
end

M.cri, M.docker, M.TIME = Pods.cri, Pods.docker, TIME

--- Creates an empty directory.
---@return spec.pod_logs
function M.new() return setmetatable({ directory = helper.new_folder() }, Pods) end

--- Creates the empty log of a container.
---@param namespace string
---@param pod string
---@param name string
---@param restarts integer?
---@return spec.pod_logs.log
function Pods:container(namespace, pod, name, restarts)
  local parent <const> = ("%s/%s_%s_5f0c-11ee"):format(self.directory, namespace, pod)
  for _, path in ipairs { parent, parent .. "/" .. name } do assert(uv.fs_stat(path) or uv.fs_mkdir(path, 493)) end
  local path <const> = helper.write(("%s/%s/%d.log"):format(parent, name, restarts or 0), "")
  return setmetatable({ path = path, rotated = {}, count = 0 }, Log)
end

function Pods:close() helper.remove(self.directory) end
Pods.__close = Pods.close

--- Appends to the log.
---@param text string
function Log:write(text)
  local file <close> = assert(io.open(self.path, "ab"))
  assert(file:write(text))
end

--- Compresses the earlier rotated files through temporary files, and then renames the log.
---@param pause fun()? is called after each step
function Log:rotate(pause)
  pause = pause or function() end
  for _, path in ipairs(self.rotated) do
    -- The compressed file gets a later modification time than the log that follows it.
    file_clock.tick()
    assert(helper.spawn { "sh", "-c", 'gzip <"$0" >"$0.tmp"', path }:wait_end() == 0)
    pause()
    assert(uv.fs_rename(path .. ".tmp", path .. ".gz"))
    pause()
    assert(uv.fs_unlink(path))
    pause()
  end
  self.count = self.count + 1
  self.rotated = { self.path .. os.date("!.%Y%m%d-%H%M%S", 1798099200 + self.count) }
  assert(uv.fs_rename(self.path, self.rotated[1]))
  pause()
  helper.write(self.path, "")
end

return M
