-- The names of earlier releases, which keep working without warnings. docs/reference/renamed.md lists them.

local M <const> = {}

--- For each class, library or argument that has renamed members, maps each old name to its new name.
---@type table<string, table<string, string>>
M.RENAMED = {
  ["septum:"] = { whole = "get_collection", put_whole = "put_collection" },
  ["cytoplasm:"] = { publish_later = "publish_delayed", later_subject = "scheduled_subject" },
  ["stream:"] = {
    carry = "publish_sequenced", marks = "producer_info", unmark = "delete_producer", drop = "delete_message",
    reached = "commit_offset", settle = "ack", forget = "delete_group", look = "info",
  },
  ["delivery:"] = { working = "extend_ack", put_back = "requeue" },
  ["nodosum:"] = {
    hand_over = "transfer_leader", lead_transfer = "transfer_raft_leader", keys = "gossip_keys",
    keys_change = "gossip_keys_change",
  },
  ["policy:"] = { ask = "evaluate" },
  ["kit."] = { alike = "colocated" },
  ["file."] = { cut = "truncate", peek = "read_blocking", sync_folder = "sync_directory" },
  ["traces."] = { outcome = "record_outcome" },
  ["election."] = { duty = "state" },
  ["service."] = { well = "healthy" },
  ["options of mycel:accept_loss()"] = { look = "dry_run", away = "unreachable" },
  ["verdicts of stream:ack()"] = { working = "extend", ["put back"] = "requeue" },
}

--- Makes the functions of a class or library available under their old names. Call it after all of them are defined.
--- `pairs()` and the REPL's completion do not show the old names.
---@param owner string A key of RENAMED.
---@param functions table
function M.add_function_aliases(owner, functions)
  local old_names <const> = {}
  for old, new in pairs(M.RENAMED[owner]) do old_names[old] = functions[new] end
  setmetatable(functions, { __index = old_names })
end

--- Makes the fields of a class's objects readable under their old names.
---@param owner string A key of RENAMED.
---@param class table The metatable of the objects, which also holds their methods.
function M.add_field_aliases(owner, class)
  local new_name_by_old_name <const> = M.RENAMED[owner]
  function class.__index(object, name)
    if new_name_by_old_name[name] then return object[new_name_by_old_name[name]] end
    return class[name]
  end
  class.__methods = class
end

--- Returns a copy of an option table in which the old option names are replaced by the new ones.
---@param owner string A key of RENAMED.
---@param options table
---@return table
function M.rename_old_options(owner, options)
  local new_names <const>, copy <const> = M.RENAMED[owner], {}
  for name, value in pairs(options) do
    if options[new_names[name]] == nil then copy[new_names[name] or name] = value end
  end
  return copy
end

return M
