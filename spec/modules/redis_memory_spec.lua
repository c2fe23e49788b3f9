-- Catches: a node that accepts writes beyond its memory limit, stops serving there, or stays full after deletion.

local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"

local VALUE <const> = ("x"):rep(100000)
local COUNT <const> = 1000 -- more than fits

local function start(folder)
  local config <const> = 'return { modules = { { "redis", listen = "127.0.0.1:0", timeout = "9s" } } }'
  local path <const> = helper.write(folder .. "/config.lua", config)
  local node <const> = helper.start_node(folder, "--config", path, "--memory", "64MiB")
  return node, helper.wait_until("the module to listen", 20, function()
    local file <close> = assert(io.open(folder .. "/api-1.log"))
    return file:read("a"):match "listening on redis://(%S+)"
  end)
end

describe("a node with a memory limit", function()
  it("rejects writes with OOM, serves reads and deletes, and then accepts writes again", function()
    local node <const>, address <const> = start(helper.new_folder())
    finally(function() helper.stop_node(node) end)
    local client <close> = resp.connect(address)
    local reply, stored = "", 0
    for i = 1, COUNT do
      reply = client:ask("set", "key:" .. i, VALUE)
      if not reply:find "OK" then break end
      stored = i
    end
    assert.matches("OOM .*%-%-memory", reply)
    assert.matches("100000", client:ask("strlen", "key:1"))
    for i = 1, stored do assert.matches("1", client:ask("del", "key:" .. i)) end
    helper.wait_until("a write to succeed", 20, function() return client:ask("set", "again", VALUE):find "OK" end)
  end)
end)
