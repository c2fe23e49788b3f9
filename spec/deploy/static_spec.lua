-- Builds statically linked services with the commands of docs/install.md, and runs each in an otherwise empty root
-- directory.

local helper = require "spec.support.helper"
local pages = require "spec.support.markdown_page"
local readers = require "spec.support.manual_reader"
local task = require "mycorrizal.task"
local uv = require "luv"

local UNSHARE <const> = uv.getuid() == 0 and { "unshare" } or { "unshare", "--map-root-user" }

local function in_root(root, ...)
  local argv = { "env", "-i", "PATH=" .. os.getenv "PATH", table.unpack(UNSHARE) }
  return table.move({ "--root=" .. root, ... }, 1, select("#", ...) + 1, #argv + 1, argv)
end

local probe = helper.run_program(in_root("/", "true"))
if probe.status ~= 0 then return pending("static programs: cannot change the root directory: " .. probe.err) end

local blocks = {}
for _, block in ipairs(pages.read("docs/install.md").blocks) do
  if block.heading == "static-linking" then blocks[#blocks + 1] = block.text end
end
local PKG_CONFIG <const>, CMAKE_LISTS <const>, CMAKE <const>, GO <const> = table.unpack(blocks)

local GO_MODULE <const> = [[
  rm hello.c
  settings=$("$1/scripts/support/go-env")
  eval "$settings"
  go mod init hello
  go mod edit -replace mycorrizal="$(realpath "$(pkg-config --variable=go_path mycorrizal)")"
  go mod tidy
]]

describe("a statically linked service in an empty root directory", function()
  local home, prefix, service, root

  lazy_setup(function()
    home = helper.new_folder()
    prefix = home .. "/prefix"
    readers.install(prefix)
  end)

  lazy_teardown(function() helper.remove(home) end)

  after_each(function()
    if service then
      service:kill "sigkill"
      service:wait_end()
    end
    service = nil
  end)

  -- Returns a new root directory that holds only the program.
  local function build(name, commands, program)
    local directory <const> = home .. "/" .. name
    assert(uv.fs_mkdir(directory, 448)) -- 0700
    helper.write(directory .. "/CMakeLists.txt", CMAKE_LISTS)
    local process <const> = helper.spawn({ "bash", "-ec", ([[
      export PKG_CONFIG_PATH=$0/lib/pkgconfig CMAKE_PREFIX_PATH=$0
      cp "$1"/spec/deploy/static/hello.c "$1"/spec/deploy/static/go/main.go .
      %s
      mkdir root && cp %s root/hello]]):format(commands, program), prefix, uv.cwd() }, { folder = directory })
    assert.equal(0, task.deadline(900, function() return process:wait_end() end), process.out .. process.err)
    return directory .. "/root"
  end

  local function start()
    service = helper.spawn(in_root(root, "/hello"), { talk = true })
    helper.wait_until("the service", 60, function() return service.out ~= "" or service.status end)
    assert.equal("ready\n", service.out, service.err)
  end

  local function stop()
    service:hang_up()
    assert.equal(0, task.deadline(60, function() return service:wait_end() end), service.err)
  end

  local function try_pulse(words, input)
    return helper.pulse({ socket = root .. "/hello.myco/pulse.sock" }, words, input)
  end

  local function pulse(...)
    local ran <const> = try_pulse { ... }
    assert.equal(0, ran.status, ran.out .. ran.err)
    return ran.out
  end

  local function check_policies()
    assert.matches("rendezvous", pulse("policy", "show", "placement"))
    assert.matches("zone%-aware", pulse("policy", "list", "--built-in"))
    pulse("policy", "apply", "placement/balanced")
    assert.matches("balanced", pulse("policy", "list"))
    pulse("septum", "create", "placed")
    pulse("put", "placed", "k", "v")
    pulse("policy", "rollback", "placement")
    assert.matches("rendezvous", pulse("policy", "show", "placement"))
  end

  local function check_repl()
    local session <const> = try_pulse({}, 'mycel.carts:incr("visits", 5) * 2\nhelp(mycel.carts.incr)\nhelp "put"\n')
    assert.equal("", session.err)
    assert.matches("10\n.*incr%(key", session.out)
    assert.matches("mycorrizal/task.lua:%d+", pulse("-e", "debug.traceback()"))
  end

  local function check_service()
    start()
    pulse("septum", "create", "carts", "--kind", "durable")
    pulse("put", "carts", "u:7", "three apples")
    check_policies()
    check_repl()
    assert.matches("hello", pulse "nodes")
    pulse("top", "--once")
    pulse("workflow", "published") -- The Lua files of the modules are compiled in too.
    local doctor <const> = try_pulse { "doctor" } -- The findings depend on the machine.
    assert.equal("", doctor.err)
    assert.truthy(doctor.out:find "1 node" or doctor.out:find "^%l+ +hello: ", doctor.out)
    stop()

    start()
    assert.equal("three apples", pulse("get", "carts", "u:7"))
    assert.matches("%x%x%x%x", pulse("-e", 'require("mycorrizal.access").new_secret()'))
    stop()
  end

  it("works with the pulse CLI if built with pkg-config, and reports that it cannot load modules", function()
    root = build("c", PKG_CONFIG, "hello")
    check_service()

    local function refusal(...) return helper.run_program(in_root(root, "/hello", ...)).err end
    assert.matches("cannot load the module s3.so into a static program", refusal("", "s3://bucket"), 1, true)
    assert.matches("cannot find the module 'redis'.*static program", refusal "return { modules = { 'redis' } }")
    assert.matches("mount /proc", refusal("", "", "1000000000"))
  end)

  it("works with the pulse CLI if it is built with CMake", function()
    root = build("cmake", CMAKE, "build/hello")
    check_service()
  end)

  it("starts if it is linked with the pkg-config package mycorrizal-static", function()
    root = build("static", (PKG_CONFIG:gsub("mycorrizal%)", "mycorrizal-static)")), "hello")
    start()
    stop()
  end)

  it("works with the pulse CLI if it is written in Go", function()
    root = build("go", GO_MODULE .. GO, "hello")
    check_service()
  end)
end)
