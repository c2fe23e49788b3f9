-- Tests what containers need: options from environment variables, and signal handling and orphan reaping as PID 1.

local helper = require "spec.support.helper"
local json = require "mycorrizal.json"
local task = require "mycorrizal.task"

local PROGRAM <const> = helper.build .. "/bin/mycorrizal"
local folder, process

local function start(command)
  process = helper.spawn({ "sh", "-c", "exec " .. command, PROGRAM }, { folder = folder })
end

local function status() return task.deadline(60, function() return process:wait_end() end) end

local function await_output(pattern)
  return helper.wait_until(pattern, 60, function() return process.out:match(pattern), process.err end)
end

before_each(function() folder, process = helper.new_folder(), nil end)

after_each(function()
  if process then
    process:kill "sigkill"
    process:wait_end()
  end
  helper.remove(folder)
end)

describe("environment variables", function()
  it("override the configuration file, and are overridden by the command line", function()
    helper.write(folder .. "/node.lua", "return { name = 'file', cluster = 'file', labels = 'a=file', log = 'warn' }")
    helper.write(folder .. "/cluster", "shop\n")
    start [[env MYCORRIZAL_CONFIG_FILE=node.lua MYCORRIZAL_NAME=n1 MYCORRIZAL_CLUSTER_FILE=cluster MYCORRIZAL_LOG= \
      MYCORRIZAL_LABELS=b=variable MYCORRIZAL_NO_NAP=true MYCORRIZAL_PORT=tcp://127.0.0.1:1 "$0" run --labels c=line]]
    await_output "ready"
    local shown, seen = helper.pulse({ socket = folder .. "/n1.myco/pulse.sock" }, { "config", "--json" }), {}
    for _, row in ipairs(json.decode(shown.out)) do seen[row.option] = ("%s from %s"):format(row.value, row.source) end
    assert.equal("n1 from environment", seen.name)
    assert.equal("shop from environment", seen.cluster)
    assert.equal("true from environment", seen.no_nap)
    assert.equal("c=line from command line", seen.labels)
    assert.equal("warn from configuration", seen.log)
  end)

  it("exist for every option, and avoid the names that Kubernetes sets for a Service", function()
    local count = 0
    for option in helper.run { "daemon", "--help" }.out:gmatch "\n  %-%-([%w-]+)" do
      local name = "MYCORRIZAL_" .. option:upper():gsub("-", "_")
      assert.is_nil(name:find "_PORT" or name:find "_SERVICE_HOST")
      start(('env %s=a %s_FILE=b "$0" daemon'):format(name, name))
      assert.equal(2, status())
      assert.matches(("both %s and %s_FILE are set"):format(name, name), process.err)
      count = count + 1
    end
    assert.is_true(count > 30)
  end)

  for _, setting in ipairs { "KEY=%s", "STORE_KEY=%s", "STORE_KEY_FILE=plain,%s", "STORE_KEY=env:%s" } do
    it("do not leak an encryption key into the error message for MYCORRIZAL_" .. setting:format "KEY", function()
      local key = helper.run { "keygen" }.out:match "%S+"
      start(('env MYCORRIZAL_%s "$0" run --name n1 --store file:store'):format(setting:format(key)))
      assert.not_equal(0, status())
      assert.is_nil(process.err:find(key, 1, true))
      assert.matches("a file is required", process.err)
    end)
  end

  it("cause a warning if their name looks like a misspelled option", function()
    start [[env MYCORRIZAL_STOREKEY=k MYCORRIZAL_TOKN_FILE=t MYCORRIZAL_LOG_LEVEL=debug MYCORRIZAL_PORT=1 \
      MYCORRIZAL_CONTROL_PORT=1 MYCORRIZAL_DATA_SERVICE_HOST=h MYCORRIZAL_MODULES=m MYCORRIZAL_MODULE_PATH=m \
      MYCORRIZAL_NAME=n1 "$0" run]]
    await_output "ready"
    process:kill "sigterm"
    assert.equal(0, status())
    local seen = {}
    for name, meant in process.err:gmatch "MYCORRIZAL_(%S+): did you mean MYCORRIZAL_(%S+)%?" do seen[name] = meant end
    assert.same({ STOREKEY = "STORE_KEY", TOKN_FILE = "TOKEN_FILE", LOG_LEVEL = "LOG" }, seen)
  end)

  it("that end in _FILE read a list option from a file with one element per line", function()
    helper.write(folder .. "/labels", "zone=a\r\n\nrack=b,\nrow=c\n")
    start 'env MYCORRIZAL_LABELS_FILE=labels "$0" run --name n1'
    await_output "ready"
    assert.matches("zone=a,rack=b,row=c", helper.pulse({ socket = folder .. "/n1.myco/pulse.sock" }, { "config" }).out)
    process:kill "sigterm"
    assert.equal(0, status())
  end)

  for setting, message in pairs {
    ["MYCORRIZAL_EXPECT=three"] = "MYCORRIZAL_EXPECT: .*three",
    ["MYCORRIZAL_TLS=false"] = "MYCORRIZAL_TLS: .*expected a path",
    ["MYCORRIZAL_TOKEN_FILE=absent"] = "MYCORRIZAL_TOKEN_FILE: cannot read absent",
    ["MYCORRIZAL_TOKEN_FILE=."] = "cannot read %.",
    ["MYCORRIZAL_TOKEN_FILE=/dev/null"] = "is empty",
    ["MYCORRIZAL_TOKEN_FILE=/dev/zero"] = "is not a text file",
  } do
    it("with an invalid value are rejected: " .. setting, function()
      start(('env %s "$0" run'):format(setting))
      assert.equal(2, status())
      assert.matches(message, process.err)
    end)
  end
end)

describe("the program running as PID 1", function()
  local UNSHARE <const> = "unshare --map-root-user --pid --fork --mount-proc --kill-child "
  local check = helper.run_program { "sh", "-c", UNSHARE .. "true" }
  if check.status ~= 0 then return pending("cannot create a PID namespace: " .. check.err:match "[^\n]*") end

  local function run_lua(code)
    helper.write(folder .. "/main.lua", code)
    start(UNSHARE .. '"$0" lua main.lua')
    return status()
  end

  it("reaps orphaned processes, and exits with the Lua script's exit status", function()
    assert.equal(7, run_lua [[
      local orphan = io.popen("sh -c '(until [ -e go ]; do sleep 0.05; done) >/dev/null & echo $!'"):read "a"
      os.execute(("touch go; while [ -e /proc/%d ]; do sleep 0.05; done"):format(tonumber(orphan)))
      os.exit(7)
    ]])
  end)

  it("exits on SIGTERM even if the Lua script has no signal handler", function()
    assert.equal(143, run_lua "os.execute 'kill -TERM 1; sleep 100'")
  end)

  it("reloads the node's configuration on SIGHUP, and stops gracefully on SIGTERM", function()
    start(UNSHARE .. [[sh -c '(for signal in HUP TERM; do
        until [ -e $signal ]; do sleep 0.05; done; kill -$signal 1
      done) & exec "$0" run --name n1' "$0"]])
    await_output "ready"
    helper.write(folder .. "/HUP", "")
    helper.wait_until("the reload", 60, function() return process.err:find "reloaded the configuration" end)
    helper.write(folder .. "/TERM", "")
    assert.equal(0, status())
  end)
end)
