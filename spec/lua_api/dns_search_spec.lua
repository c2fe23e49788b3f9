-- Lookups of short names, through the search domains of the resolver's configuration.

local dns = require "mycorrizal.io.dns"
local helper = require "spec.support.helper"
local names = require "spec.support.dns_server"
local task = require "mycorrizal.task"
local udp = require "mycorrizal.io.udp"

describe("an SRV lookup", function()
  it("tries the next search domain after SERVFAIL, and reports the failure if none has the name", function()
    local folder <const> = helper.new_folder()
    local server <const> = names.start(folder, {}, { { "_x._tcp.shop.internal", "a.shop.internal", 1, 1, 1 } })
    local socket <const>, read_config <const> = assert(udp.open { bind = "127.0.0.1:0" }), dns.config
    finally(function()
      dns.config = read_config
      socket:close()
      server:stop()
      helper.remove(folder)
    end)
    task.start(function()
      local upstream <close> = assert(udp.open { bind = "127.0.0.1:0" })
      for question, from in function() return socket:receive("1m") end do
        if question:find "broken" then
          socket:send(question:sub(1, 2) .. "\x81\x82" .. question:sub(5), from)
        else
          upstream:send(question, server.address)
          socket:send(assert(upstream:receive("10s")), from)
        end
      end
    end)
    dns.config = function() return { servers = { socket.address }, search = { "broken", "internal" }, ndots = 5 } end
    assert.equal("a.shop.internal", assert(dns.resolve("_x._tcp.shop", "SRV"))[1].target)
    local _, message, code = dns.resolve("_y._tcp.shop", "SRV")
    assert.matches("_y._tcp.shop.broken", message, 1, true)
    assert.equal("EIO", code)
  end)
end)
