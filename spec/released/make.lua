-- Keeps what this version stores, for all that come after it: mycorrizal lua spec/released/make.lua DIR, by way of
-- scripts/released. Fills the directory with the archives killed and stopped, and with expected.json.

package.path = "./?.lua;" .. package.path

local cluster_module <const> = require "spec.support.cluster"
local data <const> = require "spec.released.data"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local protocols <const> = require "spec.released.protocols"

local NODES <const> = { "n1", "n2", "n3" }

local folder <const> = assert((...), "no directory was given")

--- Packs the folders of all nodes, which have ended, and the object store.
local function pack(cluster, archive)
  local process = helper.spawn {
    "tar", "-cJf", ("%s/%s.tar.xz"):format(folder, archive), "-C", cluster.folder, "--exclude=*.sock",
    "--transform=s/^\\(n[1-3]\\).myco/\\1/", "n1.myco", "n2.myco", "n3.myco", "store",
  }
  assert(process:wait_end() == 0, process.err)
end

local function keep(archive, signal)
  local cluster = cluster_module.new(NODES, { expect = 3, cluster = "default" })
  local _ <close> = setmetatable({}, { __close = function() cluster:close() end })
  cluster.options.args = protocols.arguments(cluster)
  cluster:start(NODES)
  data.write(cluster, "n1")
  local found = data.read(cluster, "n1")
  found.protocols = protocols.read(cluster, "n1")
  for _, node in ipairs(NODES) do cluster.nodes[node].process:kill(signal) end
  for _, node in ipairs(NODES) do cluster:wait_end(node) end
  pack(cluster, archive)
  return found
end

keep("killed", "sigkill")
local expected <const> = keep("stopped", "sigterm")
if #data.STORE_LACKS > 0 then expected.store_lacks = data.STORE_LACKS end
helper.write(folder .. "/expected.json", json.encode(expected) .. "\n")
