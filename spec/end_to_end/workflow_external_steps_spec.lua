-- Tests workflow steps with external dependencies: a program that crashes on a record, a program that is missing at
-- first, and a lookup septum whose values change.

local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local lookups <const> = require "mycorrizal.connector.lookup_cache"
local record <const> = require "mycorrizal.record"
local module <const> = require "mycorrizal.modules.loader"
local task <const> = require "mycorrizal.task"
local value <const> = require "mycorrizal.util.value"

local function run(folder, ...)
  local argv <const> = { helper.build .. "/bin/mycorrizal", "workflow", "run", folder .. "/orders.lua", ... }
  local started <const> = helper.spawn(argv)
  return started, function() return started:wait_end(), started.out, started.err end
end

describe("a workflow with an external program as a step", function()
  local folder
  before_each(function()
    folder = helper.new_folder()
    helper.write(folder .. "/in.jsonl",
      '{"id":1}\n{"id":2}\n{"id":3,"large":7300000000000000123}\n{"id":4}\n{"id":5}\n')
    helper.write(folder .. "/orders.lua", [[return {
      { "file", path = "in.jsonl" },
      { "exec", command = { "sh", "step.sh" }, timeout = "2s" },
      { "stdout" },
    }]])
  end)
  after_each(function() helper.remove(folder) end)

  it("outputs the program's replies, and fails only the records on which the program crashes twice or hangs", function()
    helper.write(folder .. "/step.sh", [[
      while read -r line; do
        case $line in
          *:2*) echo "no two" >&2; exit 3 ;;
          *:4*) echo null ;;
          *:5*) sleep 30 ;;
          *) echo "$line" ;;
        esac
      done]])
    local _, wait = run(folder, "--once")
    local status, out, err = wait()
    assert.equal('{"id":1}\n{"id":3,"large":7300000000000000123}\n', out)
    assert.equal(1, status)
    assert.truthy(err:find("in.jsonl:2: in step exec, a record failed: sh exited with status 3: no two", 1, true), err)
    assert.truthy(err:find("in.jsonl:5: in step exec, a record failed: sh did not reply within 2 s", 1, true), err)
  end)

  it("does not time out on a large reply or on a large amount of stderr output", function()
    local long <const> = ('{"text":"%s"}\n'):format(("x"):rep(500000))
    helper.write(folder .. "/in.jsonl", long .. long)
    helper.write(folder .. "/step.sh", "head -c 500000 /dev/zero >&2; exec cat")
    local _, wait = run(folder, "--once")
    local status, out, err = wait()
    assert.equal(0, status, err)
    assert.is_true(out == long .. long)
  end)

  it("waits while the program fails at startup, and continues once it is fixed", function()
    local started, wait = run(folder)
    helper.wait_until("the error message", 30, function() return started.err:find("step.sh", 1, true) end)
    helper.write(folder .. "/step.sh", "exec cat")
    helper.wait_until("all records", 60, function() return started.out:find('{"id":5}\n', 1, true) end)
    started:kill "sigterm"
    assert.equal(0, (wait()))
    assert.equal(5, select(2, started.out:gsub("\n", "")))
  end)
end)

describe("a septum that is used for lookups", function()
  it("is queried once for concurrent lookups of a key, and again when the cached value expires", function()
    local asked, values = {}, { a = { name = "Ada" }, b = '{"name":"Bo","digits":1.10}', c = 7 }
    local septum <const> = {
      get_many = function(_, keys)
        asked[#asked + 1] = table.concat(keys, " ")
        task.sleep(0.01)
        local found = {}
        for _, key in ipairs(keys) do found[key] = value.encode(values[key:sub(6)]) end
        return found
      end,
    }
    local side <const> = module.declaration("connectors", "septum").lookup
    local from <const> = { kind = "septum", side = side, options = { septum = "users", prefix = "user/" } }
    local context <const> = {
      engine = record.engine(), log = function() end,
      node = { mycel = { septum = function() return septum end }, inspect = function() return { options = {} } end },
    }
    local lookup <close> = setmetatable({ assert(lookups.open(from, context, { fresh = 0.2, memory = 1 << 20 })) },
      { __close = function(self) self[1]:close() end })
    local first = task.spawn(function() return assert(lookup[1]:find { a = true }) end)
    local second = task.spawn(function() return assert(lookup[1]:find { a = true, z = true }) end)
    assert.same({ a = '{"name":"Ada"}' }, first:join())
    assert.same({ a = '{"name":"Ada"}', z = false }, second:join())
    assert.same({ "user/a", "user/z" }, asked)
    assert.same({ b = '{"name":"Bo","digits":1.10}', c = '{"value":7}' }, lookup[1]:find { b = true, c = true })
    values.a = { name = "Eve" }
    helper.wait_until("the updated value", 10, function()
      return json.decode(lookup[1]:find({ a = true }).a).name == "Eve"
    end)
  end)
end)
