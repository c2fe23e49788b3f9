-- Tests nodes that find each other only through a discovery source: DNS, multicast, the object store or a custom
-- policy. A source must find new nodes, forget departed nodes, and never crash its node.

local clusters = require "spec.support.cluster"
local core = require "mycorrizal.core"
local dns = require "mycorrizal.io.dns"
local helper = require "spec.support.helper"
local http = require "mycorrizal.io.http"
local myco = require "mycorrizal"
local names = require "spec.support.dns_server"
local stream = require "mycorrizal.io.socket"
local task = require "mycorrizal.task"
local udp = require "mycorrizal.io.udp"

describe("discovery", function()
  local folder, open

  before_each(function()
    folder, open = helper.new_folder(), {}
  end)

  after_each(function()
    for _, node in ipairs(open) do node:close() end
    helper.remove(folder)
  end)

  local function start(name, options)
    local given = { name = name, cluster = "shop", data = ("%s/%s.myco"):format(folder, name) }
    for key, value in pairs(options) do given[key] = value end
    local node = assert(myco.open(given))
    open[#open + 1] = node
    return node
  end

  local function close(node)
    for i, other in ipairs(open) do
      if other == node then table.remove(open, i) end
    end
    node:close()
  end

  local function port_of(node)
    return node.listen:match(":(%d+)$")
  end

  local function alive(node)
    local found = {}
    for _, member in ipairs(node:inspect("members")) do
      if member.state == "alive" then found[#found + 1] = member.name end
    end
    table.sort(found)
    return table.concat(found, " ")
  end

  local function await_alive(node, expected)
    helper.wait_until(node.name .. " to see " .. expected, 10, function() return alive(node) == expected end)
  end

  describe("by DNS", function()
    local server

    after_each(function()
      if server then server:stop() end
      server = nil
    end)

    it("resolves all A and AAAA records of a name, and returns ENOTFOUND for an unknown name", function()
      server = names.start(folder, { ["shop.internal"] = { "127.0.0.1", "127.0.0.2", "::1" } })
      local found = assert(dns.resolve("shop.internal", "A", server.address))
      table.sort(found)
      assert.same({ "127.0.0.1", "127.0.0.2" }, found)
      assert.same({ "0:0:0:0:0:0:0:1" }, dns.resolve("SHOP.internal.", "AAAA", server.address))
      local none, message, code = dns.resolve("other.internal", "A", server.address)
      assert.is_nil(none)
      assert.matches("name not found", message)
      assert.equal("ENOTFOUND", code)
    end)

    it("retries over TCP if a response is truncated", function()
      local services = {}
      for i = 1, 40 do
        local host = ("node-number-%d.of.shop.internal"):format(i)
        services[i] = { "_mycorrizal._tcp.shop.internal", host, 7000 + i, 5, i }
      end
      server = names.start(folder, {}, services)
      local found = assert(dns.resolve("_mycorrizal._tcp.shop.internal", "SRV", server.address))
      assert.equal(40, #found)
    end)

    -- Over UDP, this test's server returns no records and no truncation flag, as Consul does for long responses.
    it("finds services whose UDP response is truncated without the truncation flag", function()
      server = names.start(folder, {}, { { "_x._tcp.shop.internal", "a.shop.internal", 1, 1, 1 } })
      local listener = assert(stream.listen("127.0.0.1:0", function(client)
        task.start(function()
          local from <close> = client
          local to <close> = assert(stream.connect(server.address))
          to:write(from:read())
          from:write(to:read())
        end)
      end))
      local socket = assert(udp.open { bind = listener.address })
      finally(function()
        listener:close()
        socket:close()
      end)
      task.start(function()
        while true do
          local question, from = socket:receive("1m")
          if not question then return end
          socket:send(question:sub(1, 2) .. "\x81\x80" .. question:sub(5), from)
        end
      end)
      assert.equal(1, #assert(dns.resolve("_x._tcp.shop.internal", "SRV", listener.address)))
      assert.equal(0, #assert(dns.resolve("shop.internal", "AAAA", listener.address)))
    end)

    it("accepts a response from an IPv6 server whose address was configured in a non-canonical form", function()
      local socket = udp.open { bind = "[::1]:0" }
      if not socket then return pending("this machine has no IPv6") end
      finally(function() socket:close() end)
      task.start(function()
        local question, from = socket:receive("10s")
        if question then socket:send(question:sub(1, 2) .. "\x81\x80" .. question:sub(5), from) end
      end)
      local port = socket.address:match("%d+$")
      assert.same({}, dns.resolve("shop.internal", "AAAA", "[0:0:0:0::0001]:" .. port))
    end)

    it("parses resolv.conf and applies its search domains as the C library does", function()
      local config = dns.config(helper.write(folder .. "/resolv.conf", "# nameserver 10.0.0.9\n"
        .. "nameserver 10.0.0.1 # the first\nnameserver\tfe80::1%eth0\nnameserver 10.0.0.2\t; x\n"
        .. "search shop.svc.cluster.local cluster.local\noptions timeout:1 ndots:5\n"))
      assert.same({ "10.0.0.1:53", "[fe80::1%eth0]:53", "10.0.0.2:53" }, config.servers)
      assert.same({ "_x._tcp.a.shop.svc.cluster.local", "_x._tcp.a.cluster.local", "_x._tcp.a" },
        dns.candidates("_x._tcp.a", config))
      assert.same({ "a.b.c.d.e.f", "a.b.c.d.e.f.shop.svc.cluster.local", "a.b.c.d.e.f.cluster.local" },
        dns.candidates("a.b.c.d.e.f", config))
      assert.same({ "a." }, dns.candidates("a.", config))
    end)

    it("joins through a host name that the system's resolver looks up", function()
      local first = start("n1", { expect = 1 })
      assert(first:ready(10))
      local second = start("n2", { join = "localhost:" .. port_of(first) })
      assert(second:ready(10))
      await_alive(first, "n1 n2")
    end)

    it("joins once a missing DNS name appears, and follows later changes of its addresses", function()
      local first = start("n1", { expect = 1 })
      assert(first:ready(10))
      server = names.start(folder, {})
      local place = ("dns:shop.internal:%s?every=200ms&server=%s"):format(port_of(first), server.address)
      local second = start("n2", { join = place })
      helper.wait_until("a failure", 20, function()
        return second:inspect("metrics") and core.is_open(second.handle)
          and #second:inspect("discovery").candidates == 0
      end)
      assert.is_false(second:is_ready())
      server:set({ ["shop.internal"] = { "127.0.0.1" } })
      assert(second:ready(10))
      assert.same({ "127.0.0.1:" .. port_of(first) }, second:inspect("discovery").candidates)
      server:set({ ["shop.internal"] = { "127.0.0.9" } })
      helper.wait_until("the new candidate", 20, function()
        return second:inspect("discovery").candidates[1] == "127.0.0.9:" .. port_of(first)
      end)
      assert.equal(1, #second:inspect("discovery").candidates) -- The new address has replaced the old one.
      await_alive(second, "n1 n2")                             -- n1 stays a member without its DNS record.
    end)

    it("takes host and port from SRV records", function()
      local first = start("n1", { expect = 1 })
      assert(first:ready(10))
      server = names.start(folder, { ["a.shop.internal"] = { "127.0.0.1" } }, {
        { "_mycorrizal._tcp.shop.internal", "gone.shop.internal", 7946, 1, 1 },
        { "_mycorrizal._tcp.shop.internal", "a.shop.internal", port_of(first), 5, 1 },
      })
      local second = start("n2", {
        join = { srv = "_mycorrizal._tcp.shop.internal", server = server.address, every = "200ms" },
      })
      assert(second:ready(10))
      await_alive(first, "n1 n2")
    end)
  end)

  it("by multicast finds the cluster's nodes on a network, and ignores nodes of another cluster", function()
    local place = ("multicast:239.7.9.46:%d?interface=127.0.0.1&every=300ms&wait=100"):format(clusters.free_ports(1)[1])
    local nodes = {}
    local stranger = start("x1", { cluster = "other", join = place, expect = 1 })
    for i = 1, 3 do nodes[i] = start("n" .. i, { join = place, expect = 3 }) end
    for _, node in ipairs(nodes) do assert(node:ready(10)) end
    await_alive(nodes[1], "n1 n2 n3")
    assert.same({}, stranger:inspect("discovery").candidates)
  end)

  describe("over HTTPS", function()
    it("trusts only a server whose certificate has a known CA and the right host name", function()
      assert(os.execute(("scripts/servers/certs %s/tls localhost >/dev/null 2>&1"):format(folder)))
      local port = clusters.free_ports(1)[1]
      local long = ("a line of text\n"):rep(20000)
      helper.write(folder .. "/page", long)
      local cert = folder .. "/tls/localhost/node"
      local server = helper.spawn { "sh", "-c", ("cd %s && exec openssl s_server -quiet -WWW -accept 127.0.0.1:%d "
        .. "-cert %s.pem -key %s.key"):format(folder, port, cert, cert) }
      finally(function()
        server:kill("sigkill")
        server:wait_end()
      end)
      local function get(host, ca)
        return http.request("GET", ("https://%s:%d/page"):format(host, port), nil, nil, ca)
      end
      local ca = folder .. "/tls/ca.pem"
      local response = helper.wait_until("the server", 10, function() return get("localhost", ca) end)
      assert.equal(200, response.status)
      assert.equal(long, response.body)
      local none, message, code = get("localhost")
      assert.is_nil(none)
      assert.equal("EDENIED", code, message)
      none, message, code = get("127.0.0.1", ca) -- the certificate is for localhost
      assert.is_nil(none)
      assert.equal("EDENIED", code, message)
    end)
  end)

  describe("by the object store", function()
    it("connects nodes that have no other seeds", function()
      local nodes = {}
      for i = 1, 3 do
        nodes[i] = start("n" .. i, { store = "file:" .. folder .. "/store", join = "store:?every=300ms", expect = 3 })
      end
      for _, node in ipairs(nodes) do assert(node:ready(10)) end
      await_alive(nodes[1], "n1 n2 n3")
      local late = start("n4", { store = "file:" .. folder .. "/store", join = { store = true } })
      assert(late:ready(10))
      await_alive(nodes[3], "n1 n2 n3 n4")
    end)

    it("removes the stale entries of other nodes, and its own entry when it leaves", function()
      local store = { store = "file:" .. folder .. "/store", join = "store:?every=200ms&stale=2", expect = 1 }
      local node = start("n1", store)
      assert(node:ready(10))
      local hash = node:inspect("discovery").name_hash
      local path = ("%s/store/discovery/%s/"):format(folder, hash)
      helper.wait_until("its object", 20, function() return io.open(path .. node.id) end):close()
      local announcement = '{"address":"127.0.0.9:9","every_ms":%d}'
      helper.write(path .. "00000000000000aa", announcement:format(60000))
      helper.write(path .. "00000000000000ab", "garbage")
      helper.wait_until("the candidate", 20, function()
        return node:inspect("discovery").candidates[1] == "127.0.0.9:9"
      end)
      helper.write(path .. "00000000000000aa", announcement:format(200))
      helper.wait_until("it to be removed", 20, function()
        local file = io.open(path .. "00000000000000aa")
        if file then file:close() end
        return not file
      end)
      helper.wait_until("no candidate", 20, function() return #node:inspect("discovery").candidates == 0 end)
      close(node)
      assert.is_nil((io.open(path .. node.id)))
    end)
  end)

  it("by a custom policy retries after the policy loops forever, raises an error or returns a bad address", function()
    local first = start("n1", { expect = 1 })
    assert(first:ready(10))
    local file = helper.write(folder .. "/mine.lua", [[
      local asked = 0
      return {
        kind = "discovery", doc = "Mine.", options = { to = { type = "string", default = "", doc = "where" } },
        discover = function(world, options)
          asked = asked + 1
          if asked == 1 then while true do end end
          if asked == 2 then error("not today") end
          if asked == 3 then return { "shop" } end
          return { options.to }
        end,
        examples = { { given = { options = { to = "a" } }, expect = function() return true end } },
      }
    ]])
    local second = start("n2", {
      join = ("policy:%s?to=%s&every=200ms&timeout=300ms"):format(file, first.listen),
    })
    assert(second:ready(15))
    local report = require("mycorrizal.json").decode(helper.pulse(second, { "discovery", "--json" }).out)
    assert.equal("found", report.sources[1].status)
    assert.same({ first.listen }, report.sources[1].found)
  end)

  it("refuses to start with invalid settings, and reports why", function()
    local cases = {
      ["dns:x?colour=1"] = "has no option 'colour'", ["store:"] = "the option store is not set",
      ["weather:x"] = "is not HOST:PORT", ["policy:/no/such.lua"] = "No such file",
      ["dns:x?every=never"] = "not a duration",
    }
    for place, reason in pairs(cases) do
      local data = ("%s/%s.myco"):format(folder, reason:sub(1, 4)) -- the previous node may still hold its directory
      local node, message = myco.open { name = "n1", data = data, join = place }
      assert.is_nil(node)
      assert.matches(reason, message, 1, true)
    end
  end)

  it("never merges two clusters that have the same name", function()
    local nodes = {}
    for i = 1, 2 do
      nodes[i] = start("n" .. i, { expect = 1 })
      assert(nodes[i]:ready(10))
    end
    nodes[3] = start("n3", { join = nodes[1].listen })
    assert(nodes[3]:ready(10))
    local id = nodes[1]:inspect("discovery").cluster_id
    assert.not_equal(id, nodes[2]:inspect("discovery").cluster_id)
    core.join(nodes[2].handle, nodes[1].listen)
    core.join(nodes[3].handle, nodes[2].listen)
    local late = start("n4", { join = { nodes[1].listen, nodes[2].listen } })
    assert(late:ready(10))
    for _, node in ipairs { nodes[1], nodes[2], nodes[3] } do
      helper.wait_until(node.name .. " to say it", 20, function() return #node:inspect("discovery").foreign == 1 end)
    end
    task.sleep("300ms") -- Give a wrongly admitted node time to appear.
    local home = late:inspect("discovery").cluster_id == id and 1 or 2
    await_alive(nodes[1], home == 1 and "n1 n3 n4" or "n1 n3")
    await_alive(nodes[2], home == 2 and "n2 n4" or "n2")
    for _, metric in ipairs(nodes[2]:inspect("metrics")) do
      if metric.name == "mycorrizal_foreign_members_refused_total" then assert.is_true(metric.value > 0) end
    end
    assert.matches("ignoring another cluster with the same name: id " .. id,
      helper.pulse(nodes[2], { "discovery" }).out)
    for i, node in ipairs(nodes) do -- Both clusters still accept writes.
      assert(assert(node.mycel:septum("s" .. i, { kind = "cache", hyphae = 2 })):put("k", "v"))
    end
  end)
end)
