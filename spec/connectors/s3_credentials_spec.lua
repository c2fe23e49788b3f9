-- The AWS credential chain, against mocks on loopback. spec/run.lua disables the real instance metadata service.

local aws_mock <const> = require "spec.support.aws_mock"
local certificates <const> = require "spec.support.certificates"
local helper <const> = require "spec.support.helper"
local module <const> = require "mycorrizal.modules.loader"
local uv <const> = require "luv"

local s3_client <const> = module.load_file("connectors.s3", "client")

local PROGRAM <const> = helper.build .. "/bin/mycorrizal"
local KEYS <const> = "aws_access_key_id = key\naws_secret_access_key = secret\n"
local ROLE <const> = "[default]\nrole_arn = r\nsource_profile = keys\n[profile keys]\n" .. KEYS

describe("the AWS credentials for S3", function()
  local folder, mock, saved

  local function set_environment(variables)
    for name in pairs(uv.os_environ()) do
      if name:match "^AWS_" or name:match "^BOTO_" or name:lower():match "_proxy$" then assert(uv.os_unsetenv(name)) end
    end
    for name, value in pairs(variables) do assert(uv.os_setenv(name, value)) end
  end

  local function configure(config, variables)
    set_environment {
      AWS_EC2_METADATA_SERVICE_ENDPOINT = mock.url, AWS_ENDPOINT_URL = mock.url,
      AWS_CONFIG_FILE = helper.write(folder .. "/config", config), AWS_SHARED_CREDENTIALS_FILE = folder .. "/none",
    }
    for name, value in pairs(variables or {}) do assert(uv.os_setenv(name, value)) end
  end

  local function open(query)
    return s3_client.open({ bucket = "b", url = "s3://b?path_style=true&" .. query }, {}, function() end)
  end

  setup(function() folder, mock, saved = helper.new_folder(), aws_mock.start(), uv.os_environ() end)
  after_each(function()
    set_environment(saved)
    mock.set { expired = 0, faults = { none = 0 } }
  end)
  teardown(function()
    mock.stop()
    helper.remove(folder)
  end)

  it("come from the same provider that botocore selects, in 150 generated configurations", function()
    local process <const> = helper.spawn {
      aws_mock.PYTHON, "-B", "spec/support/aws_chain_cases.py", PROGRAM, folder, "1", "150",
    }
    assert.equal(0, process:wait_end(), process.err)
    assert.equal("config container environment file instance process rejected web\n", process.out, process.err)
  end)

  local function each_provider(test)
    for path, provider in pairs {
      ["/agent"] = { "", { AWS_CONTAINER_CREDENTIALS_FULL_URI = mock.url .. "/agent" } },
      ["/web"] = { "", {
        AWS_ENDPOINT_URL_STS = mock.url .. "/web", AWS_ROLE_ARN = "r",
        AWS_WEB_IDENTITY_TOKEN_FILE = helper.write(folder .. "/token", "t"),
      } },
      ["/"] = { ROLE },
      ["/latest/api/token"] = { "" },
      ["/latest/meta-data/iam/security-credentials/role"] = { "" },
    } do
      configure(table.unpack(provider))
      test(path)
    end
  end

  it("are requested again after a transient provider error, which is not reported as a denial", function()
    each_provider(function(path)
      mock.set { faults = { [path] = { 0, 429 } } }
      assert(open "attempts=3"):close()
      mock.set { faults = { [path] = { 500, 503 } } }
      assert.equal("EUNAVAILABLE", select(3, open "attempts=2"), path)
      mock.set { faults = { [path] = { 403 } } }
      assert.equal("EDENIED", select(3, open "attempts=2"), path)
    end)
  end)

  it("are renewed after the store rejects them as expired, even if their provider was briefly down", function()
    each_provider(function(path)
      local client <close> = assert(open "attempts=2")
      local state <const> = mock.set { faults = { [path] = { 503, 503, 503, 503 } } }
      mock.set { expired = state.issued }
      assert.equal("EUNAVAILABLE", select(3, client:list_objects ""), path)
      assert.same({}, assert(client:list_objects ""))
    end)
  end)

  it("are never requested through the proxy in http_proxy", function()
    each_provider(function()
      assert(uv.os_setenv("http_proxy", "http://127.0.0.1:1"))
      assert(open "attempts=1"):close()
    end)
  end)

  it("do not fall back to the EC2 instance's role if the selected profile is unusable", function()
    for reason, config in pairs {
      SSO = "[profile p]\nsso_session = s\nsso_account_id = 1\nsso_role_name = r\n",
      MFA = "[profile p]\nrole_arn = r\nmfa_serial = m\nsource_profile = p\n" .. KEYS,
      ["does not exist"] = "[q]\n" .. KEYS,
      ["line 1 of .* precedes the first section"] = KEYS .. "[profile p]\n",
      ["exactly one of source_profile"] = "[DEFAULT]\nrole_arn = r\n[profile p]\n",
      ["UTF%-16"] = "\xff\xfe[\0",
    } do
      configure(config, { AWS_PROFILE = "p" })
      local _, message, code = open ""
      assert.equal("EDENIED", code)
      assert.matches(reason, message)
    end
    configure("", { AWS_SHARED_CREDENTIALS_FILE = "$HOME/keys" })
    assert.matches("variables are not expanded", select(2, open "") or "")
  end)

  it("are still read from the nonstandard profile files that earlier releases accepted", function()
    for _, files in ipairs {
      { "[p]\n" .. KEYS, "" }, { "", "[profile p]\n" .. KEYS }, { "[profile p]\n", "[profile p]\n" .. KEYS },
      { "[p]\nrole_arn = r\n", "[p]\n" .. KEYS }, { "output = json\n", "[p]\n" .. KEYS },
      { "[p]\nca_bundle = missing\n", "[p]\n" .. KEYS },
    } do
      configure(files[1], {
        AWS_PROFILE = "p", AWS_SHARED_CREDENTIALS_FILE = helper.write(folder .. "/credentials", files[2]),
        AWS_EC2_METADATA_DISABLED = "true",
      })
      assert(open ""):close()
    end
    configure("[p]\nendpoint_url = " .. mock.url .. "\n[profile p]\n" .. KEYS, { AWS_PROFILE = "p" })
    assert(uv.os_unsetenv "AWS_ENDPOINT_URL")
    -- This unreachable proxy ensures that no request for AWS leaves this machine.
    assert(uv.os_setenv("HTTPS_PROXY", "http://127.0.0.1:1"))
    local client <close> = assert(open "attempts=1")
    assert.same({}, assert(client:list_objects ""))
  end)

  it("are requested again by `backup list` if their provider is down when the store opens", function()
    each_provider(function(path)
      mock.set { faults = { [path] = { 503, 503 } } }
      local result <const> = helper.run { "backup", "list", "--store", "s3://b?path_style=yes&attempts=2" }
      assert.equal(0, result.status, result.err)
    end)
  end)

  it("do not fall back to the EC2 instance's role if a legacy boto file has keys", function()
    local path <const> = helper.write(folder .. "/boto", "[Credentials]\n" .. KEYS)
    for _, variable in ipairs { "BOTO_CONFIG", "AWS_CREDENTIAL_FILE" } do
      configure("", { [variable] = path })
      assert.matches("legacy credentials in " .. variable, select(2, open "") or "")
    end
    helper.write(path, "[Credentials]\n#aws_access_key_id = key\ngs_access_key_id = key\n")
    configure("", { BOTO_CONFIG = path })
    assert(open ""):close()
  end)

  it("are requested over TLS with the CA from the option `ca`, AWS_CA_BUNDLE or the profile", function()
    certificates.make(folder, "localhost")
    local ca <const> = folder .. "/ca.pem"
    local secure <const> = aws_mock.start(folder .. "/localhost/node.pem", folder .. "/localhost/node.key")
    finally(secure.stop)
    local function list(config, query, bundle)
      configure(config, { AWS_ENDPOINT_URL = secure.url, AWS_CA_BUNDLE = bundle })
      local client <close>, _, code = open(query)
      return code or assert(client:list_objects "")
    end
    assert.equal("EDENIED", list(ROLE, ""))
    assert.same({}, list(ROLE, "", ca))
    assert.same({}, list(ROLE, "ca=" .. ca))
    assert.same({}, list(ROLE .. "[default]\nca_bundle = " .. ca, ""))
    -- The host name has no domain, so the client uses path-style URLs even without the option path_style.
    local client <close> = assert(s3_client.open({ bucket = "b", url = "s3://b" }, {}, function() end))
    assert.same({}, assert(client:list_objects ""))
  end)

  it("must be permanent keys if signature=v2 is set, "
    .. "and requests with that signature are retried after transient errors", function()
    local function list()
      return helper.run { "backup", "list", "--store", "s3://old/p?signature=v2&single_writer=yes&path_style=yes" }.err
    end
    configure(ROLE)
    assert.matches("require signature=v4", list())
    configure("[default]\n" .. KEYS)
    mock.set { faults = { ["/old/"] = { 429, 502, 0, 403 } } }
    assert.matches("Forbidden", list())
  end)
end)
