-- Injects faults that `pulse doctor` must diagnose: disks that return errors or lose files.

local faulty_disk <const> = require "spec.support.faulty_disk"
local helper <const> = require "spec.support.helper"
local matrix <const> = require "spec.support.fault_matrix"

local pulse <const> = matrix.pulse

local EIO <const>, ENOSPC <const> = 5, 28

local function run(...)
  local ran = helper.run_program { ... }
  assert.equal(0, ran.status, ran.err)
end

local function has_all_keys(cluster) assert.equal("100\n", pulse(cluster, "a", "count", "carts")) end

---@type spec.fault[]
local FAULTS <const> = {
  {
    name = "an I/O error in the journal", nodes = { "a", "b", "c", "d" },
    start = function(cluster)
      cluster:start { "a", "b", "d" }
      cluster:start({ "c" }, { program = faulty_disk.program(cluster) })
    end,
    prepare = function(cluster)
      pulse(cluster, "a", "septum", "create", "carts", "--hyphae", "8")
      matrix.wait_primary(cluster, "c", "carts")
      matrix.fill(cluster, "a", "carts", 100)
    end,
    inject = function(cluster)
      helper.write(faulty_disk.error_file(cluster), EIO .. " /journal/")
      -- The writes that are in flight on c may fail.
      pulse(cluster, "a", "-e", 'for i = 1, 100 do mycel:septum("carts"):put("k" .. i, "v") end')
      assert.equal(1, cluster:wait_end "c")
    end,
    code = "node_failed", finding = "cannot write the journal: input or output failed",
    metric = { name = "mycorrizal_members_dead" },
    repair = function(cluster, finding)
      assert.equal("c", finding.node)
      local events = pulse(cluster, "a", "events", "--all")
      assert.matches("c is dead: cannot write the journal", events)
      assert.not_matches("gracefully", events)
      cluster:start { "c" }
    end,
    verify = has_all_keys,
  },
  {
    name = "a journal whose syncs fail for lack of space", nodes = { "a" },
    start = function(cluster) cluster:start({ "a" }, { program = faulty_disk.program(cluster) }) end,
    prepare = function(cluster)
      pulse(cluster, "a", "septum", "create", "carts", "--hyphae", "1")
      matrix.fill(cluster, "a", "carts", 100)
    end,
    inject = function(cluster)
      helper.write(faulty_disk.error_file(cluster), ENOSPC .. " /journal/")
      pulse(cluster, "a", "-e", 'assert(not mycel:septum("carts"):put("k1", "v"))')
    end,
    code = "disk_error", finding = "cannot write the journal: no space left %(.*/journal%)",
    metric = { name = "mycorrizal_operations_failed_total" },
    repair = function(cluster) assert(os.remove(faulty_disk.error_file(cluster))) end,
    verify = has_all_keys,
  },
  {
    name = "journal and Raft files that were deleted while the node was running",
    prepare = function(cluster)
      pulse(cluster, "a", "septum", "create", "carts", "--hyphae", "8", "--replicas", "0")
      matrix.wait_primary(cluster, "c", "carts")
    end,
    inject = function(cluster)
      run("rm", "-r", cluster.nodes.c.data .. "/journal", cluster.nodes.c.data .. "/consensus")
      matrix.fill(cluster, "a", "carts", 100)
    end,
    code = "data_files_lost", metric = { name = "mycorrizal_data_files_lost", node = "c" },
    repair = function(cluster, finding)
      assert.equal("c", finding.node)
      assert.equal(1, cluster:stop "c")
      assert.matches("was deleted or replaced while the node was running, and 0 shards", cluster:log "c")
      cluster:start { "c" }
    end,
    verify = has_all_keys,
  },
  {
    name = "a lost segment file of a stream", nodes = { "a" },
    prepare = function(cluster)
      pulse(cluster, "a", "-e", [[
        local stream = assert(cytoplasm:stream("events", { replicas = 0 }))
        for _ = 1, 200 do assert(stream:publish("events", ("x"):rep(100000))) end
        while stream:info()[1].files < 4 do task.sleep("50ms") end]])
    end,
    inject = function(cluster) run("rm", "-r", cluster.nodes.a.data .. "/streams") end,
    code = "stream_files_lost", metric = { name = "mycorrizal_stream_files_lost" },
    repair = function(cluster)
      assert.matches("stream=events partition=0 first=%d+ last=%d+ file=", cluster:log "a")
      pulse(cluster, "a", "-e", 'assert(cytoplasm:stream("events"):purge { first = 1, last = 200 })')
    end,
  },
  {
    name = "stream segment files that exist only on a stopped node",
    prepare = function(cluster)
      pulse(cluster, "a", "-e", [[
        local stream = assert(cytoplasm:stream("events", { replicas = 2 }))
        for _ = 1, 60 do assert(stream:publish("events", ("x"):rep(100000))) end]])
      for _, node in pairs(cluster.nodes) do
        helper.wait_until("a segment file", 30, function()
          return helper.run_program({ "ls", node.data .. "/streams" }).out:find "%-1\n"
        end, "250ms")
      end
    end,
    inject = function(cluster)
      cluster:stop "c"
      run("rm", "-r", cluster.nodes.a.data .. "/streams", cluster.nodes.b.data .. "/streams")
    end,
    code = "stream_files_stranded", metric = { name = "mycorrizal_stream_files_stranded" },
    repair = function(cluster)
      assert.matches("messages of a stream are unavailable.* node=c", cluster:log "a")
      cluster:start { "c" }
    end,
  },
}

describe("pulse doctor, when a disk has a fault,", function()
  for _, fault in ipairs(FAULTS) do
    it("diagnoses " .. fault.name, function() matrix.run(fault) end)
  end
end)

describe("a node that starts on a full disk", function()
  it("exits with advice to free space, and starts once there is space", function()
    local cluster <const> = require("spec.support.cluster").new({ "a" }, { expect = 1 })
    finally(function() cluster:close() end)
    local options <const> = { program = faulty_disk.program(cluster) }
    cluster:start({ "a" }, options)
    assert.equal(0, cluster:stop "a")
    helper.write(faulty_disk.error_file(cluster), ENOSPC .. " /")
    cluster:spawn("a", options)
    assert.equal(1, cluster:wait_end "a")
    assert.matches("no space left %b()%. Enlarge the volume or delete unrelated files", cluster:log "a")
    assert(os.remove(faulty_disk.error_file(cluster)))
    cluster:start({ "a" }, options)
  end)
end)
