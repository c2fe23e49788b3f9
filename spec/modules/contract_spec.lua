-- Tests how a node loads, configures, starts and stops modules. Unknown names and options must be rejected, and a
-- failing module must not stop its node.

local client = require "pulse.client"
local helper = require "spec.support.helper"
local module = require "mycorrizal.modules.loader"
local modules = require "mycorrizal.modules"
local myco = require "mycorrizal"

describe("a module", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  -- Writes a module, and returns the name to use in a configuration.
  local function write(name, source)
    require("luv").fs_mkdir(folder .. "/" .. name, 493)
    helper.write(("%s/%s/init.lua"):format(folder, name), source)
    return folder .. "/" .. name
  end

  local function open(declared)
    return helper.open_node(folder, { config = "return { modules = " .. declared .. " }" })
  end

  local function eval(node, code)
    local connected = assert(client.connect(node.socket))
    local reply, message = connected:request({ op = "eval", code = code })
    connected:close()
    return ((reply or error(message)).text:gsub('^"(.*)"$', "%1"))
  end

  local function wait_for(node, name, status)
    helper.wait_until(("%s: %s"):format(name, status), 20, function()
      return eval(node, ("node.modules.%s.status"):format(name)) == status
    end)
  end

  local PLAIN <const> = [[return { name = "plain", doc = "Does nothing.",
    options = {
      word = { type = "string", default = "yes", doc = "a word" },
      count = { type = "integer", default = 3, doc = "how many" },
      often = { type = "number", default = 0.5, doc = "how often" },
      loud = { type = "boolean", default = false, doc = "how loud" },
    },
    start = function(node, options) return { options = options, stop = function() end } end,
  }]]

  describe("that is loaded by name or path", function()
    it("is found without a path if it is built in", function()
      assert.is_truthy((" " .. table.concat(module.available(), " ") .. " "):find(" metrics ", 1, true))
      assert.equal("metrics", assert(module.load("metrics")).name)
    end)

    it("gets its options, with defaults for the missing ones", function()
      local kind = assert(module.load(write("plain", PLAIN)))
      assert.same({ word = "no", count = 3, often = 2, loud = true },
        module.settle(kind, { word = "no", often = 2, loud = true }))
    end)

    it("is rejected with a clear error if its name is unknown", function()
      for _, word in ipairs { "metric", "../metrics", "", "metrics.nothing", folder .. "/nothing" } do
        local _, message, code = module.load(word)
        assert.equal(
          ("unknown module '%s'; available modules: %s"):format(word, table.concat(module.available(), ", ")), message)
        assert.equal("ENOTFOUND", code)
      end
    end)

    it("is rejected if an option is unknown or has the wrong type", function()
      local kind = assert(module.load(write("plain", PLAIN)))
      local _, message = module.settle(kind, { wrod = "no" })
      assert.equal("module plain has no option 'wrod'; valid options are count (integer), loud (boolean), "
        .. "often (number), word (string)", message)
      for option, value in pairs { word = 7, count = 1.5, often = "2", loud = "yes" } do
        _, message = module.settle(kind, { [option] = value })
        assert.matches(("^module plain: option %s must be of type %%a+, not %%a+$"):format(option), message)
      end
    end)

    for source, expected in pairs {
      ["return 7"] = "the module's file does not return a table",
      ["return { name = 'other', doc = 'x', start = print }"] = "'other' does not match the directory name 'broken'",
      ["return { name = 'broken', start = print }"] = "the field 'doc' is missing",
      ["return { name = 'broken', doc = 'x' }"] = "the function 'start' is missing",
      ["return { name = 'broken', doc = 'x', start = print, close = print }"] = "unknown field 'close'",
      ["return { name = 'broken', doc = 'x', start = print, options = { a = 1 } }"] =
        "must be a table {type, default, doc}",
      ["return { name = 'broken', doc = 'x', start = print, options = { a = { type = 'string', doc = 'x' } } }"] =
        "the default is not of type 'string'",
      ["return {"] = "unexpected symbol near",
      ["error('boom')"] = "boom",
      ["os.exit(1)"] = "a module must not exit the process",
      ["debug.sethook()"] = "attempt to",
    } do
      it("fails to load, with an error that names the cause, if its file contains only: " .. source, function()
        local kind, message = module.load(write("broken", source))
        assert.is_nil(kind)
        assert.is_truthy(message:find(expected, 1, true), message)
      end)
    end

    it("can require its own files, and has private globals", function()
      local word = write("split", "own = 1 return require 'split.rest'")
      helper.write(folder .. "/split/rest.lua",
        "assert(own == 1 and require 'mycorrizal.text' and require 'split.rest2' == true) "
        .. "return { name = 'split', doc = 'In two files.', start = print }")
      helper.write(folder .. "/split/rest2.lua", "assert((...) == 'split.rest2')")
      assert.equal("In two files.", assert(module.load(word)).doc)
      assert.is_nil(rawget(_G, "own"))
    end)
  end)

  describe("that is listed in a configuration", function()
    it("may be listed twice, unless both entries have options", function()
      local word = write("plain", PLAIN)
      assert.equal("no", assert(modules.resolve({ { word, word = "no" }, word }))[1].options.word)
      assert.equal("no", assert(modules.resolve({ word, { word, word = "no" } }))[1].options.word)
      local _, message = modules.resolve({ { word, word = "no" }, { word, count = 1 } })
      assert.equal("module plain is declared twice with options: declare it once", message)
    end)

    it("is rejected if the modules setting is not a list of names", function()
      local _, message = modules.resolve({ metrics = {} })
      assert.equal('modules: "metrics" is used as a key, but modules must be a list; write { "metrics", option = … }',
        message)
      _, message = modules.resolve({ {} })
      assert.equal('modules: each item must be "NAME" or { "NAME", option = … }', message)
    end)

    it("prevents the node from starting if its name or options are invalid", function()
      local tries = 0
      for config, expected in pairs {
        ["modules = { 'metric' }"] = "unknown module 'metric'; available modules: ",
        ["modules = { { 'metrics', port = 1 } }"] = "module metrics has no option 'port'",
        ["modules = 'metrics'"] = "modules must be a table",
      } do
        tries = tries + 1
        local data = ("%s/%d.myco"):format(folder, tries)
        local node, message = myco.open { name = "here", data = data, config = "return { " .. config .. " }" }
        assert.is_nil(node)
        assert.is_truthy(message:find(expected, 1, true), message)
      end
    end)
  end)

  describe("running on a node", function()
    it("starts before the node is ready, and stops when the node closes", function()
      local word = write("witness", ([[
        local file = %q
        return { name = "witness", doc = "Writes down what happens.", start = function(node)
          local first = node:is_ready()
          assert(node:ready())
          local carts = assert(node.mycel:septum("carts", { kind = "cache", hyphae = 2 }))
          assert(carts:put("k", "v"))
          local seen = carts:get("k")
          return { stop = function(handle)
            require("mycorrizal.task").sleep("10ms") -- This function may wait.
            local out = io.open(file, "w")
            out:write(tostring(first), " ", seen, " ", type(handle))
            out:close()
          end }
        end }]]):format(folder .. "/seen"))
      local before = helper.open_handles()
      do
        local node <close> = open(("{ %q }"):format(word))
        wait_for(node, "witness", "running")
      end
      local seen <close> = assert(io.open(folder .. "/seen"))
      assert.equal("false v table", seen:read("a"))
      assert.same({}, helper.new_handles(before))
    end)

    for what, start in pairs {
      ["raises an error in start()"] = "error('boom')",
      ["returns an error from start()"] = "return nil, 'boom', 'EIO'",
      ["raises an error in a task"] =
        "require('mycorrizal.task').spawn(function() error('boom') end) return { stop = function() end }",
      ["raises an error in a task after a delay"] = "local task = require 'mycorrizal.task' "
        .. "task.spawn(function() task.sleep('20ms') error('boom') end) return { stop = function() end }",
    } do
      it("is marked as failed, and the node keeps running, if the module " .. what, function()
        local word = write(
          "failing", ("return { name = 'failing', doc = 'Fails.', start = function() %s end }"):format(start))
        local other = write("plain", PLAIN)
        local node <close> = open(("{ %q, %q }"):format(word, other))
        wait_for(node, "failing", "failed")
        assert.matches("boom", eval(node, "node.modules.failing.error"))
        assert.equal("running", eval(node, "node.modules.plain.status"))
        assert(node.mycel:septum("s", { kind = "cache", hyphae = 2 }))
      end)
    end

    it("does not block the shutdown if its stop() hangs", function()
      local word = write("stubborn", "return { name = 'stubborn', doc = 'Stays.', start = function() "
        .. "return { stop = function() require('mycorrizal.task').sleep(60) end } end }")
      local marker = helper.write(folder .. "/running", "")
      local behind = write("behind", ("return { name = 'behind', doc = 'Stops last.', start = function() "
        .. "return { stop = function() os.remove(%q) end } end }"):format(marker))
      local node = open(("{ %q, %q }"):format(behind, word))
      wait_for(node, "stubborn", "running")
      assert(node:close())
      assert.is_nil((io.open(marker)), "the next module was not stopped")
    end)
  end)

  describe("that is given on the command line", function()
    it("starts with the options that the configuration file specifies for it", function()
      local config = helper.write(folder .. "/c.lua", 'return { modules = { { "metrics", listen = "127.0.0.1:0" } } }')
      local node = helper.start_node(folder, "--config", config, "--module", "metrics")
      local said = helper.pulse(node, { "-e", "node.modules.metrics.status, node.modules.metrics.handle.address" })
      local status = helper.stop_node(node)
      assert.matches('^"running"%s+"127%.0%.0%.1:%d+"\n$', said.out)
      assert.equal(0, status)
    end)

    it("prevents the node from starting if its name is unknown", function()
      local process = helper.spawn({
        helper.build .. "/bin/mycorrizal", "run", "--data", folder .. "/n.myco", "--log", "off", "--module", "metric",
      }, { input = "" })
      assert.equal(1, process:wait_end())
      assert.matches("unknown module 'metric'; available modules: ", process.err)
      assert.equal("", process.out)
    end)
  end)

  it("from the example in docs/modules.md starts and replies to a request", function()
    local page <close> = assert(io.open("docs/modules.md"))
    local source = page:read("a"):match("file: greeter/init.lua %-%->%s*```lua\n(.-)```")
    local word = write("greeter", source)
    local node <close> = open(("{ { %q, greeting = 'Ahoy' } }"):format(word))
    wait_for(node, "greeter", "running")
    assert.equal("Ahoy, Ada!", node.cytoplasm:request("greet", "Ada", { timeout = "20s" }))
  end)
end)
