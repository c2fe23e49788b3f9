-- A real PostgreSQL (scripts/postgres-server). psql runs the queries, so that a connector's writes are checked
-- independently.

local helper <const> = require "spec.support.helper"
local stream <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local M <const> = {}

---@class spec.postgres
---@field url string The URL of the database `mycorrizal`, whose owner needs no password.
---@field port string
---@field folder string
---@field ca string The path of the certificate to trust, which is valid for localhost.
---@field private bin string
local Postgres <const> = {}
Postgres.__index = Postgres

--- Returns the reason why no server can run here, or nil.
---@return string?
function M.why_not()
  local found = os.execute("(ls /usr/lib/postgresql/*/bin/postgres || command -v postgres) >/dev/null 2>&1")
  return not found and "PostgreSQL is not installed: run scripts/setup" or nil
end

local function server(word, folder, before)
  local argv = { "scripts/postgres-server", word, folder }
  local process = helper.spawn(before and table.move(argv, 1, 3, #before + 1, { table.unpack(before) }) or argv)
  local status = task.deadline(300, function() return process:wait_end() end)
  assert(status == 0, status and process.err or "scripts/postgres-server " .. word .. " did not finish")
  return process.out
end

--- Starts a server with the default settings. Call stop() to remove it.
---@param settings string? Additional lines for postgresql.conf.
---@return spec.postgres
function M.start(settings)
  local folder = assert(uv.fs_mkdtemp("/tmp/myco-postgres-XXXXXX"))
  return setmetatable({ folder = folder }, Postgres):start { "env", "POSTGRES_SETTINGS=" .. (settings or "") }
end

--- Starts a server whose changes the postgres-changes source can read.
---@return spec.postgres
function M.start_logical() return M.start "wal_level = logical" end

--- Starts a server with a small tmpfs, FOLDER/small, which only the server sees. Returns nil if mounting is not
--- allowed.
---@param size string The size of the tmpfs, such as "6M".
---@return spec.postgres?
function M.start_small(size)
  if not os.execute("unshare --mount mount -t tmpfs tmpfs /mnt 2>/dev/null") then return nil end
  local folder = assert(uv.fs_mkdtemp("/tmp/myco-postgres-XXXXXX"))
  local mount = ('mkdir %s/small && mount -t tmpfs -o size=%s,mode=777 tmpfs %s/small && exec "$@"'):format(
    folder, size, folder)
  return setmetatable({ folder = folder }, Postgres)
    :start { "env", "POSTGRES_SETTINGS=", "unshare", "--mount", "sh", "-c", mount, "sh" }
end

--- Restarts the server at the same address.
---@param before string[]? A command prefix, such as `env …`, that runs the server's command.
function Postgres:start(before)
  local said = server("start", self.folder, before)
  self.url, self.port = said:match("POSTGRES_URL=(%S+)"), said:match("POSTGRES_PORT=(%S+)")
  self.bin, self.ca = said:match("POSTGRES_BIN=(%S+)"), said:match("POSTGRES_CA=(%S+)")
  return self
end

--- Kills the server, as a crash would. start() recovers it.
function Postgres:kill()
  server("kill", self.folder)
end

--- Runs SQL, and returns one row per line, with "|" between values. Raises on an error.
---@param sql string
---@return string
function Postgres:ask(sql)
  local process = helper.spawn({ self.bin .. "/psql", "-XqAt", "-v", "ON_ERROR_STOP=1", self.url }, { input = sql })
  local status = task.deadline(60, function() return process:wait_end() end)
  if status ~= 0 then error(("%s\n%s"):format(process.err, sql), 2) end
  return (process.out:gsub("\n$", ""))
end

--- Starts a faulty relay. It calls on_bytes(bytes) with what a client sends. Once that returns true, the client gets no
--- more responses, although the server still receives the bytes.
---@param on_bytes fun(bytes: string): boolean?
---@return { url: string, close: fun() }
function Postgres:way(on_bytes)
  local listener = assert(stream.listen("127.0.0.1:0", function(client)
    task.start(function()
      local from <close> = client
      local to <close> = assert(stream.connect("127.0.0.1:" .. self.port))
      local cut = false
      local answers = task.spawn(function()
        local bytes = to:read()
        while bytes and not cut do
          from:write(bytes)
          bytes = to:read()
        end
        if not cut then from:close() end
      end)
      local bytes = from:read()
      while bytes do
        cut = cut or on_bytes(bytes) or false
        to:write(bytes)
        if cut then break end
        bytes = from:read()
      end
      if cut then
        from:close()
        task.sleep("200ms") -- Let the server finish the request.
      end
      answers:cancel()
    end)
  end))
  return {
    url = self.url:gsub("127%.0%.0%.1:%d+", listener.address),
    close = function() listener:close() end,
  }
end

--- Drops the replication slots.
function Postgres:drop_slots()
  self:ask [[select pg_terminate_backend(active_pid, 10000) from pg_replication_slots where active;
    select pg_drop_replication_slot(slot_name) from pg_replication_slots]]
end

--- Creates another database, which is removed with this server.
---@param name string
---@return spec.postgres
function Postgres:database(name)
  self:ask("create database " .. name)
  local other = { url = self.url:gsub("/[^/]*$", "/" .. name), stop = function() end }
  return setmetatable(other, { __index = self })
end

--- Returns the same database for a user who is not a superuser, and who owns the database.
---@return spec.postgres
function Postgres:as_owner()
  self:ask(([[do $$ begin create role owner login password 'secret'; exception when duplicate_object then end $$;
    alter database %s owner to owner]]):format(self.url:match "[^/]*$"))
  return setmetatable({ url = self.url:gsub("//mycorrizal@", "//owner:secret@") }, { __index = self })
end

--- Returns the output of `pg_dump --schema-only` for the database, without owners and publications.
---@return string
function Postgres:dump_schema()
  local dump <const> =
    helper.run_program { self.bin .. "/pg_dump", "--schema-only", "--no-owner", "--no-publications", self.url }
  assert(dump.status == 0, dump.err)
  return (dump.out:gsub("\n\\u?n?restrict %w+", ""))
end

--- Stops the server, and removes its data.
function Postgres:stop()
  server("remove", self.folder)
end
Postgres.__close = Postgres.stop

return M
