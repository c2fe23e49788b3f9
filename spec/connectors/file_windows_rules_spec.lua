-- What Windows does to a log, and neither Linux nor Wine: a lock on its bytes makes reads fail, and its creation time
-- is unusable. Both are injected. Would catch: a log that is read again from its start, or loses its columns.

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

  it("retains the columns of a log that is copied and truncated, without creation times", function()
    local logs <const>, originals <const> = log_files.new(), { stat = file.stat, stat_open = file.stat_open }
    finally(function()
      file.stat, file.stat_open = originals.stat, originals.stat_open
      logs:close()
    end)
    local function without_creation_time(stat, ...)
      if stat then stat.born = nil end
      return stat, ...
    end
    for name, original in pairs(originals) do
      file[name] = function(...) return without_creation_time(original(...)) end
    end
    logs:append("app.log", "name,city\na,Rome\n")
    local reader <const> = logs:reader("app.log", { format = "csv" }):once()
    logs:run "cp app.log app.log.1 && : >app.log"
    logs:append("app.log", "b,Oslo\nc,Bern\n")
    assert.same({ "a", "b", "c" }, reader:once():field "name")
  end)
end)
