-- Runs three nodes in network namespaces, and breaks only the link between a shard's primary and its replica.

local helper <const> = require "spec.support.helper"
local lab_module <const> = require "spec.support.lab"
local loop <const> = require "mycorrizal.io.loop"

local DEADLINE_S <const> = 30
local why_not <const> = lab_module.why_not()

local function start_lab()
  local lab <const> = lab_module.up(3)
  finally(function() lab:down() end)
  lab:wait_whole()
  return lab
end

local function whole_shard(lab, name)
  return helper.wait_until("two in-sync replicas", DEADLINE_S, function()
    for _, shard in ipairs(lab:ask(name, "hyphae") or {}) do
      if shard.septum == "strict" and #shard.in_sync == 2 and #shard.joining == 0 then return shard end
    end
  end)
end

local function wait_path(lab, from, to, path)
  helper.wait_until(("the path '%s' from %s to %s"):format(path, from, to), DEADLINE_S, function()
    for _, peer in ipairs(assert(lab:ask(from, "topology"))) do
      if peer.name == to then return peer.path == path end
    end
  end)
end

local function wait_reply(lab, from, to)
  local on_from, close_from = lab:session(from)
  local on_to, close_to = lab:session(to)
  on_to [[doubler = cytoplasm:subscribe("double", function(msg) return 2 * msg.data end)]]
  helper.wait_until("a reply through the relay", DEADLINE_S, function()
    return on_from [[return (cytoplasm:request("double", 21, { timeout = "1s" }))]] == 42
  end)
  close_from()
  close_to()
end

-- Breaks the link, and checks that writes and requests continue. Returns the primary, the replica and the writers.
local function survive(lab, break_link)
  assert(lab:ask("n1", "septum create", { name = "strict" },
    { kind = "durable", hyphae = 1, replicas = 1, ["min-in-sync"] = 2 }))
  local primary, replica = table.unpack(whole_shard(lab, "n1").in_sync)
  local writers = {}
  for i, name in ipairs(lab.names) do
    writers[i] = lab:writer(name, "strict", name)
    writers[i].wait(5, DEADLINE_S)
  end
  local began_ms <const> = loop.now_ms()
  break_link(primary, replica)
  for _, writer in ipairs(writers) do writer.wait(5, DEADLINE_S) end
  print(("# writes resumed after %.0f ms"):format(loop.now_ms() - began_ms))
  wait_path(lab, primary, replica, "hubs")
  whole_shard(lab, replica)
  wait_reply(lab, primary, replica)
  return primary, replica, writers
end

describe("a primary-replica network link that is cut", function()
  for _, options in ipairs { { "in both directions" }, { "in one direction", "--one-way" } } do
    it(options[1] .. " does not stop writes with min_in_sync=2, and is used again after it heals", function()
      if why_not then return pending(why_not) end
      local lab <const> = start_lab()
      local primary, replica, writers = survive(lab, function(a, b) lab:run("cut", a, b, options[2]) end)
      lab:run "heal"
      wait_path(lab, primary, replica, "direct")
      for _, writer in ipairs(writers) do writer.wait(5, DEADLINE_S) end
    end)
  end
end)
