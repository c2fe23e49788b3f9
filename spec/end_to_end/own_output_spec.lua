-- A workflow must never read its own output files, which would make it loop forever.

local helper <const> = require "spec.support.helper"

describe("a workflow whose source path matches its own output file", function()
  local folder
  before_each(function()
    folder = helper.new_folder()
    helper.write(folder .. "/i.jsonl", '{"k":"a"}\n')
  end)
  after_each(function() helper.remove(folder) end)

  local function shell(command)
    return helper.run_program { "sh", "-c", 'cd "$1" && ' .. command, "sh", folder, helper.build }
  end

  -- Runs the workflow twice, so that the output exists when the source starts. Returns the log.
  local function run(source, destination)
    helper.write(folder .. "/w.lua", ('return { { "file", %s }, { "set", fields = { k = "a" } }, { "file", %s } }')
      :format(source, destination))
    return shell('for i in 1 2; do timeout 60 "$2/bin/mycorrizal" workflow run w.lua --once; done').err
  end

  it("does not read the output file, even through a symbolic link", function()
    shell "ln -s o.jsonl link.jsonl && ln -s . here"
    assert.matches("skipping [^\n]*o.jsonl", run('path = "*.jsonl"', 'path = "here/o.jsonl"'))
    assert.equal('{"k":"a"}\n', shell("cat o.jsonl").out)
  end)

  it("does not read the rotated output files", function()
    run('path = "*.jsonl"', 'path = "o.jsonl", size = 1')
    assert.equal('{"k":"a"}\n', shell("cat o*.jsonl").out)
  end)

  it("fails to start if the source is exactly the output file", function()
    shell "ln -s i.jsonl link.jsonl"
    assert.matches("read its own records", run('path = "i.jsonl"', 'path = "link.jsonl"'))
    assert.equal('{"k":"a"}\n', shell("cat i.jsonl").out)
  end)

  for name, case in pairs {
    ["a pattern"] = { "mkdir out", '"**/*.jsonl"', "out/{k}.jsonl" },
    ["a link to a directory"] = { "ln -s . here", '"*.jsonl"', "here/{k}.jsonl" },
    ["a link to the file"] = { "mkdir out && ln -s out/a.jsonl link.jsonl", '"*.jsonl"', "out/{k}.jsonl" },
  } do
    it("rejects a record if the source would read its templated output path through " .. name, function()
      shell(case[1])
      local log <const> = run("path = " .. case[2], ('path = "%s", template = true'):format(case[3]))
      assert.matches("would read the output", log)
      assert.equal("", shell("find . -name a.jsonl").out)
    end)
  end

  it("writes to a templated output path if the source's exclude option covers it", function()
    shell "mkdir out"
    run('path = "**/*.jsonl", exclude = "out/**"', 'path = "out/{k}.jsonl", template = true')
    assert.equal('{"k":"a"}\n', shell("cat out/a.jsonl").out)
  end)
end)
