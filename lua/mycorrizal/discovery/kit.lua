-- The kit is the I/O interface of a discovery policy. Sockets that a run leaves open are closed when it ends. Every
-- operation has a timeout and a size limit. DNS and HTTP are loaded on first use, because many nodes need neither.

local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local loop <const> = require "mycorrizal.io.loop"
local task <const> = require "mycorrizal.task"
local text_file <const> = require "mycorrizal.io.text_file"
local udp <const> = require "mycorrizal.io.udp"

local M <const> = {}

local SOCKETS_MAX <const> = 16
local FILE_MAX <const> = 64 << 10

local function join(ip, port)
  return (ip:find(":", 1, true) and "[%s]:%d" or "%s:%d"):format(ip, port)
end

--- Returns ADDRESS:PORT for a name or a numeric address. Fails if the name has neither an A nor an AAAA record.
---@param resolve fun(name: string, kind: string, server: string?): string[]?, string?, string?
---@param name string
---@param port integer
---@param server string?
---@return string[]?
---@return string? message
---@return string? code
function M.addresses(resolve, name, port, server)
  local plain = name:gsub("^%[(.*)%]$", "%1")
  if plain:match("^%d+%.%d+%.%d+%.%d+$") or plain:find(":", 1, true) then return { join(plain, port) } end
  local found, message, code = {}, nil, nil
  for _, kind in ipairs { "A", "AAAA" } do
    local list, why, failed = resolve(name, kind, server)
    for _, ip in ipairs(list or {}) do found[#found + 1] = join(ip, port) end
    if not list and (not code or code == "ENOTFOUND") then message, code = why, failed end
  end
  if #found == 0 and code then return nil, message, code end
  return found
end

-- Closing the kit closes everything that it has opened.
local function open_socket(kit, options)
  if #kit.opened >= SOCKETS_MAX then return nil, "the discovery policy has opened too many sockets", "EFULL" end
  local socket, message, code = udp.open(options)
  if not socket then return nil, message, code end
  kit.opened[#kit.opened + 1] = socket
  return socket
end

local function resolve_name(...) return require("mycorrizal.io.dns").resolve(...) end
local function request(...) return require("mycorrizal.io.http").request(...) end
local function read_file(path) return text_file.read(path, FILE_MAX) end

--- The I/O functions that a discovery policy receives as `world.kit`.
---@class myco.discovery.kit
---@field resolve fun(name: string, kind: "A"|"AAAA"|"SRV", server: string?): table[]?, string?, string?
--- Looks up DNS records.
---@field addresses fun(name: string, port: integer, server: string?): string[]?, string?, string?
--- Resolves a name to a list of ADDRESS:PORT strings.
---@field udp fun(options: table): myco.udp?, string?, string? Opens a UDP socket.
---@field http_get fun(url: string, fields: table?, ca: string?): myco.http.response?, string?, string?
--- Sends an HTTP GET request, and returns the response with its `status` and `body`.
---@field http_put fun(url: string, body: string?, fields: table?, ca: string?): myco.http.response?, string?, string?
--- Sends an HTTP PUT request, and returns the response with its `status` and `body`.
---@field store { list: function, get: function, put: function, del: function } Functions that list, read, write and
--- delete objects with the prefix `discovery/` in the object store.
---@field read_file fun(path: string): string?, string?, string? Returns the contents of a file.
---@field sleep fun(duration: number|string) Waits for a duration.
---@field now_ms fun(): number Returns the time of a monotonic clock, in milliseconds.
---@field time fun(): integer Returns the current time, in seconds since 1970.
---@field log fun(sentence: string) Writes a line to the node's log.
---@field json table The JSON functions `encode` and `decode`.

--- Creates a kit. Close it when the run has ended.
---@param name string The name of the source, for log lines.
---@return myco.discovery.kit
function M.new(name)
  local kit = { opened = {}, json = json, now_ms = loop.now_ms, time = os.time, sleep = task.sleep }
  kit.resolve = resolve_name
  kit.addresses = function(host, port, server) return M.addresses(resolve_name, host, port, server) end
  kit.udp = function(options) return open_socket(kit, options) end
  kit.http_get = function(url, fields, ca) return request("GET", url, nil, fields, ca) end
  kit.http_put = function(url, body, fields, ca) return request("PUT", url, body or "", fields, ca) end
  kit.read_file = read_file
  kit.log = function(sentence) core.note("discovery", ("%s: %s"):format(name, sentence)) end
  kit.store = {
    list = function(prefix) return task.await(core.store_list, prefix or "") end,
    get = function(key) return task.await(core.store_get, key) end,
    put = function(key, bytes) return task.await(core.store_put, key, bytes) end,
    del = function(key) return task.await(core.store_del, key) end,
  }
  return setmetatable(kit, { __close = function()
    for _, socket in ipairs(kit.opened) do socket:close() end
  end })
end

return M
