-- Checks that data stored by earlier releases is read completely, and that Lua programs written for them still work.
-- Catches a format that changed without a migration, and a function that was removed from the Lua API.

local cluster_module <const> = require "spec.support.cluster"
local data <const> = require "spec.released.data"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local protocols <const> = require "spec.released.protocols"
local uv <const> = require "luv"

local NODES <const> = { "n1", "n2", "n3" }
local FIXTURES <const> = os.getenv "SPEC_RELEASED" or "spec/released"

local function versions()
  local found, entries = {}, uv.fs_scandir(FIXTURES)
  for name, kind in uv.fs_scandir_next, entries do
    if kind == "directory" then found[#found + 1] = name end
  end
  return found
end

local function run(argv, options)
  local process = helper.spawn(argv, options)
  local status = process:wait_end()
  assert.equal(0, status, table.concat(argv, " ") .. "\n" .. process.out .. process.err)
  return process.out
end

-- Checks that a restored cluster rejects clients without a credential, because the original had users. If the backup
-- lacks the users, the error and `pulse doctor` must report that.
local function check_guards(cluster, lacks)
  local address = helper.wait_until("an admin address", 30, function()
    return assert(cluster:ask("n1", "members"))[1].admin
  end)
  local function ask() return helper.pulse({ socket = address }, { "-e", "6 * 7" }) end
  local is_unsaid = table.concat(lacks, " "):find "users"
  assert.matches(is_unsaid and "without access control settings" or "authentication is required", ask().err, 1, true)
  if not is_unsaid then return end
  assert.matches("restored from a backup without users", cluster:pulse("n1", "doctor").out, 1, true)
  assert.equal(0, cluster:pulse("n2", "user", "open").status)
  helper.wait_until("the port to be open", 30, function() return ask().out == "42\n" end)
end

for _, version in ipairs(versions()) do
  local folder <const> = FIXTURES .. "/" .. version

  describe("after an upgrade from release " .. version .. ", the current build", function()
    local cluster, expected, lacks

    before_each(function()
      cluster = cluster_module.new(NODES, { expect = 3, cluster = "default" })
      cluster.options.args = protocols.arguments(cluster)
      local file <close> = assert(io.open(folder .. "/expected.json", "rb"))
      expected = assert(json.decode(file:read "a"))
      lacks, expected.store_lacks = expected.store_lacks or {}, nil
      table.sort(expected.streams.orders)
    end)

    after_each(function() cluster:close() end)

    local function unpack_from(archive)
      local path <const> = ("%s/%s.tar"):format(folder, archive)
      local suffix <const> = uv.fs_stat(path .. ".xz") and ".xz" or ".gz"
      run { "tar", "--no-same-owner", "-xf", path .. suffix, "-C", cluster.folder }
      for _, name in ipairs(NODES) do assert(uv.fs_rename(cluster.folder .. "/" .. name, cluster.nodes[name].data)) end
    end

    -- Releases without the Redis and NATS modules have no `protocols` in their fixture.
    local function read(name)
      local found = data.read(cluster, name)
      found.protocols = expected.protocols and protocols.read(cluster, name)
      if expected.protocols then protocols.check_new_bucket(cluster, name, version == "341ed6f1") end
      return found
    end

    for _, archive in ipairs { "killed", "stopped" } do
      it("restarts with all data from the directories of nodes that were " .. archive, function()
        unpack_from(archive)
        cluster:start(NODES)
        assert.same(expected, read "n2")
      end)
    end

    it("restores the release's data from the object store alone", function()
      unpack_from "stopped"
      for _, name in ipairs(NODES) do helper.remove(cluster.nodes[name].data) end
      cluster:start(NODES, { args = protocols.arguments(cluster, "--admin", "127.0.0.1:0") })
      check_guards(cluster, lacks)
      local found = read "n3"
      for _, key in ipairs(lacks) do found[key], expected[key] = nil, nil end
      assert.same(expected, found)
    end)

    it("runs the release's Lua example program unchanged", function()
      local program = helper.build .. "/bin/mycorrizal"
      assert.matches("%d+ calls as before\n$",
        run { "env", "W=" .. cluster.folder, program, "lua", folder .. "/examples/api.lua" })
    end)
  end)
end
