-- On Windows, a lock on a range of bytes makes reads fail. Neither Linux nor Wine does that, so the failure is injected.
-- Would catch: a locked log that is taken for another file, and is read again from its start.

local file <const> = require "mycorrizal.io.file"
local log_files <const> = require "spec.support.logs"

describe("the file source", function()
  it("keeps its position in a log whose bytes are locked when it starts", function()
    local logs <const>, read <const> = log_files.new(), file.read
    finally(function()
      file.read = read
      logs:close()
    end)
    logs:append("app.log", log_files.lines(1, 200))
    local reader <const> = logs:reader("app.log"):once()
    logs:append("app.log", log_files.lines(201, 202))

    local successes = 1 -- The lock begins after the file was opened, and before its content is compared.
    file.read = function(...)
      successes = successes - 1
      if successes >= 0 then return read(...) end
      return nil, "read: another program has locked the file", "EIO", "EBUSY"
    end
    reader:open { once = true }
    file.read = read
    assert.same(log_files.numbers(1, 202), reader:to_end():close():field "n")
  end)
end)
