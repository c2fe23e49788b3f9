-- pulse export: writes the Redis databases to an RDB file. The node produces the records (admin/export.lua).

local export_target <const> = require "mycorrizal.redis.export_target"
local fatal_error <const> = require "mycorrizal.import.fatal_error"
local file <const> = require "mycorrizal.io.file"
local native <const> = require "mycorrizal.modules.native"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"

local STOP_SIGNALS <const> = { sigint = true, sigterm = true }
local RDB_VERSION_MIN <const> = 9
local ATTEMPTS_MAX <const> = 5 -- An export starts again if a primary loses its snapshot.
local READ_CHUNK_BYTES <const> = 1 << 20
local OWNER_ONLY_MODE <const> = tonumber("600", 8)

local function load_rdb_module() return fatal_error.check(native.load "rdb") end

local function write_bytes(self, bytes)
  if self.is_stopped then fatal_error.raise("the export was stopped", "ECANCELED") end
  fatal_error.check(file.append(self.descriptor, bytes))
end

local function write_libraries(self)
  local reply <const> = fatal_error.check(self.client:request { op = "export_libraries" })
  if reply.records == "" then return end
  if reply.version > self.target.version then
    fatal_error.raise("the cluster has function libraries, which Redis 6 cannot hold. Save them with FUNCTION DUMP and "
      .. "remove them with FUNCTION FLUSH, or export for redis-7.0 or later", "ENOTSUP")
  end
  self.version = math.max(self.version, reply.version)
  write_bytes(self, reply.records)
end

-- Writes the records that the node sends on a channel, and returns its final reply.
local function write_records(self, channel)
  for bytes in channel.read, channel do
    write_bytes(self, bytes)
    channel:send "+" -- Acknowledges the part. If this fails, the next read ends the loop.
  end
  local reply <const> = channel.reply
  if reply.error then fatal_error.raise(reply.error, reply.code) end
  self.version = math.max(self.version, reply.version)
  return reply
end

-- Writes a snapshot of all septa, and returns the number of keys of each.
local function write_snapshot(self, flags)
  local channel <const>, message, code =
    self.client:talk { op = "export_snapshot", cluster = flags.cluster, target = flags.target }
  if code == "ENOTSUP" then fatal_error.raise("the node runs an earlier release", "EVERSION") end
  return write_records(self, fatal_error.check(channel, message, code)).databases
end

local function write_septum(self, entry)
  write_bytes(self, load_rdb_module().encode("database", entry.database))
  local reply <const> = write_records(self,
    fatal_error.check(self.client:talk { op = "export", septum = entry.septum, septum_id = entry.id }))
  -- These records are encoded for the newest Valkey. Only those with streams or field TTLs depend on the target.
  if reply.version > (self.target.is_padded and RDB_VERSION_MIN or self.target.version) then
    fatal_error.raise("it has streams or field TTLs, which an earlier release cannot write for this target. Finish the "
      .. "upgrade, or omit --target", "EVERSION")
  end
  return reply.keys
end

-- Like write_snapshot(), but reads the keys one after another, which earlier releases can do too.
local function write_key_by_key(self, flags)
  local databases <const> = {}
  for i, entry in ipairs(self.keyspaces[flags.cluster and "cluster" or "databases"]) do
    local keys <const>, message, code = fatal_error.catch(write_septum, self, entry)
    if not keys then fatal_error.raise(("septum %s: %s"):format(entry.septum, message), code) end
    databases[i] = { septum = entry.septum, database = entry.database, keys = keys }
  end
  return databases
end

-- Completes the file. Only now is the header's RDB version known, so the checksum is computed by rereading the file.
local function finish_file(self)
  write_bytes(self, load_rdb_module().encode "end")
  local header_descriptor <const> = fatal_error.check(file.open(self.temporary, "r+"))
  local _ <close> = setmetatable({}, { __close = function() file.close(header_descriptor) end })
  fatal_error.check(file.append(header_descriptor, load_rdb_module().encode("header", self.version)))
  local crc, offset = 0, 0
  repeat
    local bytes <const> = fatal_error.check(file.read(header_descriptor, READ_CHUNK_BYTES, offset))
    crc, offset = load_rdb_module().crc(crc, bytes), offset + #bytes
  until bytes == ""
  write_bytes(self, ("<i8"):pack(crc))
  fatal_error.check(file.sync(self.descriptor))
  fatal_error.check(file.rename(self.temporary, self.path))
  fatal_error.check(file.sync_directory(paths.parent(self.path)))
end

local function write_rdb_file(self, write_keys, flags)
  self.temporary, self.version = ("%s.%08x.tmp"):format(self.path, math.random(0) >> 32), RDB_VERSION_MIN
  self.descriptor = fatal_error.check(file.open(self.temporary, "wx", OWNER_ONLY_MODE))
  local _ <close> = setmetatable({}, {
    __close = function()
      file.close(self.descriptor)
      os.remove(self.temporary) -- After a success, the file has already been renamed.
    end,
  })
  fatal_error.check(platform.make_private(self.descriptor)) -- Windows ignores OWNER_ONLY_MODE.
  write_bytes(self, load_rdb_module().encode("header", self.version))
  if self.keyspaces.has_libraries then write_libraries(self) end
  local databases <const> = write_keys(self, flags)
  finish_file(self)
  return databases
end

local function export(self, context, flags)
  local keyspaces <const> = fatal_error.check(self.client:request { op = "keyspaces" })
  if flags.cluster and not keyspaces.cluster[1] then
    fatal_error.raise("the Redis Cluster listener has never been enabled; omit --cluster", "EINVAL")
  elseif keyspaces.cluster[1] and not flags.cluster then
    context.note "the keys of the Redis Cluster listener are not included; export them separately with --cluster"
  end
  self.keyspaces, self.is_snapshot = keyspaces, true
  local databases, message, code = fatal_error.catch(write_rdb_file, self, write_snapshot, flags)
  for _ = 2, ATTEMPTS_MAX do
    if code ~= "ECONFLICT" then break end
    context.note(message .. "; starting again")
    databases, message, code = fatal_error.catch(write_rdb_file, self, write_snapshot, flags)
  end
  if code ~= "EVERSION" then return (fatal_error.check(databases, message, code)) end
  context.note(message .. ", so the file will not be a snapshot: different keys are read at different times. For a "
    .. "consistent file, stop all writers or finish the upgrade")
  self.is_snapshot = false
  return write_rdb_file(self, write_key_by_key, flags)
end

local function run_export(context, args, flags)
  local target <const>, target_error, target_code = export_target.parse(flags.target)
  if not target then return nil, target_error, target_code end
  local existing_stat <const> = file.stat(args.file)
  if existing_stat and existing_stat.type ~= "file" then
    return nil, ("cannot export to %s: it is not a regular file"):format(args.file), "EINVAL"
  end
  local self <const> = { client = context.client, path = file.real_path(args.file) or args.file, target = target }
  local stop_watching
  stop_watching = require("mycorrizal.io.tty").watch_signals(STOP_SIGNALS, function()
    self.is_stopped = true
    stop_watching() -- A second signal ends the process immediately.
  end)
  local _ <close> = setmetatable({}, { __close = function() stop_watching() end })
  local databases <const>, message, code = fatal_error.catch(export, self, context, flags)
  if code == "EDENIED" and message == "permission denied" then
    message = message .. ": an export requires mycel:read for `septa`, for each exported septum, and for "
      .. "`_redis-functions` if functions have been used"
  end
  if not databases then return nil, ("cannot export to %s: %s"):format(args.file, message), code end
  local lines <const> = {}
  for i, entry in ipairs(databases) do
    lines[i] = ("exported septum %s as database %d: %d keys\n"):format(entry.septum, entry.database, entry.keys)
  end
  lines[#lines + 1] = ("wrote %s with RDB version %d\n"):format(self.path, self.version)
  if not flags.target and self.version > RDB_VERSION_MIN then
    context.note(("the file needs %s; for another server, use --target"):format(
      export_target.SERVERS_BY_VERSION[self.version]))
  end
  return {
    value = { file = self.path, version = self.version, databases = databases, is_snapshot = self.is_snapshot },
    text = table.concat(lines),
  }
end

---@type myco.command[]
return {
  {
    name = "export", summary = "Writes the Redis databases and functions to an RDB file.",
    doc = "The file is a snapshot of all databases at one point in time, even while clients write. Redis, Valkey and "
      .. "`pulse import` can load it.",
    args = { { "file", "File to write. An existing file is replaced only when the export is complete." } },
    flags = {
      json = { false, "Print JSON." },
      cluster = { false, "Export the keys of the Redis Cluster listener instead, as database 0." },
      target = {
        "SERVER", "Server that will load the file, such as redis-7.0 or valkey-8.1. The export fails if that server "
          .. "cannot hold some of the data. (default: the newest Valkey)",
      },
    },
    client = run_export,
  },
}
