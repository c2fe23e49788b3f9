-- A node that speaks NATS' protocol, and a client of it without a library.

local client <const> = require "pulse.client"
local helper <const> = require "spec.support.helper"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local function address_of(node)
  local connected <const> = assert(client.connect(node.socket))
  local code <const> = "local m = node.modules.nats return m.handle and m.handle.address or m.error"
  local address <const> = helper.wait_until("nats", 20, function()
    local text = assert(connected:request({ op = "eval", code = code })).text
    return text ~= "nil" and text:gsub('^"(.*)"$', "%1")
  end)
  connected:close()
  return address
end

--- A node with the module, and where that listens.
---@param folder string
---@param options string? of the module, as in a configuration
---@param ... string more arguments of the node
---@return table node
---@return string address
function M.start(folder, options, ...)
  local config <const> = ('return { modules = { { "nats", listen = "127.0.0.1:0", %s } } }'):format(options or "")
  local node <const> = helper.start_node(folder, "--config", helper.write(folder .. "/config.lua", config), ...)
  return node, address_of(node)
end

-- ── A client that says what it is told ──

local Talk <const> = {}
Talk.__index = Talk

--- Connects; with options it says CONNECT.
---@param address string
---@param options string?
---@return table
function M.talk(address, options)
  local self <const> = setmetatable({ connection = assert(stream.connect(address)), said = "" }, Talk)
  self.address = address
  self.info = self:line()
  if options then self:send(("CONNECT %s\r\n"):format(options)) end
  return self
end

function Talk:send(bytes) return self.connection:write(bytes) end

-- Up to a pattern; nil: the server closed it before.
function Talk:read(pattern)
  return (task.deadline("20s", function()
    while true do
      local _, to = self.said:find(pattern)
      if to then
        local found <const> = self.said:sub(1, to)
        self.said = self.said:sub(to + 1)
        return found
      end
      local bytes <const> = self.connection:read()
      if not bytes then return nil end
      self.said = self.said .. bytes
    end
  end))
end

-- The next one; behind the first not INFO, which a server may say again at any time.
function Talk:line()
  local line <const> = self:read "\r\n"
  if self.info and line and line:find "^INFO " then return self:line() end
  return line
end

-- What came until now.
function Talk:ask(bytes)
  self:send(bytes .. "PING\r\n")
  return self:read "PONG\r\n"
end

function Talk:close() self.connection:close() end
Talk.__close = Talk.close

return M
