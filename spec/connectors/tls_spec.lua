-- Tests TLS for listening sources, with generated certificates: which clients may send, and the errors for rejected
-- clients.

local certificates = require "spec.support.certificates"
local helper = require "spec.support.helper"
local listening = require "spec.support.listening_workflow"
local secured = require "mycorrizal.io.tls"
local stream = require "mycorrizal.io.socket"

describe("a source that listens with TLS", function()
  local folder, source, ca

  setup(function()
    folder = helper.new_folder()
    ca = folder .. "/ca.pem"
    certificates.make(folder, "localhost", "sensor")
    certificates.make(folder .. "/others", "sensor")
  end)
  teardown(function() helper.remove(folder) end)
  after_each(function()
    if source then source:close() end
    source = nil
  end)

  local function start(kind, more)
    source = listening.start(('{ %q, listen = "127.0.0.1:PORT", certificate = "%s/localhost/node.pem", '
      .. 'key = "%s/localhost/node.key"%s }'):format(kind, folder, folder, more or ""))
  end

  local function connect(host, files)
    return secured.connect(assert(stream.connect("127.0.0.1:" .. source.port)), host, files)
  end
  local function shown(name)
    local own <const> = ("%s/%s/node."):format(folder, name)
    return { ca = ca, certificate = own .. "pem", key = own .. "key" }
  end

  it("receives data from an OpenSSL client", function()
    start "syslog"
    local ran = helper.spawn({
      "openssl", "s_client", "-connect", "127.0.0.1:" .. source.port, "-servername", "localhost", "-CAfile", ca,
      "-verify_return_error", "-verify_hostname", "localhost", "-quiet",
    }, { input = "<13>1 - host su - - - one\n7 <14>two" })
    local found = source:wait(2)
    assert.same({ "one", "two" }, { found[1].message, found[2].message })
    ran:kill "sigkill"
    ran:wait_end()
  end)

  it("is trusted by clients only if its certificate is valid, "
    .. "and loads a renewed certificate without a restart", function()
    start "tcp"
    local function refusal(host, files) return { select(2, connect(host, files)) } end
    assert.same({ "TLS: the certificate is for another name: it does not match the host name or address",
      "EDENIED" }, refusal("example.org", { ca = ca }))
    assert.same({ "TLS: the certificate is not signed by a trusted CA", "EDENIED" }, refusal("localhost", {}))
    certificates.make(folder .. "/old", "localhost")
    certificates.expire(folder .. "/old", "localhost")
    local renewed = folder .. "/localhost/node."
    os.rename(renewed .. "pem", renewed .. "was")
    os.rename(renewed .. "key", renewed .. "kept")
    os.rename(folder .. "/old/localhost/node.key", renewed .. "key")
    os.rename(folder .. "/old/localhost/node.pem", renewed .. "pem")
    assert(connect("localhost", { ca = ca })):close() -- An expired certificate does not replace a valid one.
    source:close()
    start "tcp"
    local old <const> = { ca = folder .. "/old/ca.pem" }
    assert.same({ "TLS: the certificate has expired", "EDENIED" }, refusal("localhost", old))
    os.rename(renewed .. "was", renewed .. "pem")
    os.rename(renewed .. "kept", renewed .. "key")
    local connection <close> = assert(connect("localhost", { ca = ca })) -- The renewed certificate is used immediately.
    connection:write '{"n":1}\n'
    assert.same({ { n = 1 } }, source:wait(1))
  end)

  it("accepts only clients with a trusted certificate if the option `clients` is set (mTLS)", function()
    start("tcp", (', clients = "%s"'):format(ca))
    local good <close> = assert(connect("localhost", shown "sensor"))
    good:write "good\n"
    for name, reason in pairs {
      none = "127.0.0.1: TLS: the peer presented no certificate",
      ["others/sensor"] = "127.0.0.1: TLS: the certificate is not signed by a trusted CA",
    } do
      local files = name == "none" and { ca = ca } or shown(name)
      local bad = connect("localhost", files)
      if bad then -- With TLS 1.3, the client sees the rejection only when it reads.
        local _, message, code = bad:read()
        assert.same("EDENIED", code)
        assert.matches("TLS: the peer rejected the TLS connection: ", message, 1, true)
        bad:close()
      end
      helper.wait_until(reason, 30, function() return source:said():find(reason, 1, true) end)
    end
    assert.same({ { line = "good" } }, source:wait(1))
  end)

  it("reports a missing or invalid certificate or key, with the name of the file", function()
    for what, reason in pairs {
      ['certificate = "none.pem"'] = "none.pem: No such file",
      ['certificate = "%s/localhost/node.pem", key = "%s/sensor/node.key"'] =
        "sensor/node.key: the key does not match the certificate",
      ['certificate = "in.lua"'] = "in.lua: the data is not in PEM format",
      ['key = "node.key"'] = "the TLS options `key` and `clients` require the option `certificate`",
    } do
      local place = helper.new_folder()
      helper.write(place .. "/in.lua", ('return { { "tcp", %s }, { "stdout" } }'):format(what:gsub("%%s", folder)))
      local ran = helper.spawn { helper.build .. "/bin/mycorrizal", "workflow", "run", place .. "/in.lua" }
      helper.wait_until(reason, 30, function() return ran.err:find(reason, 1, true) end)
      ran:kill "sigkill"
      ran:wait_end()
      helper.remove(place)
    end
  end)
end)
