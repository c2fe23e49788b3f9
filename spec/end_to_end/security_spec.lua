-- Tests a cluster with TLS: `mycorrizal init`, join tokens, and unauthorized nodes. Would catch: a token that is valid
-- twice, for another name or for another cluster, a token in a log, a key file that other users can read, and a node
-- that listens on a public address without TLS.

local cluster_module <const> = require "spec.support.cluster"
local files <const> = require "mycorrizal.io.directory"
local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

describe("a cluster with certificates", function()
  local cluster

  local function program(...)
    local process = helper.spawn({ helper.build .. "/bin/mycorrizal", ... })
    process:wait_end()
    return process
  end

  local function token(...)
    local process = program("token", "--dir", cluster.folder .. "/a.tls", ...)
    assert.equal(0, process.status, process.err)
    return process.out:match("%S+")
  end

  local function with(name, text)
    return { args = { "--tls", ("%s/%s.tls"):format(cluster.folder, name), "--token", text } }
  end

  -- Starts a node with the join token `text`, and checks that the node exits and logs `reason`.
  local function refused(name, text, reason)
    cluster:spawn(name, with(name, text))
    assert.equal(1, cluster:wait_end(name))
    assert.matches(reason, cluster:log(name), 1, true)
  end

  before_each(function()
    cluster = cluster_module.new({ "a", "b", "c", "d" })
    local made = program("init", "--name", "a", "--dir", cluster.folder .. "/a.tls")
    assert.equal(0, made.status, made.err)
    assert.matches("mycorrizal run --name a", made.out, 1, true)
  end)

  after_each(function() cluster:close() end)

  it("issues a certificate to a new node in exchange for a single-use token", function()
    for _, name in ipairs({ "ca.key", "node.key", "gossip.key", "admin.token" }) do
      assert.equal(384, assert(uv.fs_stat(cluster.folder .. "/a.tls/" .. name)).mode & 511, name)
    end
    assert.equal(1, program("init", "--name", "a", "--dir", cluster.folder .. "/a.tls").status)

    cluster:start({ "a" }, { expect = 1, args = { "--tls", cluster.folder .. "/a.tls" } })
    helper.wait_until("the feature to be active", 10, function()
      return cluster:log("a"):find("activated the features")
    end)
    local first = token()
    cluster:start({ "b" }, with("b", first))
    assert.equal(2, #assert(cluster:ask("b", "members")))

    refused("c", first, "the token is invalid or has expired")
    refused("c", token("--name", "d"), "the token was issued for a different node name")
    refused("c", first:sub(1, -2), "the token is invalid or has expired")
    assert.equal(0, program("init", "--name", "x", "--dir", cluster.folder .. "/x.tls").status)
    local foreign = program("token", "--dir", cluster.folder .. "/x.tls").out:match("%S+")
    refused("c", foreign, "does not belong to the cluster that issued the token")
    -- Node d has the gossip key, but no certificate.
    cluster:spawn("d", { args = { "--key", cluster.folder .. "/a.tls/gossip.key" } })
    helper.wait_until("the node without TLS to be rejected", 10, function()
      return cluster:log("a"):find("TLS handshake failed", 1, true)
    end)

    cluster:stop("b")
    cluster:start({ "b" }, with("b", first)) -- b has a certificate now, so the used token is ignored
    for _, name in ipairs({ "a", "b", "c" }) do assert.is_nil(cluster:log(name):find(first, 1, true)) end

    local asked = cluster:pulse("a", "revoke", "a") -- a is the only voter
    assert.not_equal(0, asked.status)
    assert.matches("too few voters for a quorum", asked.err, 1, true)
    assert.equal(0, cluster:pulse("a", "revoke", "b").status)
    helper.wait_until("b to be cut off", 10, function()
      return cluster:log("a"):find("revoked or no longer valid addr=%S+ dialled=%a+ detail=\"b\"")
    end)
    assert.not_matches(first, cluster:pulse("b", "config", "--json").out, 1, true)
  end)

  it("admits a node with a join token that was started before the first node", function()
    cluster:spawn("b", with("b", token()))
    cluster:start({ "a" }, { expect = 1, args = { "--tls", cluster.folder .. "/a.tls" } })
    cluster:wait_ready("b")
  end)

  it("issues no second certificate for a node name, even if the first holder never joined", function()
    cluster:start({ "a" }, { expect = 1, args = { "--tls", cluster.folder .. "/a.tls" } })
    helper.wait_until("the feature to be active", 10, function()
      return cluster:log("a"):find("activated the features")
    end)
    local astray = with("c", token())
    table.insert(astray.args, "--cluster")
    table.insert(astray.args, "elsewhere")
    cluster:spawn("c", astray)
    helper.wait_until("the certificate", 10, function()
      return cluster:log("a"):find("issued a certificate to a new node name=c")
    end)
    cluster:stop("c", "sigkill")
    os.remove(cluster.folder .. "/c.tls/node.pem")
    refused("c", token(), "a node with this name already exists")
  end)

  it("renews an expired revocation list on the node that has the CA key", function()
    local tls = cluster.folder .. "/a.tls"
    helper.write(tls .. "/index", "")
    helper.write(tls .. "/ca.conf", ("[ca]\ndefault_ca=d\n[d]\ndatabase=%s/index\ndefault_md=sha256\n"):format(tls))
    local made = helper.spawn {
      "openssl", "ca", "-config", tls .. "/ca.conf", "-keyfile", tls .. "/ca.key", "-cert", tls .. "/ca.pem", "-gencrl",
      "-crl_lastupdate", "20200101000000Z", "-crl_nextupdate", "20200109000000Z", "-out", tls .. "/crl.pem",
    }
    assert.equal(0, made:wait_end(), made.err)
    cluster:start({ "a" }, { expect = 1, args = { "--tls", tls } })
    assert.matches("renewed crl.pem", cluster:log("a"), 1, true)
    local shown = helper.spawn { "openssl", "crl", "-in", tls .. "/crl.pem", "-noout", "-nextupdate" }
    shown:wait_end()
    assert.not_matches("2020", shown.out)
    assert.matches("nextUpdate=", shown.out, 1, true)
  end)

  it("is required for a node that listens on a public address, unless --insecure-network is passed", function()
    local open = helper.spawn({
      helper.build .. "/bin/mycorrizal", "run", "--name", "x", "--data", cluster.folder .. "/x.myco", "--listen",
      "0.0.0.0:0",
    })
    open:wait_end()
    assert.equal(1, open.status)
    assert.matches("--insecure-network", open.err, 1, true)
    assert.is_false(files.exists(cluster.folder .. "/x.myco/node"))
  end)

  it("rejects the token of a removed user, even if a new user has the same name", function()
    cluster:start({ "a" }, { expect = 1, args = { "--tls", cluster.folder .. "/a.tls", "--admin", "127.0.0.1:0" } })
    helper.wait_until("users to be there", 10, function() return cluster:log("a"):find("activated the features") end)
    local address = cluster:ask("a", "members")[1].admin
    local function ask(file) return helper.pulse({ socket = address }, { "--token", file, "-e", "6 * 7" }) end
    local function own(...) assert.equal(0, cluster:pulse("a", ...).status) end
    local admin <const> = cluster.folder .. "/a.tls/admin.token"
    assert.equal("42\n", ask(admin).out)

    assert.matches("admin is the last administrator", cluster:pulse("a", "user", "remove", "admin").err)
    assert.matches("already exists", cluster:pulse("a", "user", "set", "admin", "--if-version", "0").err)
    own("user", "set", "deputy", "--role", "admin", "--no-secret")
    own("user", "set", "admin", "--role", "reader", "--no-secret")
    assert.matches("permission denied", ask(admin).err, 1, true)
    own("user", "remove", "admin")
    own("user", "set", "admin", "--role", "admin", "--no-secret")
    assert.equal(3, ask(admin).status)

    local removed_s = os.time()
    helper.wait_until("the next second", 30, function() return os.time() > removed_s end)
    assert.equal("42\n", ask(helper.write(cluster.folder .. "/new", token("--user", "admin"))).out)
  end)
end)
