-- Finds what the installed modules add to the core. Each such module has a file mycorrizal/manifests/NAME.lua. The
-- manifests are loaded when the core first meets a name that it does not know, so most nodes never load them.

local directory <const> = require "mycorrizal.io.directory"
local installed_files <const> = require "mycorrizal.modules.installed_files"
local library_files <const> = require "mycorrizal.library_files"

local M <const> = {}

local MANIFEST_DIRECTORY <const> = "mycorrizal/manifests/"

local NOT_INSTALLED_HINT <const> =
  "Mycorrizal's modules are not installed: install a build without MYCO_CORE_ONLY, including share/mycorrizal/lua"

--- Declares what a module adds. To keep loading cheap, its functions require the module's files only when called.
---@class myco.manifest
---@field order integer? Position among the modules in lists of commands. (default: last)
---@field aliases table<string, string>? Maps old `require` names to current ones, without the prefix "mycorrizal.".
---@field sections table<string, myco.manifest.section>? The sections of a node's configuration.
---@field commands myco.command.file[]? The files that declare `pulse` commands.
---@field permissions table<string, string|myco.manifest.permission>? By command name. Unlisted commands are refused.
---@field help_topics table<string, string>? For each heading in `pulse help`, the first words of its commands.
---@field names table<string, myco.manifest.names>? The kinds of object that a command's argument can name.
---@field requests table<string, myco.manifest.request>? Further operations of the admin protocol.
---@field septa table<string, integer>? The number of shards of each internal septum whose name does not begin with "_".
---@field findings string? The `require` name of the file with the module's checks for `pulse doctor`.
---@field policies table<string, { try: function, pending: myco.policy_comparison? }>? By kind of policy, the functions
--- behind `pulse policy try` and `pulse policy status`.
---@field hooks table<string, function>? Functions for the core, which finds them with M.find_hook().

--- Validates a configuration section before the node starts. It may return a service, which the node starts when it is
--- ready, and stops before it closes.
---@alias myco.manifest.section fun(node: myco.node, declared: table): myco.manifest.service?, string?, string?
---@alias myco.manifest.service { start: fun(self: any), stop: fun(self: any, callback: fun()) }

---@class myco.manifest.permission
---@field [1] string The required permission, in the notation of admin/required_rights.lua.
---@field instead table<string, string>? For each flag, the permission that is required instead if the flag is given.
---@field audit_first boolean? The command is long-running, so the audit log records it when it starts.

---@class myco.manifest.names
---@field command string The command that lists the objects of this kind. Each of its rows has a `name` field.
---@field doc string The default description of the argument.

---@class myco.manifest.request
---@field permission string What the caller needs (see admin/required_rights.lua). If unset, the request is refused.
---@field endless boolean? The request runs until the client ends it.
---@field run fun(context: table, request: table): table?, string?, string? The handler (see admin/requests.lua).

---@type myco.manifest[]?
local cached_manifests

local function list_manifest_files()
  local names <const> = library_files.names(MANIFEST_DIRECTORY)
  return names[1] and names
    or installed_files.ROOT and directory.list(installed_files.ROOT .. "/" .. MANIFEST_DIRECTORY) or {}
end

-- Loads a manifest without `require`, which would recurse: its searcher reads the manifests to look up old names.
local function load_manifest(name)
  local source, path = library_files.read_module(name)
  if not source then source, path = installed_files.read_source(name) end
  return assert(load(source, "@" .. path, "t"))()
end

--- Returns the manifests of all installed modules.
---@return myco.manifest[]
function M.all()
  if cached_manifests then return cached_manifests end
  local loaded_manifests <const> = {}
  for _, file in ipairs(list_manifest_files()) do
    local name <const> = file:match "([%w_]+)%.lua$"
    loaded_manifests[#loaded_manifests + 1] = name and load_manifest("mycorrizal.manifests." .. name)
  end
  table.sort(loaded_manifests, function(a, b) return (a.order or math.huge) < (b.order or math.huge) end)
  cached_manifests = loaded_manifests
  return loaded_manifests
end

--- Returns `manifest[field][key]` of the module that has it, or nil.
---@param field string
---@param key any
---@return any
function M.find(field, key)
  for _, manifest in ipairs(M.all()) do
    local value <const> = manifest[field] and manifest[field][key]
    if value then return value end
  end
end

--- Returns a module's implementation of a core function.
---@param name string
---@param operation string for the error message, such as "export traces"
---@return function?
---@return string? message
---@return string? code
function M.find_hook(name, operation)
  local hook <const> = M.find("hooks", name)
  if hook then return hook end
  return nil, ("cannot %s; %s"):format(operation, NOT_INSTALLED_HINT), "ENOTSUP"
end

--- Adds the likely cause and the remedy to an error about an unknown name, if only the core is installed.
---@param message string
---@return string
function M.add_install_hint(message)
  return M.all()[1] and message or ("%s; %s"):format(message, NOT_INSTALLED_HINT)
end

return M
