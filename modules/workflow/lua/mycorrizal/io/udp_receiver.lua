-- Receives UDP datagrams in batches. When the buffer is full, datagrams stay in the kernel, which counts those that it
-- drops, so every loss can be reported.

local loop <const> = require "mycorrizal.io.loop"
local platform <const> = require "mycorrizal.io.platform"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local udp_port <const> = require "mycorrizal.io.udp_port"
local uv <const> = require "luv"
local wait_for_wake <const> = require "mycorrizal.util.wait_for_wake"

local M <const> = {}

local BUFFERED_BYTES_MAX <const> = 1 << 20 -- Receiving pauses while this many bytes are buffered.
local SOCKET_BUFFER_SIZE <const> = 4 << 20 -- The requested socket buffer size; net.core.rmem_max caps it.
local DRAIN_TIMEOUT_MS <const> = 1000

---@class myco.io.udp_receiver
---@field address string The bound address.
---@field private handle uv.uv_udp_t
---@field private datagrams string[]
---@field private senders string[]
---@field private size integer
---@field private size_max integer
---@field private has_received boolean?
---@field private proc_path string? On Linux, the file under /proc/net that lists this socket.
---@field private inode string
---@field private dropped integer The drop counter that was last read from that file.
---@field private wake fun()?
---@field private paused boolean?
local Receiver <const> = {}
Receiver.__index = Receiver

local function on_datagram(self, data, sender)
  if not data or not sender then return end -- An error on an unconnected socket is transient, and takes no datagram.
  local new_count = #self.datagrams + 1
  self.datagrams[new_count], self.senders[new_count], self.size = data, sender.ip, self.size + #data
  self.has_received = true
  if self.size >= self.size_max and not self.paused then
    self.paused = true
    self.handle:recv_stop()
  end
  if self.wake then self.wake() end
end

local function start_receiving(self)
  return self.handle:recv_start(function(_, data, sender) on_datagram(self, data, sender) end)
end

--- Listens on HOST:PORT; port 0 binds a free one.
---@param host_port string
---@return myco.io.udp_receiver?
---@return string? message
---@return string? code
function M.open(host_port)
  local address, parse_error, code = socket.parse_address(host_port)
  if not address or address.path then
    return nil, parse_error or "a UDP address must be HOST:PORT, not a socket path", code or "EINVAL"
  end
  local handle = assert(uv.new_udp()) -- Avoids recvmmsg: a pause would lose the datagrams it had already read.
  local self = setmetatable({
    handle = handle, datagrams = {}, senders = {}, size = 0, size_max = BUFFERED_BYTES_MAX, dropped = 0,
  }, Receiver)
  local ok, message = udp_port.bind(handle, address)
  if ok then ok, message = start_receiving(self) end
  if not ok then
    handle:close()
    return socket.failure("cannot listen on UDP " .. host_port, message)
  end
  handle:recv_buffer_size(SOCKET_BUFFER_SIZE)
  self.address = socket.format_address(handle:getsockname())
  if platform.name == "linux" then
    self.proc_path = address.host:find(":", 1, true) and "/proc/net/udp6" or "/proc/net/udp"
    self.inode = tostring(uv.fs_fstat(handle:fileno()).ino)
  end
  return self
end

--- Waits for a datagram, and returns all buffered datagrams and the IP address of each sender.
---@return string[]? texts
---@return string[]|string senders Or an error message.
---@return string? code
function Receiver:take()
  if #self.datagrams == 0 and not self.handle:is_closing() then wait_for_wake(self) end
  local datagrams, senders = self.datagrams, self.senders
  if #datagrams == 0 then return nil, "closed", "ECLOSED" end
  self.datagrams, self.senders, self.size = {}, {}, 0
  if self.paused and not self.handle:is_closing() then
    self.paused = false
    start_receiving(self)
  end
  return datagrams, senders
end

--- Returns the number of datagrams that the kernel has dropped since the last call because its buffer was full.
--- Only Linux reports that.
---@return integer
function Receiver:count_dropped()
  local file <close> = self.proc_path and io.open(self.proc_path)
  for line in file and file:lines() or function() end do
    local inode, dropped = line:match("(%d+) %d+ %x+ (%d+)%s*$")
    if inode == self.inode then
      local new_drops = tonumber(dropped) - self.dropped
      self.dropped = self.dropped + new_drops
      return math.tointeger(new_drops)
    end
  end
  return 0
end

--- Receives the datagrams that are queued in the kernel, which close() would discard. Accepts no new ones.
function Receiver:receive_remaining()
  -- Connects the socket to itself, which keeps its queue but rejects other senders. Draining then needs no time limit.
  local own_address <const> = self.handle:getsockname()
  local drain_timeout_ms <const> = own_address and self.handle:connect(own_address.ip, own_address.port) and math.huge
    or DRAIN_TIMEOUT_MS
  self.size_max = BUFFERED_BYTES_MAX + 2 * SOCKET_BUFFER_SIZE -- Linux doubles the requested size.
  if self.paused then
    self.paused = false
    start_receiving(self)
  end
  local deadline_ms <const>, idle_polls = loop.now_ms() + drain_timeout_ms, 0
  repeat
    self.has_received = false
    task.sleep "1ms"
    idle_polls = self.has_received and 0 or idle_polls + 1
  until idle_polls == 2 or loop.now_ms() >= deadline_ms
end

--- Closes the socket. take() still returns the buffered datagrams.
function Receiver:close()
  if self.handle:is_closing() then return end
  udp_port.close(self.handle)
  if self.wake then self.wake() end
end
Receiver.__close = Receiver.close

return M
