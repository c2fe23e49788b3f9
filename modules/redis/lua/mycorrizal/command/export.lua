-- pulse export: writes the Redis databases to an RDB file. The node produces the records (admin/export.lua).

local fatal_error <const> = require "mycorrizal.import.fatal_error"
local file <const> = require "mycorrizal.io.file"
local native <const> = require "mycorrizal.modules.native"
local paths <const> = require "mycorrizal.io.path"
local platform <const> = require "mycorrizal.io.platform"

local STOP_SIGNALS <const> = { sigint = true, sigterm = true }
local RDB_VERSION_MIN <const> = 9
local READ_CHUNK_BYTES <const> = 1 << 20
local OWNER_ONLY_MODE <const> = tonumber("600", 8)

local function load_rdb_module() return fatal_error.check(native.load "rdb") end

local function write_bytes(self, bytes)
  if self.is_stopped then fatal_error.raise("the export was stopped", "ECANCELED") end
  fatal_error.check(file.append(self.descriptor, bytes))
end

local function write_libraries(self)
  local reply <const> = fatal_error.check(self.client:request { op = "export_libraries" })
  if reply.records ~= "" then self.version = math.max(self.version, reply.version) end
  write_bytes(self, reply.records)
end

-- Writes the keys of one septum, and returns their number.
local function write_septum(self, septum, database, id)
  write_bytes(self, load_rdb_module().encode("database", database))
  local channel <const> = fatal_error.check(self.client:talk { op = "export", septum = septum, septum_id = id })
  for bytes in channel.read, channel do
    write_bytes(self, bytes)
    channel:send "+" -- Acknowledges the part. If this fails, the next read ends the loop.
  end
  local reply <const> = channel.reply
  if reply.error then fatal_error.raise(("septum %s: %s"):format(septum, reply.error), reply.code) end
  self.version = math.max(self.version, reply.version)
  return reply.keys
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

local function write_rdb_file(self, context, is_cluster)
  fatal_error.check(platform.make_private(self.descriptor)) -- Windows ignores OWNER_ONLY_MODE.
  local keyspaces <const> = fatal_error.check(self.client:request { op = "keyspaces" })
  local databases <const>, lines <const> = {}, {}
  if is_cluster and not keyspaces.cluster[1] then
    fatal_error.raise("the Redis Cluster listener has never been enabled; omit --cluster", "EINVAL")
  elseif keyspaces.cluster[1] and not is_cluster then
    context.note "the keys of the Redis Cluster listener are not included; export them separately with --cluster"
  end
  write_bytes(self, load_rdb_module().encode("header", self.version))
  if keyspaces.has_libraries then write_libraries(self) end
  for i, keyspace in ipairs(is_cluster and keyspaces.cluster or keyspaces.databases) do
    local keys <const> = write_septum(self, keyspace.septum, keyspace.database, keyspace.id)
    databases[i] = { septum = keyspace.septum, database = keyspace.database, keys = keys }
    lines[i] = ("exported septum %s as database %d: %d keys\n"):format(keyspace.septum, keyspace.database, keys)
  end
  finish_file(self)
  lines[#lines + 1] = ("wrote %s with RDB version %d\n"):format(self.path, self.version)
  return { value = { file = self.path, version = self.version, databases = databases }, text = table.concat(lines) }
end

local function run_export(context, args, flags)
  local existing_stat <const> = file.stat(args.file)
  if existing_stat and existing_stat.type ~= "file" then
    return nil, ("cannot export to %s: it is not a regular file"):format(args.file), "EINVAL"
  end
  local path <const> = file.real_path(args.file) or args.file
  local temp_path <const> = ("%s.%08x.tmp"):format(path, math.random(0) >> 32)
  local descriptor <const>, open_error, open_code = file.open(temp_path, "wx", OWNER_ONLY_MODE)
  if not descriptor then return nil, open_error, open_code end
  local self <const> = {
    client = context.client, path = path, temporary = temp_path, descriptor = descriptor, version = RDB_VERSION_MIN,
  }
  local stop_watching
  stop_watching = require("mycorrizal.io.tty").watch_signals(STOP_SIGNALS, function()
    self.is_stopped = true
    stop_watching() -- A second signal ends the process immediately.
  end)
  local _ <close> = setmetatable({}, {
    __close = function()
      stop_watching()
      file.close(descriptor)
      os.remove(temp_path) -- After a success, the file has already been renamed.
    end,
  })
  local result <const>, message, code = fatal_error.catch(write_rdb_file, self, context, flags.cluster)
  if not result then return nil, ("cannot export to %s: %s"):format(args.file, message), code end
  return result
end

---@type myco.command[]
return {
  {
    name = "export", summary = "Writes the Redis databases and functions to an RDB file.",
    doc = "Valkey and `pulse import` can load the file. Each key is read atomically, but different keys are read at "
      .. "different times. For a consistent snapshot, stop all writers first.",
    args = { { "file", "File to write. An existing file is replaced only when the export is complete." } },
    flags = {
      json = { false, "Print JSON." },
      cluster = { false, "Export the keys of the Redis Cluster listener instead, as database 0." },
    },
    client = run_export,
  },
}
