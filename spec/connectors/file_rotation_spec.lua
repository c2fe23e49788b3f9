-- Checks that no line is lost, repeated or reordered in any mode of logrotate. The tests run a seeded random sequence
-- of writes, rotations, partial reads and kills. ROTATION_SEEDS=50 runs more seeds, and ROTATION_SEED=7 sets the first.

local helper = require "spec.support.helper"
local log_files = require "spec.support.logs"
local logrotate = require "spec.support.logrotate"
local source = require "connectors.file.source"
local task = require "mycorrizal.task"
local uv = require "luv"
local windows_file_rules = require "spec.support.windows_file_rules"

local FIRST_SEED <const> = tonumber(os.getenv "ROTATION_SEED") or 1
local SEEDS <const> = tonumber(os.getenv "ROTATION_SEEDS") or 1
local STEPS <const> = 30
local BANNERS <const> = { "", '{"banner":"short"}\n', ('{"banner":"%s"}\n'):format(("long "):rep(300)) }
local PATTERNS <const> = { "logs/app.log", "logs/**/app*", "link.log" }

local function copy(original)
  local result <const> = {}
  for key, value in pairs(original) do result[key] = value end
  return result
end

local function define_tests(file_system)
  local logs, reader, revert_rules

  before_each(function()
    revert_rules = file_system and windows_file_rules.apply(file_system)
    logs = log_files.new()
    logs:run "mkdir -m 755 logs logs/old archive && ln -s logs/app.log link.log && touch marker"
  end)
  after_each(function()
    if revert_rules then revert_rules() end
    reader:close()
    logs:close()
  end)

  local function new_reader(mode, pattern)
    return logs:reader(pattern, { rotated_to = mode == "olddir elsewhere" and { "archive" } or nil })
  end

  -- Waits until all pending file system events have arrived, by writing to a marker file and waiting for its event.
  -- This suffices because all watches of the event loop share one ordered queue.
  local function wait_for_events()
    local watch <const>, has_arrived = assert(uv.new_fs_event()), false
    assert(watch:start(logs:path "marker", {}, function() has_arrived = true end))
    logs:append("marker", "x")
    helper.wait_until("the events of the file system", 20, function() return has_arrived end, "1ms")
    watch:close()
  end

  local function check(written, banners, history)
    local numbers, banner_count = {}, 0
    for _, row in ipairs(reader.rows) do
      if row.n then numbers[#numbers + 1] = row.n else banner_count = banner_count + 1 end
    end
    for i = 1, math.max(written, #numbers) do
      assert.equal(i <= written and i or nil, numbers[i], ("line %d after: %s"):format(i, history))
    end
    assert.equal(banners, banner_count, history)
    assert.same({}, reader.failures, history)
  end

  -- Runs random actions. A simulated kill rolls back to the last stored positions, and discards later records as an
  -- exactly-once destination does.
  local function run_model(mode, pattern, seed)
    local state = seed * 7919 + #mode * 31 + #pattern
    local function random(limit)
      state = state * 6364136223846793005 + 1442695040888963407
      return (state >> 33) % limit + 1
    end
    local banner <const>, history <const> = BANNERS[random(#BANNERS)], { pattern }
    local written, banners, stored = 0, 0, nil
    local function write()
      local stat <const>, count <const> = uv.fs_stat(logs:path "logs/app.log"), random(3) == 1 and random(900) or 2
      local start <const> = (not stat or stat.size == 0) and banner or ""
      logs:append("logs/app.log", start .. log_files.lines(written + 1, written + count))
      written, banners = written + count, banners + (start == "" and 0 or 1)
    end
    local function store() stored = { positions = copy(reader.positions), count = #reader.rows } end
    local function read()
      if not reader.handle then reader:open { batch_size = 2048 } end
      wait_for_events()
      reader:at_hand(random(8))
      if random(2) == 1 then store() end
    end
    local function kill()
      reader:close()
      reader.positions = copy(stored.positions)
      for i = #reader.rows, stored.count + 1, -1 do reader.rows[i] = nil end
    end
    local function rotate() logrotate.rotate(logs.folder, mode) end
    local actions <const> = { write = write, read = read, kill = kill, rotate = rotate }
    local choices <const> = { "write", "write", "write", "read", "read", "read", "kill", "rotate", "rotate" }

    reader = new_reader(mode, pattern)
    write()
    reader:open({ batch_size = 2048 }):until_count(1)
    store()
    for _ = 1, STEPS do
      history[#history + 1] = choices[random(#choices)]
      actions[history[#history]]()
    end
    write()
    if reader.handle then reader:until_count(written + banners):close() end
    reader:once():once()
    check(written, banners, table.concat(history, " "))
  end

  for mode in pairs(logrotate.MODES) do
    for seed = FIRST_SEED, FIRST_SEED + SEEDS - 1 do
      for i, pattern in ipairs(PATTERNS) do
        if SEEDS > 1 or i == #mode % #PATTERNS + 1 then
          it(("yields each line once, in order, "
            .. "with the rotation mode %s and the path %s (seed %d)"):format(mode, pattern, seed), function()
            run_model(mode, pattern, seed)
          end)
        end
      end
    end
  end

  for _, mode in ipairs { "delaycompress", "compress", "copytruncate and compress", "renamecopy" } do
    for seed = 1, SEEDS do
      it(("yields each line once, in order, "
        .. "if it is rotated during reading (mode %s, seed %d)"):format(mode, seed), function()
        reader = new_reader(mode, PATTERNS[(seed + #mode) % 2 + 1])
        logs:append("logs/app.log", log_files.lines(1, 5000))
        reader:open():until_count(1)
        local writer <const> = task.spawn(function()
          for round = 1, 4 do
            logrotate.rotate(logs.folder, mode)
            logs:append("logs/app.log", log_files.lines(round * 5000 + 1, round * 5000 + 5000))
          end
        end)
        helper.wait_until("all lines", 60, function() return #reader:at_hand(1).rows >= 25000 end, "1ms")
        writer:join()
        assert.equal(0, source.lag(reader:at_hand(100).handle))
        reader:close():once()
        check(25000, 0, mode)
      end)
    end
  end
end

describe("a log that logrotate rotates", function() define_tests() end)
describe("a rotated log on Windows with NTFS", function() define_tests "NTFS" end)
describe("a rotated log on Windows with reused file IDs", function() define_tests "FAT" end)
