-- `workflow apply DIR` and `workflow export DIR`, which synchronise a control plane with a directory that is suitable
-- for version control. The directory contains:
--
--     orders.lua                      a workflow definition
--     roles/billing.json              a role's permissions: ["mycel:read:carts", …]
--     policies/placement/mine.lua     an active policy
--     connections/names.json          the names of the connections of nodes and daemons, without their settings
--
-- Both commands run in the client, and send requests to a node or a control plane through `context.client`.

local access <const> = require "mycorrizal.access"
local io_directory <const> = require "mycorrizal.io.directory"
local json <const> = require "mycorrizal.json"
local paths <const> = require "mycorrizal.io.path"
local text_file <const> = require "mycorrizal.io.text_file"

local M <const> = {}

local function run_command(context, name, args, flags)
  local reply, message, code = context.client:request {
    op = "command", name = name, args = args or {}, flags = flags or {},
  }
  if not reply then return nil, message, code end
  return reply.result
end

local function read_file(path)
  local text <const>, message = text_file.read(path)
  if not text then return nil, message, "EINVAL" end
  return text
end

local function is_definition_file(name) return name:find "%.lua$" or name:find "%.json$" end

-- Reads a file, or all definitions in a directory. Each result is the file name, a newline and the content.
local function read_definitions(path)
  local names, texts = io_directory.list(path), {}
  for _, name in ipairs(names or { "" }) do
    if not names or is_definition_file(name) then
      local file_path = names and path .. "/" .. name or path
      local source, message, code = read_file(file_path)
      if not source then return nil, message, code end
      texts[#texts + 1] = ("%s\n%s"):format(paths.name(file_path), source)
    end
  end
  return texts
end

local function read_roles(directory)
  local roles = {}
  for _, name in ipairs(io_directory.list(directory) or {}) do
    local role, path = name:match "^(.+)%.json$", ("%s/%s"):format(directory, name)
    if role then
      local text, message, code = read_file(path)
      if not text then return nil, message, code end
      local permissions = json.decode(text)
      if type(permissions) ~= "table" then
        return nil, path .. ': expected a JSON list of permissions, such as ["mycel:read:carts"]', "EINVAL"
      end
      for _, permission in ipairs(permissions) do
        local parsed_permission
        parsed_permission, message, code = access.parse(permission)
        if not parsed_permission then return nil, ("%s: %s"):format(path, message), code end
      end
      roles[#roles + 1] = { name = role, rights = permissions }
    end
  end
  return roles
end

local function read_policies(directory)
  local policies = {}
  for _, kind in ipairs(io_directory.list(directory) or {}) do
    for _, name in ipairs(io_directory.list(("%s/%s"):format(directory, kind)) or {}) do
      local source, message, code = read_file(("%s/%s/%s"):format(directory, kind, name))
      if not source then return nil, message, code end
      policies[#policies + 1] = { kind = kind, name = name:gsub("%.lua$", ""), source = source }
    end
  end
  return policies
end

-- Reads all files, so that a bad file is found before any request is sent.
local function read_config_tree(path)
  local definitions, message, code = read_definitions(path)
  local config_tree = { definitions = definitions }
  if not config_tree.definitions then return nil, message, code end
  config_tree.roles, message, code = read_roles(path .. "/roles")
  if not config_tree.roles then return nil, message, code end
  config_tree.policies, message, code = read_policies(path .. "/policies")
  if not config_tree.policies then return nil, message, code end
  if config_tree.definitions[1] or config_tree.roles[1] or config_tree.policies[1] then return config_tree end
  return nil, path .. ": no workflow definitions, roles or policies were found", "EINVAL"
end

-- Validates all definitions and policies first, so that an invalid one leaves the cluster unchanged.
local function validate_config_tree(context, tree)
  for _, text in ipairs(tree.definitions) do
    local ok, message, code = run_command(context, "workflow apply", { path = text }, { ["dry-run"] = true })
    if not ok then return nil, message, code end
  end
  for _, policy in ipairs(tree.policies) do
    local text = ("%s\n%s"):format(policy.name, policy.source)
    local ok, message, code = run_command(context, "policy check", { file = text })
    if not ok then return nil, ("policies/%s/%s: %s"):format(policy.kind, policy.name, message), code end
  end
  return true
end

local function describe_change(is_unchanged, exists, is_dry_run)
  if is_unchanged then return "unchanged" end
  if is_dry_run then return exists and "would change" or "would be new" end
  return exists and "changed" or "new"
end

local function apply_roles(context, roles, flags, rows)
  if not roles[1] then return true end
  local listing, message, code = run_command(context, "role list")
  if not listing then return nil, message, code end
  local roles_by_name = {}
  for _, role in ipairs(listing.value) do roles_by_name[role.name] = role end
  for _, role in ipairs(roles) do
    local existing_role = roles_by_name[role.name]
    local is_same = existing_role ~= nil and existing_role.rights == table.concat(role.rights, ",")
    if not is_same and not flags["dry-run"] then
      local ok
      ok, message, code = run_command(context, "role set", { name = role.name, right = role.rights })
      if not ok then return nil, message, code end
    end
    rows[#rows + 1] = { name = "roles/" .. role.name, what = describe_change(is_same, existing_role, flags["dry-run"]) }
  end
  return true
end

local function apply_policies(context, policies, flags, rows)
  for _, policy in ipairs(policies) do
    local show_result, message, code = run_command(context, "policy show", { kind = policy.kind })
    if not show_result then return nil, message, code end
    local existing_policy = show_result.value or {}
    local is_unchanged = existing_policy.name == policy.name and existing_policy.source == policy.source
    local version = existing_policy.version
    if not is_unchanged and not flags["dry-run"] then
      local apply_result
      apply_result, message, code = run_command(context, "policy apply",
        { file = ("%s\n%s"):format(policy.name, policy.source) }, { reason = flags.note })
      if not apply_result then return nil, message, code end
      version = apply_result.value.version
    end
    rows[#rows + 1] = {
      name = ("policies/%s/%s"):format(policy.kind, policy.name), version = version,
      what = describe_change(is_unchanged, (existing_policy.version or 0) > 0, flags["dry-run"]),
    }
  end
  return true
end

local function apply_definitions(context, texts, flags, rows)
  local forwarded_flags = {}
  for _, name in ipairs { "dry-run", "note", "if-version", "to", "at-once" } do forwarded_flags[name] = flags[name] end
  for _, text in ipairs(texts) do
    local result, message, code = run_command(context, "workflow apply", { path = text }, forwarded_flags)
    if not result then return nil, message, code end
    for _, warning in ipairs(result.value.warnings or {}) do context.note("warning: " .. warning) end
    rows[#rows + 1] = result.value
  end
  return true
end

-- Removes the published workflows that are not in any of the files.
local function prune_workflows(context, flags, rows)
  local applied_workflow_names = {}
  for _, row in ipairs(rows) do applied_workflow_names[row.name] = true end
  local listing, message, code = run_command(context, "workflow published")
  if not listing then return nil, message, code end
  for _, publication in ipairs(listing.value) do
    if not applied_workflow_names[publication.name] then
      local change_label = "would be removed"
      if not flags["dry-run"] then
        local ok
        ok, message, code = run_command(context, "workflow remove", { name = publication.name })
        if not ok then return nil, message, code end
        change_label = "removed"
      end
      rows[#rows + 1] = { name = publication.name, version = publication.version, what = change_label }
    end
  end
  return true
end

--- Runs `workflow apply PATH` for a file or a directory.
---@param context table
---@param args { path: string }
---@param flags table
---@return table?
---@return string? message
---@return string? code
function M.run_apply(context, args, flags)
  local config_tree, message, code = read_config_tree(args.path)
  if not config_tree then return nil, message, code end
  local rows, ok = {}, true ---@type table[], true?
  if not flags["dry-run"] then ok, message, code = validate_config_tree(context, config_tree) end
  if ok then ok, message, code = apply_roles(context, config_tree.roles, flags, rows) end
  if ok then ok, message, code = apply_policies(context, config_tree.policies, flags, rows) end
  if ok then ok, message, code = apply_definitions(context, config_tree.definitions, flags, rows) end
  if ok and flags.prune then ok, message, code = prune_workflows(context, flags, rows) end
  if not ok then return nil, message, code end
  return { value = rows, columns = { "name", "version", "what" } }
end

local function write_file(self, directory, name, text)
  local path = ("%s/%s"):format(directory, name)
  io_directory.make_directory(directory)
  local file <close>, message = io.open(path, "wb")
  if not file or not file:write(text) or not file:close() then
    return nil, message or path .. ": the file cannot be written", "EIO"
  end
  self.rows[#self.rows + 1] = { file = path }
  return true
end

-- Returns a safe, unique file name for a published workflow. The publisher chose the stored name, so it is untrusted.
local function choose_file_name(self, publication)
  local file_name = publication.file:match "^[%w_][%w._-]*%.%a+$"
  if not file_name or not is_definition_file(file_name) or self.used_names[file_name] then
    file_name = publication.name .. (publication.file:match "%.json$" or ".lua")
  end
  self.used_names[file_name] = true
  return file_name
end

local function export_definitions(self)
  local listing, message, code = run_command(self.context, "workflow published")
  if not listing then return nil, message, code end
  for _, publication in ipairs(listing.value) do
    local source_reply, ok
    source_reply, message, code = run_command(self.context, "workflow source", { name = publication.name })
    if not source_reply then return nil, message, code end
    if source_reply.value then -- nil if the workflow was removed in the meantime
      ok, message, code = write_file(self, self.path, choose_file_name(self, publication), source_reply.value.source)
      if not ok then return nil, message, code end
    end
  end
  return true
end

local function export_policies(self)
  local listing, message, code = run_command(self.context, "policy list")
  if not listing then return nil, message, code end
  for _, row in ipairs(listing.value) do
    if row.in_force and row.version > 0 then
      local policy, ok
      policy, message, code = run_command(self.context, "policy show", { kind = row.kind })
      if not policy then return nil, message, code end
      io_directory.make_directory(self.path .. "/policies")
      ok, message, code = write_file(self, ("%s/policies/%s"):format(self.path, row.kind), row.name .. ".lua",
        policy.value.source)
      if not ok then return nil, message, code end
    end
  end
  return true
end

local function export_roles(self)
  local listing, message, code = run_command(self.context, "role list")
  if not listing then return nil, message, code end
  for _, role in ipairs(listing.value) do
    if role.by ~= "-" then -- skips the built-in roles
      local permissions = {}
      for permission in role.rights:gmatch "[^,]+" do permissions[#permissions + 1] = json.encode(permission) end
      local text = #permissions > 0 and ("[\n  %s\n]\n"):format(table.concat(permissions, ",\n  ")) or "[]\n"
      local ok
      ok, message, code = write_file(self, self.path .. "/roles", role.name .. ".json", text)
      if not ok then return nil, message, code end
    end
  end
  return true
end

local function export_connections(self)
  local listing, message, code = M.list_connections(self.context)
  if not listing then return nil, message, code end
  if #listing == 0 then return true end
  local lines = {}
  for i, row in ipairs(listing) do lines[i] = json.encode { name = row.name, uses = row.uses } end
  return write_file(self, self.path .. "/connections", "names.json",
    ("[\n  %s\n]\n"):format(table.concat(lines, ",\n  ")))
end

--- Returns the named connections that nodes and daemons provide.
---@param context table
---@return table[]?
---@return string? message
---@return string? code
function M.list_connections(context)
  local result, message, code
  if context.client.is_remote then
    result, message, code = run_command(context, "workflow connections")
  else
    result, message, code = require("mycorrizal.command").find("workflow connections").client(context, {}, {})
  end
  if not result then return nil, message, code end
  return result.value
end

--- Runs `workflow export DIR`. It overwrites the exported files and leaves all other files alone.
---@param context table
---@param args { path: string }
---@return table?
---@return string? message
---@return string? code
function M.export(context, args)
  local self = { context = context, path = paths.normalize(args.path):gsub("/+$", ""), rows = {}, used_names = {} }
  local parent_dir = self.path:match "^(.*)/[^/]*$" or "."
  if parent_dir ~= "" and not io_directory.exists(parent_dir) then
    return nil, ("the directory %s does not exist"):format(parent_dir), "EINVAL"
  end
  io_directory.make_directory(self.path)
  for _, export_section in ipairs { export_definitions, export_policies, export_roles, export_connections } do
    local ok, message, code = export_section(self)
    if not ok then return nil, message, code end
  end
  return { value = self.rows, columns = { "file" } }
end

return M
