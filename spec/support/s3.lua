-- A real S3 server (scripts/s3-server), behind a proxy that injects the faults of networks and overloaded stores.

local helper <const> = require "spec.support.helper"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

---@class spec.s3
---@field address string The proxy's address, "127.0.0.1:PORT".
---@field fault fun(head: string): string? Selects each request's fault: "busy", "lost", "silent", "slow", "damaged",
---"overwrites", "unable", "denied", "trickle" (the body is read slowly), or nil for none.
---@field slowest_ms integer The longest time that a request took to arrive.
---@field counts table<string, integer> The number of requests by injected fault. "passed" counts those without one.
local S3 <const> = {}
S3.__index = S3

--- Returns the reason why no server can run here, or nil.
---@return string?
function M.why_not()
  if os.execute("command -v radosgw >/dev/null 2>&1") then return nil end
  return "radosgw is not installed: run scripts/setup"
end

local function xml_answer(status, xml)
  return ("HTTP/1.1 %s\r\nContent-Type: application/xml\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s")
    :format(status, #xml, xml)
end

local BUSY_ANSWER <const> = xml_answer("503 Slow Down",
  "<Error><Code>SlowDown</Code><Message>Reduce your request rate.</Message></Error>")
local UNABLE_ANSWER <const> = xml_answer("501 Not Implemented",
  "<Error><Code>NotImplemented</Code><Message>A header is not implemented.</Message></Error>")
local DENIED_ANSWER <const> = xml_answer("403 Forbidden",
  "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>")
local STORED_ANSWER <const> = 'HTTP/1.1 200 OK\r\nETag: "1"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n'
local ANSWERS <const> = { busy = BUSY_ANSWER, unable = UNABLE_ANSWER, denied = DENIED_ANSWER }

--- Reads one request: its headers with the empty line, and its body. `pace(head)` may wait before each piece.
local function read_request(from, pace)
  local bytes = ""
  while not bytes:find("\r\n\r\n", 1, true) do
    local chunk = from:read()
    if not chunk then return nil end
    bytes = bytes .. chunk
  end
  local _, last = bytes:find("\r\n\r\n", 1, true)
  local head = bytes:sub(1, last)
  if head:lower():find("\r\nexpect: *100%-continue") then from:write("HTTP/1.1 100 Continue\r\n\r\n") end
  local size = tonumber(head:lower():match("\r\ncontent%-length: *(%d+)")) or 0
  local parts, have = { bytes:sub(last + 1) }, #bytes - last
  while have < size do
    pace(head, from)
    local chunk = from:read()
    if not chunk then return nil end
    parts[#parts + 1] = chunk
    have = have + #chunk
  end
  return head, table.concat(parts)
end

--- Forwards a request to the server, and returns the whole response.
local function forward(self, head, body)
  local to <close> = assert(stream.connect(self.upstream))
  head = head:gsub("\r\nExpect:[^\r]*", ""):gsub("\r\n", "\r\nConnection: close\r\n", 1)
  assert(to:write(head .. body))
  local parts = {}
  while true do
    local chunk = to:read()
    if not chunk then return table.concat(parts) end
    parts[#parts + 1] = chunk
  end
end

--- Corrupts one byte in the middle of an object. Other responses stay unchanged.
local function damage(head, answer)
  local _, last = answer:find("\r\n\r\n", 1, true)
  if not head:match("^GET /[^/? ]+/") or not answer:match("^HTTP/1.1 200") or #answer <= last then return nil end
  local at = last + (#answer - last + 1) // 2
  return answer:sub(1, at - 1) .. string.char(answer:byte(at) ~ 1) .. answer:sub(at + 1)
end

local function serve(self, client)
  local from <close> = client
  local fault
  local began = uv.now()
  local head, body = read_request(from, function(head)
    fault = fault or self.fault(head) or false
    if fault == "trickle" then task.sleep("1400ms") end
  end)
  if not head then return end
  if fault == nil then fault = self.fault(head) end
  fault = fault or nil
  self.slowest_ms = math.max(self.slowest_ms, uv.now() - began)
  if fault == "slow" then task.sleep("500ms") end
  local answer = ANSWERS[fault] or forward(self, head, body)
  if fault == "overwrites" and answer:match("^HTTP/1.1 412") then answer = STORED_ANSWER end
  if fault == "damaged" then
    local damaged = damage(head, answer)
    if damaged then answer = damaged else fault = nil end
  end
  self.counts[fault or "passed"] = (self.counts[fault or "passed"] or 0) + 1
  if fault == "silent" then from:read() end -- until the client gives up
  if fault ~= "lost" and fault ~= "silent" then from:write(answer) end
end

--- Starts server and proxy. Nodes that are started afterwards find the credentials in the environment.
---@return spec.s3
function M.start()
  local self = setmetatable({ folder = helper.new_folder(), counts = {}, slowest_ms = 0, fault = function() end }, S3)
  local starting = helper.spawn { "scripts/s3-server", "start", self.folder .. "/s3", "spec" }
  local status = task.deadline(60, function() return starting:wait_end() end)
  assert(status == 0, starting.err)
  for name, value in starting.out:gmatch("([%w_]+)=([^\n]*)") do
    if name:match("^AWS_") then uv.os_setenv(name, value) end
    if name == "S3_ENDPOINT" then self.upstream = value:match("^http://(.*)$") end
  end
  self.listener = assert(stream.listen("127.0.0.1:0", function(client)
    uv.recv_buffer_size(client.handle, 16 * 1024) -- so that a slow reader causes backpressure
    task.start(serve, self, client)
  end))
  self.address = self.listener.address
  return self
end

--- Returns the URL of a store on this server.
---@param prefix string
---@return string
function S3:url(prefix)
  return ("s3://spec/%s?endpoint=http://%s&path_style=yes&timeout=5s"):format(prefix, self.address)
end

--- Sets the server's quota for a bucket.
---@param bucket string
---@param size string The bucket's size limit, such as "200K".
function S3:limit(bucket, size)
  local ran = helper.run_program { "scripts/s3-server", "limit", self.folder .. "/s3", bucket, size }
  assert(ran.status == 0, ran.err)
end

--- Returns the times at which the server rejected an object of a bucket, in milliseconds of the day, from its log.
---@param bucket string
---@return number[]
function S3:refusals(bucket)
  local times = {}
  local wanted <const> = (':(%%d+):(%%d+):([%%d.]+) %%+0000%%] "PUT /%s/[^"]*" 403 '):format(bucket)
  for line in io.lines(self.folder .. "/s3/log/client.rgw.log") do
    local hour, minute, second = line:match(wanted)
    if hour then times[#times + 1] = ((hour * 60 + minute) * 60 + second) * 1000 end
  end
  return times
end

function S3:stop()
  self.listener:close()
  local stopping = helper.spawn { "scripts/s3-server", "stop", self.folder .. "/s3" }
  task.deadline(20, function() return stopping:wait_end() end)
  helper.remove(self.folder)
end

return M
