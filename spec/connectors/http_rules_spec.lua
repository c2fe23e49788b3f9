-- Runs each of the project's HTTP clients in the same situations, and checks the rules of docs/outgoing-http.md.

local certificates <const> = require "spec.support.certificates"
local clusters <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.io.http"
local http_client <const> = require "mycorrizal.io.http_client"
local module <const> = require "mycorrizal.modules.loader"
local socket <const> = require "mycorrizal.io.socket"
local task <const> = require "mycorrizal.task"
local tls <const> = require "mycorrizal.io.tls"
local uv <const> = require "luv"

local s3_client <const> = module.load_file("connectors.s3", "client")

-- The body is also a valid response of an AWS credential provider.
local BODY <const> = '{"AccessKeyId":"key","SecretAccessKey":"secret"}'

-- In each entry, $name is replaced by the address of a server or the path of a file. `is` is the expected outcome, and
-- `code` is the expected error code of a request that gets no complete response.
local SITUATIONS <const> = {
  { "a plain server", url = "http://$ok", is = "ok" },
  { "a private CA in the option", url = "https://$tls", ca = "$ca", is = "ok" },
  { "a private CA in SSL_CERT_FILE", url = "https://$tls", env = { SSL_CERT_FILE = "$ca" }, is = "ok" },
  { "a private CA in SSL_CERT_DIR", url = "https://$tls", env = { SSL_CERT_DIR = "$directory" }, is = "ok" },
  { "an option that overrides the environment's CAs", url = "https://$tls", ca = "$other",
    env = { SSL_CERT_FILE = "$ca", SSL_CERT_DIR = "$directory" }, is = "permanent", code = "EDENIED" },
  { "an unknown CA", url = "https://$tls", is = "permanent", code = "EDENIED" },
  { "a certificate for another name", url = "https://$misnamed", env = { SSL_CERT_FILE = "$ca" },
    is = "permanent", code = "EDENIED" },
  { "http_proxy", url = "http://$refused", env = { http_proxy = "http://$ok" }, is = "ok" },
  { "HTTP_PROXY without a scheme", url = "http://$refused", env = { HTTP_PROXY = "$ok" }, is = "ok" },
  { "HTTPS_PROXY", url = "https://$refused", env = { HTTPS_PROXY = "$tunnel", SSL_CERT_FILE = "$ca" }, is = "ok" },
  { "proxy variables that do not apply", url = "http://$ok",
    env = { https_proxy = "$refused", ALL_PROXY = "$refused" }, is = "ok" },
  { "no_proxy with a host and a port", url = "http://$ok", env = { http_proxy = "$refused", no_proxy = "$ok" },
    is = "ok" },
  { "no_proxy with another port", url = "http://$ok", env = { http_proxy = "$refused", no_proxy = "$tls" },
    is = "transient", code = "ENOTCONN" },
  { "NO_PROXY with a CIDR range", url = "http://$ip", env = { http_proxy = "$refused", NO_PROXY = "127.0.0.0/8" },
    is = "ok" },
  { "a proxy that forbids the tunnel", url = "https://$tls", env = { https_proxy = "$403" },
    is = "permanent", code = "EDENIED" },
  { "a busy proxy", url = "https://$tls", env = { https_proxy = "$503" }, is = "transient", code = "ENOTCONN" },
  { "a refused connection", url = "http://$refused", is = "transient", code = "ENOTCONN" },
  { "a reset after the request", url = "http://$reset", is = "transient", code = "EIO" },
  { "a reset during the TLS handshake", url = "https://$reset", is = "transient", code = "EIO" },
  { "a truncated body", url = "http://$truncated", is = "transient", code = "EIO" },
  { "a response that is not HTTP", url = "http://$garbage", is = "transient", code = "EPROTO" },
  { "status 408", url = "http://$408", is = "transient" },
  { "status 429", url = "http://$429", is = "transient" },
  { "status 503", url = "http://$503", is = "transient" },
  { "status 404", url = "http://$404", is = "permanent" },
  { "status 501", url = "http://$501", is = "permanent" },
}

local VARIABLES <const> = [[http_proxy HTTP_PROXY https_proxy HTTPS_PROXY all_proxy ALL_PROXY no_proxy NO_PROXY
  SSL_CERT_FILE SSL_CERT_DIR AWS_ACCESS_KEY_ID AWS_PROFILE AWS_ROLE_ARN AWS_WEB_IDENTITY_TOKEN_FILE AWS_ENDPOINT_URL_STS
  AWS_CONTAINER_CREDENTIALS_FULL_URI AWS_CONTAINER_CREDENTIALS_RELATIVE_URI AWS_SHARED_CREDENTIALS_FILE AWS_CONFIG_FILE
  AWS_CA_BUNDLE]]

local names <const> = {}

local function expand(text) return text and (text:gsub("%$(%w+)", names)) end

local function set_environment(variables)
  for name, value in pairs(variables or {}) do assert(uv.os_setenv(name, expand(value))) end
end

local function classify(response, _, code)
  if response and response.status == 200 then return "ok" end
  return http.is_transient(response and response.status or code) and "transient" or "permanent", code
end

local function open_bucket(query, keys)
  return s3_client.open({ url = "s3://b?path_style=true&attempts=2&" .. query, bucket = "b" }, keys, function() end)
end

-- Opens a bucket without keys, which makes the S3 client request them from the provider that `variables` specifies.
local function fetch_credentials(variables)
  set_environment(variables)
  local bucket <const>, _, code = open_bucket(expand "endpoint=http://$refused", {})
  if not bucket then return (code == "EUNAVAILABLE" or http.is_transient(code)) and "transient" or "permanent", code end
  bucket:close()
  return "ok"
end

-- Each client returns "ok", "transient" or "permanent", and the error code.
local CLIENTS <const> = {
  ["the core's client"] = function(url, ca)
    local session <close>, message, code = http.dial(url, ca)
    if not session then return classify(nil, message, code) end
    return classify(session:request("GET", "/"))
  end,
  ["the Lua binding"] = function(url, ca) return classify(http_client.request({ url = url }, { ca = ca })) end,
  ["the S3 driver"] = function(url, ca)
    local bucket <const> = assert(open_bucket("endpoint=" .. url .. (ca and "&ca=" .. ca or ""),
      { access_key = "key", secret_key = "secret" }))
    local answer <const>, message, code = bucket:request { method = "GET", key = "k" }
    bucket:close()
    return answer and "ok" or message:find "after several attempts" and "transient" or "permanent", code
  end,
  ["the web identity provider"] = function(url)
    return fetch_credentials { AWS_ENDPOINT_URL_STS = url, AWS_ROLE_ARN = "r", AWS_WEB_IDENTITY_TOKEN_FILE = "$token" }
  end,
}

local function read_request(connection)
  local bytes = ""
  repeat
    local more <const> = connection:read()
    if not more then return false end
    bytes = bytes .. more
    local head <const>, body <const> = bytes:match "^(.-\r\n\r\n)(.*)$"
  until head and #body >= tonumber(head:match "Content%-Length: (%d+)" or 0)
  return true
end

local function reply_with(bytes)
  return function(connection) return read_request(connection) and connection:write(bytes) end
end

local function respond(status, length)
  return reply_with(("HTTP/1.1 %d Status\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s")
    :format(status, length or #BODY, BODY))
end

local function serve_tls(directory)
  return function(connection)
    local secured <const> = tls.accept(connection,
      { certificate = directory .. "/node.pem", key = directory .. "/node.key" })
    return secured and respond(200)(secured)
  end
end

describe("all outgoing HTTP clients", function()
  local folder
  local listeners <const>, tasks <const>, saved <const> = {}, {}, {}

  local function listen(name, serve)
    listeners[name] = assert(socket.listen("127.0.0.1:0", function(connection)
      tasks[#tasks + 1] = task.start(function()
        local _ <close> = connection
        serve(connection)
      end)
    end))
    names[name] = listeners[name].address:gsub("^127%.0%.0%.1", "localhost")
  end

  setup(function()
    folder = helper.new_folder()
    certificates.make(folder, "localhost", "elsewhere")
    certificates.make(folder .. "/other", "localhost")
    assert.equal(0, helper.run_program { "openssl", "rehash", folder }.status)
    names.ca, names.other, names.directory = folder .. "/ca.pem", folder .. "/other/ca.pem", folder
    names.token, names.refused = helper.write(folder .. "/token", "t"), "localhost:" .. clusters.free_ports(1)[1]
    for _, status in ipairs { 403, 404, 408, 429, 501, 503 } do listen(tostring(status), respond(status)) end
    listen("ok", respond(200))
    listen("truncated", respond(200, #BODY + 1))
    listen("garbage", reply_with "SSH-2.0-OpenSSH\r\n")
    listen("tls", serve_tls(folder .. "/localhost"))
    listen("misnamed", serve_tls(folder .. "/elsewhere"))
    listen("reset", function(connection) return connection:read() and connection.handle:close_reset() end)
    listen("tunnel", function(connection) -- Acts as both the proxy and the server behind it.
      return reply_with "HTTP/1.1 200 OK\r\n\r\n"(connection) and serve_tls(folder .. "/localhost")(connection)
    end)
    names.ip = listeners.ok.address
    for name in VARIABLES:gmatch "%S+" do saved[name] = os.getenv(name) or false end
  end)

  before_each(function()
    for name in pairs(saved) do assert(uv.os_unsetenv(name)) end
    set_environment { AWS_SHARED_CREDENTIALS_FILE = "$directory/none", AWS_CONFIG_FILE = "$directory/none" }
  end)

  teardown(function()
    for name, value in pairs(saved) do assert(value and uv.os_setenv(name, value) or uv.os_unsetenv(name)) end
    for _, listener in pairs(listeners) do listener:close() end
    for _, each in ipairs(tasks) do each:cancel() end
    helper.remove(folder)
  end)

  for _, situation in ipairs(SITUATIONS) do
    it(("have the same outcome (success, "
      .. "transient or permanent error) in this situation: %s"):format(situation[1]), function()
      set_environment(situation.env)
      local expected <const>, actual <const> = {}, {}
      for name, request in pairs(CLIENTS) do
        -- The web identity provider has no option `ca`, and never sends its token to a proxy without TLS.
        local has_plain_proxy <const> = situation.env and (situation.env.http_proxy or situation.env.HTTP_PROXY)
        if not (situation.ca or has_plain_proxy) or name ~= "the web identity provider" then
          local outcome <const>, code <const> = request(expand(situation.url), expand(situation.ca))
          expected[name], actual[name] = { situation.is, situation.code }, { outcome, situation.code and code }
        end
      end
      assert.same(expected, actual)
    end)
  end

  it("bypass the proxy for service discovery and for credential providers that do not use TLS", function()
    set_environment { http_proxy = "$refused" }
    assert.equal("ok", classify(http.request("GET", expand "http://$ok")))
    assert.equal("ok", fetch_credentials { AWS_CONTAINER_CREDENTIALS_FULL_URI = "http://$ok" })
    assert.equal("ok", CLIENTS["the web identity provider"](expand "http://$ok"))
  end)
end)
