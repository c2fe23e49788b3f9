-- The modules of a node. Those in its configuration start with it, and stop when it closes.
--
-- Errors that can be detected beforehand (an unknown module or option, a wrong type) prevent the node's start. A module
-- that fails at its start or later is reported (supervisor.lua), and the node keeps running.

local core <const> = require "mycorrizal.core"
local loop <const> = require "mycorrizal.io.loop"
local module <const> = require "mycorrizal.modules.loader"
local retirement <const> = require "mycorrizal.modules.retire"
local supervisor <const> = require "mycorrizal.modules.supervisor"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local DRAIN_LIMIT <const> = "3s"

---@class myco.running_module A module that the node has started. `node.modules` lists these modules by name.
---@field name string Name of the module.
---@field doc string Description of the module.
---@field options table The module's options, including the defaults.
---@field given table The options that were set explicitly.
---@field status "starting"|"running"|"failed"|"stopped" The current state.
---@field error string? The error message, if the module has failed, could not be reloaded, or was restarted in the
--- last minute.
---@field handle table? The value that the module's start() function returned.
---@field file string? Path of the script, if the module is a script. The node reloads the script when it changes.
---@field loads integer Number of times that the module has been loaded.

-- ── Configuration ──

-- "metrics" or { "metrics", listen = "…" }
local function split_item(item)
  if type(item) == "string" then return item, {} end
  if type(item) ~= "table" or type(item[1]) ~= "string" then return nil end
  local given = {}
  for name, value in pairs(item) do
    if name ~= 1 then given[name] = value end
  end
  return item[1], given
end

local function is_same_code(a, b)
  local real_path <const> = require("mycorrizal.io.file").real_path
  return real_path(a.kind.file or a.path) == real_path(b.kind.file or b.path)
end

-- The command line may repeat, by name alone, a module that the configuration lists with options.
local function add(entries, version, owner, given)
  local kind <const> = version.kind
  local before = entries[kind.name]
  if before and not is_same_code(before.version, version) then
    return nil, ("%s and %s both have the name %s: rename one of them"):format(
      before.version.word, version.word, kind.name), "EINVAL"
  end
  if before then retirement.close_owner(next(given) == nil and owner or before.owner) end
  if before and next(given) == nil then return true end
  if before and next(before.given) ~= nil then
    return nil, ("module %s is declared twice with options: declare it once"):format(kind.name), "EINVAL"
  end
  local options, message, code = module.settle(kind, given)
  if not options then return nil, message, code end
  local entry = before or { order = #entries + 1 }
  entry.version, entry.owner, entry.given, entry.options = version, owner, given, options
  entries[kind.name], entries[entry.order] = entry, entry
  return true
end

--- Reads modules = { "metrics", { "metrics", listen = "…" }, … }. Loads each module, and resolves its options.
---@param declared any
---@return table[]? entries for start()
---@return string? message
---@return string? code
function M.resolve(declared)
  local entries = {}
  if type(declared or {}) ~= "table" then return nil, "modules must be a table", "EINVAL" end
  for key in pairs(declared or {}) do
    if math.type(key) ~= "integer" then
      return nil, ('modules: "%s" is used as a key, but modules must be a list; write { "%s", option = … }'):format(key,
        key), "EINVAL"
    end
  end
  for _, item in ipairs(declared or {}) do
    local word, given = split_item(item)
    if not word then return nil, 'modules: each item must be "NAME" or { "NAME", option = … }', "EINVAL" end
    local version <const> = { word = word }
    local owner, message, code = supervisor.load(version)
    local added = owner and true
    if owner then added, message, code = add(entries, version, owner, given) end
    if not added then return nil, message, code end
  end
  return entries
end

-- ── Running ──

--- Starts the modules from resolve() in order, each in its own task, and adds them to node.modules.
---@param node myco.node
---@param entries table[]
function M.start(node, entries)
  for _, entry in ipairs(entries) do supervisor.start(node, entry) end
end

--- Describes the modules that have an error, for `pulse doctor`.
---@param node myco.node
---@return table[]
function M.list_failing(node)
  local list <const> = {}
  for name, running in pairs(node.modules --[[@as table<string, myco.supervised_module>]]) do
    list[#list + 1] = running.error and {
      name = name, file = running.file, status = running.status, run_error = running.run_error,
      reload_error = running.reload_error,
    }
  end
  return list
end

---@param name string
---@param handle table
local function drain(name, handle)
  local limit <const> = handle.before_close_timeout or DRAIN_LIMIT
  local ok, failure, _, code = pcall(task.deadline, limit, handle.before_close, handle)
  if not ok then core.report(("module %s failed in before_close: %s"):format(name, failure)) end
  if code == "ETIMEDOUT" then core.note(name, "closing with requests still in flight after " .. limit) end
end

--- Lets the modules finish their requests while the node still accepts calls.
---@param node myco.node
---@param callback fun()
---@return boolean pending If false, there is nothing to wait for, and the callback is not called.
function M.drain(node, callback)
  local handles <const> = {}
  for name, running in pairs(node.modules) do
    if running.handle and running.handle.before_close then handles[name] = running.handle end
  end
  if not next(handles) then return false end
  task.start(function()
    for name, handle in pairs(handles) do drain(name, handle) end
    loop.defer(callback)
  end)
  return true
end

local function stop_all(node)
  local all = {}
  for _, running in pairs(node.modules) do all[#all + 1] = running end
  table.sort(all, function(a, b) return a.order > b.order end)
  for _, running in ipairs(all) do supervisor.stop(running) end
end

--- Stops all modules in reverse order, waiting at most a second for each, and then calls back.
---@param node myco.node
---@param callback fun()
function M.stop(node, callback)
  local stopping = task.start(stop_all, node)
  stopping.on_end[1] = function() loop.defer(callback) end
end

return M
