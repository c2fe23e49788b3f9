-- pulse import: copies the keys of a running Redis server, or of an RDB file. See mycorrizal.import.

local text_file <const> = require "mycorrizal.io.text_file"

local STOP_SIGNALS <const> = { sigint = true, sigterm = true }
local REPLY_TIMEOUT_S <const> = 60 -- for each reply of the Redis server

local function connection_settings(args, flags)
  local settings <const>, message, code = require("mycorrizal.io.redis").parse_url(args.source, "--password-file")
  if not settings then return nil, message, code end
  if flags.database and settings.database and flags.database ~= settings.database then
    return nil, "--database and the URL specify different databases", "EINVAL"
  end
  settings.database = settings.database or flags.database
  settings.ca, settings.timeout = flags.ca, REPLY_TIMEOUT_S
  if flags["password-file"] then
    local password_text <const>, err = text_file.read(flags["password-file"])
    if not password_text then return nil, "--password-file: " .. err, "EINVAL" end
    settings.password = password_text:gsub("[\r\n]+$", "")
  end
  return settings
end

-- Returns the name of the target septum for each database number.
local function target_septa(context, settings, flags)
  if flags.into and flags.cluster then return nil, "--into and --cluster cannot be combined", "EINVAL" end
  if flags.into and not settings.database then
    return nil, "--into requires a single database; specify it in the URL, as in redis://HOST/0, or with --database",
      "EINVAL"
  end
  if flags.into then return { [settings.database] = flags.into } end
  local reply <const>, message, code = context.client:request { op = "databases" }
  if not reply then return nil, message, code end
  if not flags.cluster then return table.move(reply.septa, 1, #reply.septa, 0, {}) end
  if reply.shards and reply.shards[1] then return { [settings.database or 0] = reply.shards } end
  return nil, reply.shards and "the Redis Cluster listener has never been enabled: set the redis module's option "
    .. "cluster_listen, or omit --cluster" or "the node runs an earlier release: upgrade it to use --cluster", "EINVAL"
end

local function format_result(outcome, follows)
  local lines <const> = {}
  for i, entry in ipairs(outcome.databases) do
    lines[i] = ("imported database %d into septum %s: %d keys\n"):format(entry.database, entry.septum, entry.keys)
  end
  if not lines[1] then lines[1] = "no database was copied\n" end
  if (outcome.libraries or 0) > 0 then
    lines[#lines + 1] = ("imported function libraries: %d\n"):format(outcome.libraries)
  end
  if outcome.not_taken[1] then
    lines[#lines + 1] = ("not imported: %d (the keys and other items are listed above)\n"):format(#outcome.not_taken)
  end
  local retained_databases <const> = outcome.retained or {}
  for _, entry in ipairs(retained_databases) do
    lines[#lines + 1] = ("database %d is empty in the source, but septum %s still has %d keys: to delete them, import "
      .. "again with --database %d --replace\n"):format(entry.database, entry.septum, entry.keys, entry.database)
  end
  if outcome.is_written_to then
    lines[#lines + 1] = ("the source server is still receiving writes, which will not be imported: %s\n"):format(
      follows and "stop the server's clients before you stop the import" or "use --follow to keep importing new writes")
  end
  local is_complete <const> = not outcome.not_taken[1] and not retained_databases[1] and not outcome.is_written_to
  return { value = outcome, text = table.concat(lines), status = is_complete and 0 or 1 }
end

local function import_file(context, path, flags)
  for _, name in ipairs { "follow", "password-file", "ca" } do
    if flags[name] then return nil, ("--%s requires a redis:// URL instead of a file"):format(name), "EINVAL" end
  end
  local septa <const>, err, err_code = target_septa(context, { database = flags.database }, flags)
  if not septa then return nil, err, err_code end
  local outcome <const>, message, code = require("mycorrizal.import.rdb_file").run {
    context = context, path = path, septa = septa, database = flags.database, replaces = flags.replace,
    is_cluster = flags.cluster,
  }
  if not outcome then return nil, message, code end
  return format_result(outcome)
end

local function run_import(context, args, flags)
  if flags.database then
    flags.database = math.tointeger(tonumber(tostring(flags.database):match "^%d+$"))
    if not flags.database then return nil, "--database must be a number, such as 0", "EINVAL" end
  end
  if not args.source:find "^%a+://" then return import_file(context, args.source, flags) end
  local settings, message, code = connection_settings(args, flags)
  if not settings then return nil, message, code end
  local septa
  septa, message, code = target_septa(context, settings, flags)
  if not septa then return nil, message, code end
  local import_state <const> = {
    context = context, settings = settings, septa = septa, follows = flags.follow, replaces = flags.replace,
    is_cluster = flags.cluster,
  }
  local stop_watching
  stop_watching = require("mycorrizal.io.tty").watch_signals(STOP_SIGNALS, function()
    import_state.is_stopped = true
    stop_watching() -- A second signal ends the process immediately.
  end)
  local _ <close> = setmetatable({}, { __close = function() stop_watching() end })
  local import_result
  import_result, message, code = require("mycorrizal.import").run(import_state)
  if not import_result then return nil, message, code end
  return format_result(import_result, flags.follow)
end

---@type myco.command[]
return {
  {
    name = "import", summary = "Imports the keys of a running Redis or Valkey server, or of an RDB file.",
    doc = "Each database is imported into the septum (key-value bucket) that the redis module uses for that database. "
      .. "Progress and keys that cannot be imported are reported on stderr.\nTo migrate, wait until --follow has "
      .. "caught up, stop the clients that write to the server, press Ctrl-C, and restart the clients with the new "
      .. "address.",
    args = {
      {
        "source", "An RDB file, or redis://USER@HOST:PORT (rediss:// for TLS). Append /NUMBER to a URL to import only "
          .. "one database. For a Redis Cluster, specify any of its nodes.",
      },
    },
    missing = "some data was not imported, or the server is still receiving writes",
    flags = {
      json = { false, "Print JSON." },
      follow = { false, "Keep importing changes until you press Ctrl-C." },
      replace = {
        false, "Allow importing into septa (buckets) that already contain keys. Existing keys that are not in the "
          .. "source are deleted from the septum.",
      },
      cluster = { false, "Import one database (default: 0) into the keyspace of the Redis Cluster listener." },
      database = { "NUMBER", "Import only this database." },
      into = { "SEPTUM", "Septum (key-value bucket) to import a single database into.", names = "septa" },
      ["password-file"] = { "FILE", "Read the server's password from this file." },
      ca = { "FILE", "CA certificates to trust. (default: the system's certificates)" },
    },
    client = run_import,
  },
}
