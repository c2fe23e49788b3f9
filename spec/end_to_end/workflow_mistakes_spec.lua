-- Tests common user mistakes. Would catch: a workflow that removes another workflow's output, restarts from the
-- beginning after its directory was copied, reads nothing without a warning, or rejects a file saved by Notepad.

local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

local BOM <const> = "\xef\xbb\xbf"

local function utf16(text) return "\xff\xfe" .. text:gsub(".", "%0\0") end

describe("a workflow", function()
  local folder

  before_each(function() folder = helper.new_folder() end)
  after_each(function() helper.remove(folder) end)

  local function write(name, content) return helper.write(folder .. "/" .. name, content) end

  local function append(name, id)
    local file <close> = assert(io.open(folder .. "/" .. name, "ab"))
    file:write(('{"id":%d}\n'):format(id))
  end

  local function ids(name)
    local file <close> = assert(io.open(folder .. "/" .. name, "rb"))
    return (file:read "a":gsub('{"id":(%d+)}\n', "%1"))
  end

  local function mycorrizal(...) return helper.run { ... } end

  local function run(name, ...)
    return mycorrizal("workflow", "run", folder .. "/" .. name, "--once", "--patience", "1ms", ...)
  end

  local function succeed(name)
    local ran <const> = run(name)
    assert.equal(0, ran.status, ran.err)
    return ran.err
  end

  local function define(name, input, output)
    write(name, ("return { { 'file', path = %q }, { 'file', path = %q } }"):format(input, output))
  end

  it("keeps the lines that another workflow appended to its output file, and rejects --from start, "
    .. "which would erase them", function()
    define("a.lua", "a.jsonl", "out.jsonl")
    define("b.lua", "b.jsonl", "out.jsonl")
    local log = ""
    for id, name in ipairs { "a", "b", "a", "b" } do
      append(name .. ".jsonl", id)
      log = log .. succeed(name .. ".lua")
    end
    assert.equal("1234", ids "out.jsonl")
    assert.matches("another workflow or program has appended", log)
    local restarted <const> = run("a.lua", "--from", "start", "--yes")
    assert.equal(1, restarted.status)
    assert.matches("give each workflow its own file", restarted.err)
    assert.equal("1234", ids "out.jsonl")
  end)

  for _, command in ipairs { { "cp", "-a" }, { "mv", "-f" } } do
    it("resumes at its saved position after " .. command[1] .. " has relocated its directory", function()
      assert(uv.fs_mkdir(folder .. "/a", 493))
      define("a/w.lua", "in.jsonl", "out.jsonl")
      append("a/in.jsonl", 1)
      succeed "a/w.lua"
      assert.equal(0, helper.run_program { command[1], command[2], folder .. "/a", folder .. "/b" }.status)
      for id = 2, 3 do
        append("b/in.jsonl", id)
        assert.is_nil(succeed "b/w.lua":match "[^\n]*warn[^\n]*")
      end
      assert.equal("123", ids "b/out.jsonl")
      if command[1] == "cp" then assert.equal("1", ids "a/out.jsonl") end
    end)
  end

  it("warns if its input path is a directory or is inside a directory that does not exist", function()
    assert(uv.fs_mkdir(folder .. "/logs", 493))
    for path, reason in pairs { logs = "a directory", ["logs/**"] = "a directory", ["no/*"] = "does not exist" } do
      define("w.lua", path, "out.jsonl")
      assert.matches("matches no file, because [^\n]*" .. reason, succeed "w.lua")
    end
    write("d.lua", "return { { 'documents', path = 'no/*' }, { 'stdout' } }")
    assert.matches("does not exist", succeed "d.lua")
  end)

  it("accepts a byte order mark and CRLF line endings in its definition and secret files", function()
    append("in.jsonl", 1)
    write("name.txt", BOM .. "in.jsonl\r\n")
    write("w.lua", BOM .. "return {\r\n{ 'file', path = secret 'name.txt' }, { 'file', path = 'out.jsonl' } }\r\n")
    succeed "w.lua"
    assert.equal("1", ids "out.jsonl")
    write("j.json", BOM .. '[{"use": "stdin"}, {"use": "stdout"}]\r\n')
    assert.equal(0, mycorrizal("workflow", "check", folder .. "/j.json").status)
  end)

  it("definition, configuration or secret in UTF-16 is rejected with advice to save it as UTF-8", function()
    assert.matches("save it as UTF%-8", mycorrizal("workflow", "check", write("w.lua", utf16 "return {}")).err)
    assert.matches("save it as UTF%-8", mycorrizal("check", "--config", write("c.lua", utf16 "return {}")).err)
    local config <const> = write("c.lua", "assert(secret 'name.txt' == 'n1') return {}")
    write("name.txt", utf16 "n1")
    assert.matches("save it as UTF%-8", mycorrizal("check", "--config", config).err)
    write("name.txt", BOM .. "n1\r\n")
    assert.equal(0, mycorrizal("check", "--config", config).status)
  end)

  it("node accepts policy and token files with a UTF-8 byte order mark, and rejects a UTF-16 policy", function()
    local read_policy <const> = require("mycorrizal.node.apply_config").read_policy
    assert.equal("return {}\r\n", (read_policy(write("p.lua", BOM .. "return {}\r\n"))))
    assert.matches("UTF%-16", select(2, read_policy(write("p.lua", utf16 "return {}"))))
    assert.equal("token", require("mycorrizal.io.text_file").first_line(write("token", BOM .. "token\r\n")))
  end)
end)
