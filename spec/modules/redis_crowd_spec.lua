-- Tests the redis module with many clients. Idle clients must use little memory, and must not exhaust the node's file
-- descriptors. The commands of many busy clients must be batched, unless batching is disabled.

local door <const> = require "spec.support.redis_nodes"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

local IDLE <const> = [[ulimit -n $(($3 + 100)) || exit
  for ((i = 0; i < $3; i++)); do exec {one}<>"/dev/tcp/$1/$2" || exit; done; echo open; read -r _]]

local function fact(client, name) return tonumber(client:ask("info"):match("\n" .. name .. ":(%d+)")) end

-- Starts a node with this ulimit on open files. Returns a client, a function that opens idle connections, the node's
-- address, and a cleanup function.
local function start(limit)
  local folder <const> = helper.new_folder()
  local program <const> = helper.write(folder .. "/limited",
    ('#!/bin/bash\nulimit %s && exec %s/bin/mycorrizal "$@"\n'):format(limit, helper.build))
  assert(helper.run_program { "chmod", "+x", program }.status == 0)
  local node <const>, address = door.start(folder, nil, program)
  local client <const>, idle = resp.connect(address), nil
  local function crowd(count)
    local host <const>, port <const> = address:match "^(.*):(%d+)$"
    idle = helper.spawn({ "bash", "-c", IDLE, "-", host, port, tostring(count) }, { talk = true })
    helper.wait_until("all to have come", 120, function()
      assert(not idle.status, idle.err)
      return idle.out == "open\n" and fact(client, "total_connections_received") > count
    end)
  end
  return client, crowd, address, function()
    client:close()
    if idle then
      idle:hang_up()
      idle:wait_end()
    end
    helper.stop_node(node)
    helper.remove(folder)
  end
end

describe("many clients of the redis module", function()
  it("can open 10,000 connections with little server memory, despite a soft limit of 1,024 open files", function()
    local client <const>, crowd <const>, address <const>, stop <const> = start "-Sn 1024"
    finally(stop)
    local before <const> = fact(client, "used_memory")
    crowd(9999)
    assert.equal(10000, fact(client, "connected_clients"))
    assert.is_true(fact(client, "used_memory") - before < 10000 * 4096)
    local one_more <close> = resp.connect(address)
    assert.equal("-ERR max number of clients reached", one_more:read())
    assert.equal("+OK", client:ask("set", "k", 1))
  end)

  it("are limited in number under a low ulimit, so that the node keeps enough file descriptors", function()
    local client <const>, crowd <const>, _, stop <const> = start "-n 600"
    finally(stop)
    crowd(700)
    assert.equal(344, fact(client, "maxclients"))
    assert.near(344 - 32, fact(client, "connected_clients"), 32) -- The node's own descriptors count too.
    assert.equal("+OK", client:ask("set", "k", 1))
  end)
end)

describe("the commands of busy Redis clients", function()
  -- Starts a node. Returns a function that runs redis-benchmark with a number of clients, and returns how often the
  -- server delayed a batch to wait for more commands.
  local function start_busy(options)
    local folder <const> = helper.new_folder()
    local node <const>, address = door.start(folder, options)
    local client <const> = resp.connect(address)
    finally(function()
      client:close()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    return function(clients)
      local load <const> = helper.run_program {
        "redis-benchmark", "-p", address:match "%d+$", "-c", tostring(clients), "-n", "20000", "-q", "ping",
      }
      assert.equal(0, load.status, load.err)
      return fact(client, "total_gatherings")
    end
  end

  it("are briefly delayed to form batches if there are 50 clients, but never if there are 16", function()
    local talk <const> = start_busy()
    assert.equal(0, talk(16))
    helper.wait_until("commands to be gathered", 60, function() return talk(50) > 0 end)
  end)

  it("are never delayed to form batches with gather = false", function()
    assert.equal(0, start_busy "gather = false"(50))
  end)
end)
