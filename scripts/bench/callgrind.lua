-- Runs a program under callgrind, and reads the instruction counts that it dumps.

local M <const> = {}

-- Callgrind counts each byte of a `rep movsb` as an instruction. How much realloc() copies depends on the layout of the
-- heap, and so on timing, which changed the count of LRANGE by half. These settings make glibc use vector instructions.
local TUNABLES <const> =
  "GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=0x40000000:glibc.cpu.x86_rep_stosb_threshold=0x40000000"

--- Returns the words that precede the program on the command line.
---@param folder string The directory for the dumps.
---@param options string[] Further options of callgrind.
---@return string[]
function M.command(folder, options)
  return {
    "env", TUNABLES, "valgrind", "--tool=callgrind", "--callgrind-out-file=" .. folder .. "/counts",
    "--compress-strings=no", "--compress-pos=no", table.unpack(options),
  }
end

--- Returns the text of a dump, and deletes its file. Dumps are numbered from 1.
---@param folder string
---@param number integer
---@return string
function M.take_dump(folder, number)
  local path <const> = ("%s/counts.%d"):format(folder, number)
  local file <close> = assert(io.open(path))
  assert(os.remove(path))
  return file:read "a"
end

--- Returns the instructions of all threads.
---@param dump string
---@return integer
function M.total(dump)
  return assert(math.tointeger(tonumber(dump:match("totals: (%d+)", -100))), "callgrind wrote no total")
end

-- Calls visit(name, callee, instructions) for each cost line. `callee` is nil for a function's own instructions.
local function each_cost(text, visit)
  local current, callee
  for key, value in text:gmatch "\n(%w+)[= ]([^\n]*)" do
    if key == "fn" then
      current = value:match "^[^'.]*" -- without the suffix of a recursive call or a specialised copy
    elseif key == "cfn" then
      callee = value:match "^[^'.]*"
    elseif tonumber(key) then
      visit(current, callee, tonumber(value))
      callee = nil
    end
  end
end

--- Returns the instructions that each function executed itself.
---@param dump string
---@return table<string, integer>
function M.functions(dump)
  local own <const> = {}
  each_cost(dump, function(name, callee, count) own[name] = (own[name] or 0) + (callee and 0 or count) end)
  return own
end

--- Returns the instructions that `caller` spent in each function that it called.
---@param dump string
---@param caller string
---@return table<string, integer>
function M.callees(dump, caller)
  local callees <const>, heading <const> = {}, ("\nfn=%s\n"):format(caller)
  local first = dump:find(heading, 1, true)
  while first do
    each_cost(dump:sub(first, dump:find("\nfn=", first + 1, true)), function(_, callee, count)
      if callee then callees[callee] = (callees[callee] or 0) + count end
    end)
    first = dump:find(heading, first + 1, true)
  end
  return callees
end

-- ── Recorded counts ──

local RECORDED <const> = "scripts/bench/%s_instructions.txt"
local TOLERANCE <const> = 1.15 -- for other versions of the compiler and the libraries, and for random hash seeds

---@alias callgrind.count_all fun(found: fun(name: string, count: integer?, failure: string?, is_skipped: boolean?))

--- Stores the counts of a benchmark, and returns true.
---@param benchmark string
---@param unit string What one count covers, such as "call".
---@param count_all callgrind.count_all
function M.record(benchmark, unit, count_all)
  local lines <const> = {}
  lines[1] = ("# Instructions per %s. `scripts/bench/%s --record` writes this file.\n"):format(unit, benchmark)
  count_all(function(name, count, failure)
    lines[#lines + 1] = ("%-32s %10d\n"):format(name, count or error(name .. ": " .. failure, 0))
    io.write(lines[#lines])
  end)
  local file <close> = assert(io.open(RECORDED:format(benchmark), "w"))
  assert(file:write(table.concat(lines)))
  return true
end

--- Compares the counts of a benchmark with the recorded ones, prints TAP, and returns whether all are within the limit.
---@param benchmark string
---@param unit string
---@param count_all callgrind.count_all
function M.check(benchmark, unit, count_all)
  local recorded, are_ok, planned = {}, true, 0
  for line in io.lines(RECORDED:format(benchmark)) do
    local name <const>, count <const> = line:match "^([^#].-) +(%d+)$"
    if name then recorded[name], planned = tonumber(count), planned + 1 end
  end
  count_all(function(name, count, failure, is_skipped)
    if is_skipped then return print(("ok - %s # SKIP %s"):format(name, failure)) end
    local limit <const> = math.floor(assert(recorded[name], name .. " has no recorded count") * TOLERANCE)
    local is_ok <const> = count ~= nil and count <= limit
    print(("%s - %s: %s (recorded: %d, limit: %d)"):format(is_ok and "ok" or "not ok", name,
      failure or ("%d instructions per %s"):format(count, unit), recorded[name], limit))
    are_ok = are_ok and is_ok
  end)
  print("1.." .. planned)
  return are_ok
end

return M
