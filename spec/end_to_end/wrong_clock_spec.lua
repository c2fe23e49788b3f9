-- Tests a single node that is started with a wall clock that is a year ahead.

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local matrix <const> = require "spec.support.fault_matrix"

local WRAPPER <const> = [[
#!/bin/sh
export LD_PRELOAD=%s FAKETIME=+365d FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_FORCE_MONOTONIC_FIX=0 NO_FAKE_STAT=1
export ASAN_OPTIONS="$ASAN_OPTIONS:verify_asan_link_order=0"
exec %s/bin/mycorrizal "$@"
]]

describe("a node whose clock was a year ahead", function()
  local library <const> = io.popen("ls /usr/lib/*/faketime/libfaketime.so.1 2>/dev/null"):read()
  if not library then return pending "libfaketime is not installed: run scripts/setup" end
  local cluster, wrong_program

  local function pulse(...) return matrix.pulse(cluster, "a", ...) end

  local function is_ahead()
    for _, finding in ipairs(assert(matrix.findings(cluster, "a"))) do
      if finding.code == "time_ahead" then return true end
    end
    return false
  end

  before_each(function()
    cluster = cluster_module.new({ "a" }, { expect = 1 })
    wrong_program = helper.write(cluster.folder .. "/ahead", WRAPPER:format(library, helper.build))
    assert(require("luv").fs_chmod(wrong_program, tonumber("700", 8)))
  end)

  after_each(function() cluster:close() end)

  it("warns that its stored time is ahead after the clock is corrected, until pulse clock reset is run", function()
    cluster:start({ "a" }, { program = wrong_program })
    pulse("septum", "create", "sessions", "--shards", "2")
    pulse("put", "sessions", "k", "v", "--ttl", "1h")
    pulse("jobs", "push", "mail", "first")
    cluster:stop "a"
    cluster:start { "a" }
    helper.wait_until("doctor's finding", 60, is_ahead)
    helper.wait_until("the warning", 60, function() return cluster:log("a"):find "far ahead of the wall clocks" end)
    -- A new shard takes the latest time of the old ones, which could make the keys of the others expire.
    assert.matches("run `pulse clock reset`", cluster:pulse("a", "septum", "reshard", "sessions", "--shards", "3").err)
    assert.matches("^set back %d+ shards", pulse("clock", "reset"))
    assert.is_false(is_ahead())
    pulse("septum", "reshard", "sessions", "--shards", "3")
    assert.matches("^v", pulse("get", "sessions", "k"))
    assert.matches("^set back 0 shards", pulse("clock", "reset"))
  end)

  it("recovers the writes made with the wrong clock when it is restored to the latest point "
    .. "(restore --at 0s)", function()
    local store <const> = { "--store", "file:" .. cluster.folder .. "/store" }
    cluster:start({ "a" }, { args = store })
    pulse("septum", "create", "orders", "--level", "object", "--shards", "1")
    pulse("put", "orders", "k", "old")
    cluster:stop "a"
    cluster:start({ "a" }, { args = store, program = wrong_program })
    pulse("put", "orders", "k", "new")
    cluster:stop("a", "sigkill")
    assert(os.rename(cluster.nodes.a.data, cluster.folder .. "/lost"))
    assert.equal(0, helper.run({ "restore", store[1], store[2], "--at", "0s", "--force" }).status)
    cluster:start({ "a" }, { args = store })
    assert.matches("^new", pulse("get", "orders", "k"))
  end)
end)
