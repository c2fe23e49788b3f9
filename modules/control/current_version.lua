-- Finds the current version of the resource that a command changes, to evaluate an If-Match header that is `*` or lists
-- several versions. The lookup runs with the caller's permissions.

local command <const> = require "mycorrizal.command"

local M <const> = {}

---@alias control.version_reader fun(run: function, args: table): table?, string?, string?

local function new_named_row_reader(list_command)
  return function(run_command, args)
    local rows, message, code = run_command(list_command, {})
    for _, row in ipairs(rows or {}) do
      if row.name == args.name then return row end
    end
    return nil, message, code
  end
end

local function read_key(run, args) return run("get", { septum = args.septum, key = args.key }, { version = true }) end
local function read_value(run, args) return run("value show", { septum = args.septum, key = args.key }) end
local function read_workflow(run_command, args) return run_command("workflow source", { name = args.name }) end

-- For each command that has the option --if-version: a function that returns the resource, or nil if there is none.
---@type table<string, control.version_reader>
M.READERS = {
  ["user set"] = new_named_row_reader "user list", ["user remove"] = new_named_row_reader "user list",
  ["role set"] = new_named_row_reader "role list", ["role remove"] = new_named_row_reader "role list",
  ["septum alter"] = function(run_command, args) return run_command("septum", { name = args.name }) end,
  ["value set"] = read_value, ["value delete"] = read_value,
  put = read_key, del = read_key, ["workflow rollback"] = read_workflow, ["workflow remove"] = read_workflow,
  ["workflow apply"] = function(run_command, args)
    local dry_run_result, message, code = run_command("workflow apply", { path = args.path }, { ["dry-run"] = true })
    return dry_run_result and dry_run_result.version and dry_run_result, message, code
  end,
  ["policy rollback"] = function(run_command, args) return run_command("policy show", { kind = args.kind }) end,
  ["policy apply"] = function(run_command, args)
    local policy, message, code = run_command("policy check", { file = args.file, options = args.options })
    if not policy then return nil, message, code end
    return run_command("policy show", { kind = policy.kind })
  end,
}

--- Returns the resource's version (0 for a built-in role or policy). Returns only nil if the resource does not exist.
---@param client myco.local_client
---@param name string The command that changes the resource.
---@param args table The arguments of that command.
---@return integer? version
---@return string? message
---@return string? code
function M.look_up_version(client, name, args)
  local function run_read_command(reader, reader_args, flags)
    local result, message, code = client:run(assert(command.find(reader)), reader_args, flags or {}, true)
    if not result and code ~= "ENOTFOUND" then return nil, message, code end
    return result and result.value
  end
  local resource, message, code = M.READERS[name](run_read_command, args)
  return resource and (resource.version or 0), message, code
end

return M
