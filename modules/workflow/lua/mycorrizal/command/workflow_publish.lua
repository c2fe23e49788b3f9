-- The `pulse workflow` commands that manage published workflows, whose definitions are stored in the cluster.

local apply_export <const> = require "mycorrizal.workflow.cli.apply_export"
local daemon_registry <const> = require "mycorrizal.fleet.daemon_registry"
local definition_plan <const> = require "mycorrizal.workflow.definition.plan"
local definition_published <const> = require "mycorrizal.workflow.definition.published"
local inline_secrets <const> = require "mycorrizal.workflow.definition.inline_secrets"
local permissions <const> = require "mycorrizal.workflow.definition.permissions"
local shard_listing <const> = require "mycorrizal.mycel.shard_listing"

local command_flags <const> = require "mycorrizal.command.flags"
local rollout_flags <const> = require "mycorrizal.command.rollout_flags"
local text <const> = require "mycorrizal.text"
local JSON_FLAG <const> = command_flags.json
local IF_VERSION_FLAG <const> = command_flags["if-version"]
local NAME_ARG <const> = { "name", names = "workflows" }
local MISSING_MESSAGE <const> = "the published workflow or version does not exist"

-- Wraps a command so that it receives the store of published workflows. ENOTFOUND becomes exit status 1.
local function with_published(run)
  return function(context, args, flags)
    local published_store, message, code = definition_published.open(context.node)
    local result
    if published_store then result, message, code = run(published_store, context, args, flags) end
    if not result and code == "ENOTFOUND" then return { missing = message } end
    return result, message, code
  end
end

local function summarize(publication)
  return {
    name = publication.name, version = publication.version, file = publication.file, author = publication.author,
    note = publication.note, time_ms = publication.time_ms,
  }
end

-- Publishes a new version. The rollout plan is stored first, so that no daemon gets the version before its turn.
local function publish_version(published, context, previous, new_version, options)
  local if_version = options.if_version or previous and previous.version
  if previous and previous.on and new_version.on and if_version == previous.version then
    local registry, message, code = daemon_registry.open(context.node)
    if not registry then return nil, message, code end
    local rollout
    rollout, message, code = registry:create_rollout(previous, new_version, options)
    if not rollout then return nil, message, code end
    new_version.rolls_out = true
  end
  return published:put(new_version.name, new_version, if_version)
end

-- Publishes one definition. `args.path` holds the file name, a newline, and the file's content.
local function apply_definition(published, context, args, flags)
  local file, source = args.path:match "^([^\n]*)\n(.*)$"
  if not file then
    return nil, "invalid workflow definition in the request: expected a file name, a newline and the file's content",
      "EINVAL"
  end
  local validation = definition_plan.check_source(file, source)
  local plan = validation.plan
  if not plan then return nil, definition_plan.format_problems(validation.problems), "EINVAL" end
  local is_allowed, err, code = context.may("hypha", "manage", "workflows/" .. plan.name, "workflows")
  if not is_allowed then return nil, err, code end -- Only the file reveals the name to authorize.
  local granted_rights
  granted_rights, err, code = permissions.create_grant(context, plan)
  if not granted_rights then return nil, err, code end
  local previous = published:get(plan.name)
  -- A workflow runs with its publisher's permissions. If they no longer suffice, republish even an unchanged file.
  local is_unchanged = previous ~= nil and previous.source == source and previous.file == file
    and not permissions.denial_reason(context.node, previous)
  local warnings <const> = inline_secrets.list_warnings(plan)
  if flags["dry-run"] or is_unchanged then
    local change_label = is_unchanged and "unchanged" or previous and "would change" or "would be new"
    return {
      value = { name = plan.name, version = previous and previous.version, what = change_label, warnings = warnings },
    }
  end
  local new_version
  new_version, err, code = publish_version(published, context, previous, {
    name = plan.name, file = file, source = source, note = flags.note, on = plan.on,
    into = definition_plan.cluster_resources(plan),
    author = not context.who.all and context.who.name or nil, near = definition_plan.source_locality(plan) == "machine",
    grant = granted_rights, is_forced = true,
  }, { if_version = math.tointeger(flags["if-version"]), to = flags.to, at_once = flags["at-once"] })
  if not new_version then return nil, err, code end
  local change_label <const> = previous and "changed" or "new"
  return { value = { name = plan.name, version = new_version.version, what = change_label, warnings = warnings } }
end

local function to_table_result(publications)
  local value, rows = {}, {}
  for i, publication in ipairs(publications) do
    value[i] = summarize(publication)
    rows[i] = {
      name = publication.name, version = publication.version, time = text.show_time(publication.time_ms),
      author = publication.author or "-", note = publication.note or "",
    }
  end
  return { value = value, rows = rows, columns = { "name", "version", "time", "author", "note" } }
end

local function list_published(published, context)
  local publications <const> = published:list()
  local result <const> = to_table_result(publications)
  for i, publication in ipairs(publications) do
    if not publication.grant then
      result.value[i].would_be_refused = permissions.denial_reason(context.node, publication)
      shard_listing.yield_to_loop()
    end
  end
  return result
end

local function list_versions(published, _, args)
  local versions = published:versions(args.name)
  if not versions[1] then return nil, ("workflow %s has not been published"):format(args.name), "ENOTFOUND" end
  return to_table_result(versions)
end

-- Returns the earlier version that runs instead of the newest one, if the newest one's rollout was rolled back.
local function version_running_instead(context, newest)
  if not newest.rolls_out then return nil end
  local registry <const>, message <const>, code <const> = daemon_registry.open(context.node)
  if not registry then return nil, message, code end
  return registry:restored_version(newest)
end

local function show_source(published, context, args)
  local version = args.version and math.tointeger(tonumber(args.version))
  if args.version and not version then
    return nil, "the version must be a number; see `pulse workflow versions`", "EINVAL"
  end
  local publication, message, code = published:get(args.name, version)
  if not publication then return nil, message, code end
  local value = summarize(publication)
  value.source = inline_secrets.visible_source(context, publication)
  local restored
  if not version then restored, message, code = version_running_instead(context, publication) end
  if message then return nil, message, code end
  if restored then
    value.active = summarize(restored)
    value.active.source = inline_secrets.visible_source(context, restored)
  end
  return { value = value, bytes = value.source }
end

local function roll_back(published, context, args, flags)
  local current_version, message, code = published:get(args.name)
  if not current_version and code ~= "ENOTFOUND" then return nil, message, code end
  local expected <const>, current <const> = flags["if-version"], current_version and current_version.version or 0
  if expected and expected ~= current then
    return nil, ("workflow %s %s, but version %d was expected; read it again and retry"):format(
      args.name, current == 0 and "does not exist" or ("is at version %d"):format(current), expected), "ECONFLICT"
  end
  local previous
  for _, publication in ipairs(published:versions(args.name)) do
    if publication.version == (flags.to or publication.version)
        and publication.version ~= (current_version and current_version.version) then
      previous = previous or publication
    end
  end
  if not previous then return nil, MISSING_MESSAGE, "ENOTFOUND" end
  local validation <const> = definition_plan.check_source(previous.file, previous.source)
  if not validation.plan then return nil, definition_plan.format_problems(validation.problems), "EINVAL" end
  local granted_rights, new_version
  granted_rights, message, code = permissions.create_grant(context, validation.plan)
  if not granted_rights then return nil, message, code end
  new_version, message, code = publish_version(published, context, current_version, {
    name = args.name, file = previous.file, source = previous.source, on = previous.on, near = previous.near,
    into = definition_plan.cluster_resources(validation.plan), grant = granted_rights,
    is_forced = current_version and permissions.denial_reason(context.node, current_version) ~= nil,
    author = not context.who.all and context.who.name or nil,
    note = flags.note or ("rollback to version %d"):format(previous.version),
  }, { if_version = current_version and current_version.version or 0, at_once = true })
  if not new_version then return nil, message, code end
  return {
    value = summarize(new_version), text = ("rolled back %s to version %d\n"):format(args.name, previous.version),
  }
end

local function remove_workflow(published, _, args, flags)
  local ok, message, code = published:remove(args.name, flags["if-version"])
  if not ok then return nil, message, code end
  return { value = { removed = args.name }, text = "" }
end

local NOTE_FLAG <const> = { "TEXT", "Note to record in the version history." }

---@type myco.command[]
return {
  {
    name = "workflow apply", summary = "Publishes workflows to the cluster, whose nodes and daemons then run them.",
    doc = "A directory can also contain roles and policies, in the layout that `pulse workflow export` writes. If any "
      .. "file is invalid, nothing is changed.\nA new version runs on one daemon first. The version is deployed to the "
      .. "other daemons once it has run successfully on that daemon. See `pulse workflow rollouts`.",
    args = { { "path", "Workflow definition file, or a directory of them." } },
    flags = {
      json = JSON_FLAG, note = NOTE_FLAG, prune = { false,
        "Remove the published workflows that the file or directory PATH does not contain." },
      ["dry-run"] = { false, "Show what would change, without changing anything." },
      ["if-version"] = IF_VERSION_FLAG, to = rollout_flags.first, ["at-once"] = rollout_flags.at_once,
    },
    client = apply_export.run_apply, run = with_published(apply_definition),
  },
  {
    name = "workflow export", summary = "Exports published workflows, policies and roles to a directory.",
    doc = "The directory is suitable for version control and for `pulse workflow apply`. The export contains the names "
      .. "of connections, but not their addresses or secrets.",
    args = { { "path", "Directory to write to." } }, flags = { json = JSON_FLAG }, client = apply_export.export,
  },
  {
    name = "workflow published", summary = "Lists the published workflows and their current versions.",
    args = {}, flags = { json = JSON_FLAG }, run = with_published(list_published),
  },
  {
    name = "workflow versions", summary = "Lists the versions of a published workflow, newest first.",
    args = { NAME_ARG }, flags = { json = JSON_FLAG }, missing = MISSING_MESSAGE, run = with_published(list_versions),
  },
  {
    name = "workflow source", summary = "Prints the definition of a published workflow.",
    args = { NAME_ARG, { "version", "Version to print. (default: the current version)", optional = true } },
    flags = { json = JSON_FLAG }, missing = MISSING_MESSAGE, run = with_published(show_source),
  },
  {
    name = "workflow rollback", summary = "Rolls a workflow back to the previous version, or to a given one.",
    args = { NAME_ARG }, missing = MISSING_MESSAGE, run = with_published(roll_back),
    flags = {
      json = JSON_FLAG, note = NOTE_FLAG, ["if-version"] = IF_VERSION_FLAG,
      to = { "VERSION", "Version to roll back to, from `pulse workflow versions`.", integer = true },
    },
  },
  {
    name = "workflow remove", summary = "Unpublishes a workflow and stops it on all nodes.",
    doc = "Records in flight are delivered, and the workflow's position is saved. The cluster keeps the workflow's "
      .. "versions, so that you can roll back to one later.",
    args = { NAME_ARG }, flags = { json = JSON_FLAG, ["if-version"] = IF_VERSION_FLAG }, missing = MISSING_MESSAGE,
    run = with_published(remove_workflow),
  },
}
