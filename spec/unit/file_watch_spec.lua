local directory <const> = require "mycorrizal.io.directory"
local helper <const> = require "spec.support.helper"
local uv <const> = require "luv"

describe("watching a file", function()
  it("reports a change that is made while the thread pool is busy", function()
    local folder <const> = helper.new_folder()
    local path <const>, changes = helper.write(folder .. "/flow.lua", "old"), 0
    local pipe <const>, busy = folder .. "/pipe", 64
    assert.equal(0, helper.run_program { "mkfifo", pipe }.status)
    for _ = 1, busy do -- Each call occupies a thread until the pipe has a writer.
      assert(uv.fs_open(pipe, "r", 0, function(_, descriptor)
        uv.fs_close(descriptor)
        busy = busy - 1
      end))
    end
    local stop <const> = directory.watch(path, function() changes = changes + 1 end)
    finally(function()
      stop()
      helper.remove(folder)
    end)
    local file <const> = assert(io.open(path, "w"))
    assert(file:write "the new text"):close()
    local _ <close> = assert(io.open(pipe, "r+"))
    helper.wait_until("the change to be reported", 10, function() return changes > 0 and busy == 0 end)
    assert.equal(1, changes)
  end)
end)
