-- Read-through: what a septum lacks is loaded by a function, once for all who ask meanwhile, on all nodes.

local belongings <const> = require "mycorrizal.belongings"
local changes <const> = require "mycorrizal.changes"
local core <const> = require "mycorrizal.core"
local known <const> = require "mycorrizal.known"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"
local value <const> = require "mycorrizal.value"

local check <const> = known("a loader", { "ttl" }, { "timeout" })

--- A read-through view of a septum, as `septum:loader()` returns it.
---@class myco.loader
---@field septum myco.septum The septum that caches the values.
---@field private held userdata
local Loader <const> = {}
Loader.__index = Loader
Loader.__tostring = function(self) return ("loader of %s"):format(self.septum.name) end

-- The bytes of what the function returned; or nil, message, code, as it said.
---@return string?, string?, string?
local function call(load, key)
  local item, message, code = load(key)
  if item ~= nil then return value.encode(item) end
  return nil, message or "", code or (message and "EIO" or "ENOTFOUND")
end

-- Whatever comes of it, also when it raises, the node is told: others wait.
local function answer(node, owed, load, key)
  local ok, bytes, message, code = pcall(call, load, key)
  if not ok then bytes, message, code = nil, bytes, "ELUA" end
  if bytes then core.loaded(node, owed, bytes) else core.load_failed(node, owed, tostring(code), tostring(message)) end
end

local function begin(node, owed, load, key)
  local ok, raised = pcall(task.start, answer, node, owed, load, key)
  if not ok then core.load_failed(node, owed, "ELUA", tostring(raised)) end
end

--- The value of a key; loaded and stored when it is absent. Who asks while it is being loaded waits for the same load:
--- what it returns is for all of them, on this node also what it raises. nil alone: the function returned nil, nothing
--- is stored.
---@param key string
---@return any value
---@return integer|string|nil version or message
---@return string? code
function Loader:get(key)
  local item, version, code = self.septum:get(key)
  if item ~= nil or version then return item, version, code end
  local bytes
  bytes, version, code = task.await(core.loader_get, self.held, key)
  if code == "ELUA" then error(version, 0) end
  if not bytes then return nil, version, code end
  return value.decode(bytes), version
end

--- Ends it: who waits gets ECLOSED. One that nobody has any more ends by itself.
function Loader:close()
  belongings.remove(self)
  core.release(self.held)
end

Loader.__close = Loader.close
Loader.__gc = Loader.close

--- Gives septa the method below.
---@param methods table of septa
return function(methods)
  ---@class myco.septum
  local Septum <const> = methods

  --- A read-through view: load(key) returns the value of a key that is absent, or nil, message, code. It runs in a task
  --- and may wait; at most once at a time for each key, on all nodes that have a loader of this septum.
  ---@param load fun(key: string): any, string?, string?
  ---@param options { ttl: number|string|nil, timeout: number|string|nil }? ttl: how long what it loaded lives; default:
  --- as the septum says; 0: for ever. timeout: how long a load may take; default: that of the node
  ---@return myco.loader?
  ---@return string? message
  ---@return string? code
  function Septum:loader(load, options)
    check(options)
    local node = self.node.handle
    local held, message, code = core.loader(node, self.handle, options and changes.ttl_ms(options.ttl) or 0,
      text.optional_ms(options, "timeout"), function(owed, key) begin(node, owed, load, key) end)
    if not held then return nil, message, code end
    return belongings.add(setmetatable({ septum = self, held = held }, Loader))
  end
end
