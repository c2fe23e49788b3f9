-- Catches a date or a number whose value depends on its row's position, on the order of files, or on a restart.
-- FORMAT_SEED selects other random orders.

package.path = "./modules/?.lua;./modules/?/init.lua;" .. package.path

local file_source <const> = require("connectors.file").source
local helper <const> = require "spec.support.helper"
local piped_text <const> = require "mycorrizal.connector.piped_text"
local record <const> = require "mycorrizal.record"
local source_driver <const> = require "spec.support.source_driver"
local uv <const> = require "luv"

local SEED <const> = math.tointeger(os.getenv "FORMAT_SEED" or 1)
local PADDING <const> = ("x"):rep(2000) -- 33 rows fill the sample from which the format is detected.
local FILLER_ROWS <const> = 70

-- Each table lists the cells of its filler rows, and then a few rows whose meaning depends on the date or number
-- format, each with its correct date and number.
local TABLES <const> = {
  german = { "28/02/2026;1,5;;7",
    { "28/02/2026;1,5;03/01/2026;1.250", "2026-01-03", 1250 }, { "28/02/2026;1,5;05/02/23;2,5", "2023-02-05", 2.5 } },
  american = { "02/28/2026;1.5;;7",
    { "02/28/2026;1.5;03/01/2026;1.250", "2026-03-01", 1.25 },
    { "02/28/2026;1.5;12/24/2026;1,250", "2026-12-24", 1250 } },
  proven_once = { ";;;7",
    { ";;03/01/2026;1.250", "2026-01-03", 1250 }, { ";;28/02/2026;2,5", "2026-02-28", 2.5 },
    { ";;05/05/2026;1.234.567", "2026-05-05", 1234567 } },
  proven_elsewhere = { ";;;7", { ";;03/01/2026;1.250", "2026-01-03", 1250 }, { "28/02/2026;1,5;;8", nil, 8 } },
  grouped = { ";;;0.5",
    { ";;05/05/2026;1,234", "2026-05-05", 1234 }, { ";;12/24/2026;1,234.5", "2026-12-24", 1234.5 } },
  ungrouped = { ";1,5;;7", { ";1,5;;1.250", nil, 1250 }, { ";1,5;;5678", nil, 5678 } },
  unproven_date = { ";;;7", { ";;03/01/2026;7", "unknowable", 7 } },
  unproven_number = { ";;;7", { ";;;1.250", nil, "unknowable" } },
}

local function shuffle(list)
  for i = #list, 2, -1 do
    local j <const> = math.random(i)
    list[i], list[j] = list[j], list[i]
  end
  return list
end

local function shuffled_csv(name)
  local rows <const> = {}
  for i = 1, FILLER_ROWS do rows[i] = ("%s;0;%s;%s\n"):format(name, TABLES[name][1], PADDING) end
  for i = 2, #TABLES[name] do rows[#rows + 1] = ("%s;%d;%s;%s\n"):format(name, i, TABLES[name][i][1], PADDING) end
  return "name;n;due;sum;shipped;kg;note\n" .. table.concat(shuffle(rows))
end

-- Checks each delivered value, and that each table was either read completely or failed with an error. Counts the
-- tables that were read completely.
local function check(names, rows, reasons, complete_counts)
  local row_counts <const> = {}
  for _, row in ipairs(rows) do
    local meant <const> = TABLES[row.name][tonumber(row.n)]
    if meant then
      assert.equal(meant[2], type(row.shipped) == "string" and row.shipped or nil, row.name)
      assert.equal(meant[3], tonumber(row.kg), row.name)
    end
    row_counts[row.name] = (row_counts[row.name] or 0) + 1
  end
  for _, name in ipairs(names) do
    if row_counts[name] == FILLER_ROWS + #TABLES[name] - 1 then
      complete_counts[name] = (complete_counts[name] or 0) + 1
    else
      assert.matches("set d%a+ = ", reasons[name] or "no report for " .. name)
    end
  end
end

local function read_piped(text, can_stop)
  local offset, rows, reasons = 0, {}, {}
  local input <const> = { is_ready = function() return true end }
  function input.read()
    local bytes <const> = text:sub(offset + 1, offset + math.random(1 << 15))
    offset = offset + #bytes
    return bytes
  end
  local reader <const> = assert(piped_text.open(record.engine(), input,
    { name = "pipe", format_options = {}, log = function() end, can_stop = can_stop }))
  while true do
    local batch <const>, message = reader:read()
    if not batch then return rows, message, reasons end
    for row in batch:rows() do rows[#rows + 1] = row end
    for _, failure in ipairs(batch:failures()) do reasons[#reasons + 1] = failure.reason end
  end
end

describe("dates and numbers in CSV", function()
  local folder
  local names <const> = {}
  for name in pairs(TABLES) do names[#names + 1] = name end
  before_each(function()
    folder = helper.new_folder()
    math.randomseed(SEED)
    table.sort(names)
  end)
  after_each(function() helper.remove(folder) end)

  local function write(name, text, time) assert(uv.fs_utime(helper.write(folder .. "/" .. name, text), time, time)) end
  local function new_reader() return source_driver.new(file_source, { path = { folder .. "/*.csv" } }, folder) end

  it("have the same values in any row order, file order and across restarts, or the file fails", function()
    local complete_counts <const>, rounds <const> = {}, 12
    for _ = 1, rounds do
      for i, name in ipairs(shuffle(names)) do write(name .. ".csv", shuffled_csv(name), 1e9 + i) end
      local reader <const>, reasons <const> = new_reader(), {}
      for _ = 1, 3 do reader:open({ once = true }):at_hand(math.random(6)):close() end
      for _, failure in ipairs(reader:once().failures) do
        reasons[failure.reason:match "([%w_]+)%.csv"] = failure.reason
      end
      check(names, reader.rows, reasons, complete_counts)
    end
    for _, name in ipairs { "german", "american", "grouped" } do assert.equal(rounds, complete_counts[name]) end
  end)

  it("have the same values in any order of piped rows, or the input fails", function()
    local complete_counts <const> = {}
    for _ = 1, 12 do
      for _, name in ipairs(names) do
        local rows <const>, message = read_piped(shuffled_csv(name), true)
        check({ name }, rows, { [name] = message }, complete_counts)
      end
    end
    assert.equal(12, complete_counts.german)
  end)

  local LATE <const> = "kg;note\n" .. ("7;" .. PADDING .. "\n"):rep(FILLER_ROWS) .. "1.250;a\n8;b\n"

  it("stop the import if a number such as 1.250 first appears late in the file, until `decimal` is set", function()
    write("a.csv", LATE, 1e9)
    local reader <const> = new_reader():once()
    assert.equal(FILLER_ROWS, #reader.rows)
    assert.matches("column kg, row 72: 1.250 is ambiguous", reader.failures[1].reason)
    reader.options.decimal = ","
    assert.same({ 1250, "8" }, { table.unpack(reader:once():field "kg", FILLER_ROWS + 1) })
  end)

  it("stop the import if a late value such as 05.02.23 may be a date or a code, until `types` is set", function()
    write("a.csv", "day;note\n" .. (";" .. PADDING .. "\n"):rep(FILLER_ROWS) .. "05.02.23;a\n", 1e9)
    local reader <const> = new_reader():once()
    assert.matches("05.02.23 is ambiguous, because it could be a date or a code", reader.failures[1].reason)
    reader.options.types = { day = "date" }
    assert.equal("2023-02-05", reader:once().rows[FILLER_ROWS + 1].day)
  end)

  it("fail only the ambiguous row if they come from a pipe that cannot be stopped", function()
    local rows <const>, message, reasons = read_piped(LATE, false)
    assert.same({ FILLER_ROWS + 1, 1 }, { #rows, #reasons, message })
  end)
end)
