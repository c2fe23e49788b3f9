-- The ways of scripts/bench/connectors that need no server: workbooks, whole files, programs.

local helper <const> = require "spec.support.helper"
local kit <const> = require "scripts.bench.connectors_kit"
local uv <const> = require "luv"

local PYTHON <const> = "/usr/bin/python3" -- which has Debian's packages
local WRITE <const> = [[
import json, openpyxl, sys
book = openpyxl.Workbook(write_only=True)
sheet = book.create_sheet()
for line in open(sys.argv[1]): sheet.append(list(json.loads(line).values()))
book.save(sys.argv[2])
]]
local READ <const> = [[
import json, openpyxl, sys
rows = openpyxl.load_workbook(sys.argv[1], read_only=True).active.values
names = next(rows)
for row in rows: print(json.dumps(dict(zip(names, row))))
]]

-- Has work(place) write so many lines into `out.jsonl` there.
local function lines(count, work)
  return function()
    local place <const> = kit.new_place()
    local took <const> = work(place)
    kit.expect_lines(count, place .. "/out.jsonl")
    return took
  end
end

local function write_workbook(path, place)
  return kit.workflow(nil, place, ("{ 'file', path = %q }, { 'file', path = 'out.xlsx' }"):format(path))
end

local function workbook_written()
  local count <const> = 100000
  local path <const> = kit.input("orders.jsonl", count, kit.RECORD)
  return count, function() return write_workbook(path, kit.new_place()) end,
    function() return kit.run(nil, PYTHON, "-c", WRITE, path, kit.new_place() .. "/out.xlsx") end
end

local function workbook_read()
  local count <const>, made <const> = 100000, kit.new_place()
  write_workbook(kit.input("orders.jsonl", count, kit.RECORD), made)
  return count, lines(count, function(place)
    return kit.workflow(nil, place, ("{ 'file', path = '%s/out.xlsx' }, { 'file', path = 'out.jsonl' }"):format(made))
  end), lines(count, function(place) return kit.into_file(nil, place, PYTHON, "-c", READ, made .. "/out.xlsx") end)
end

local COPY_AND_SYNC <const> =
  'build/pipeline-peers/bin/rclone --config /dev/null copy "$1" "$2" && sync -d "$2"/* "$2"'

-- Copies files of 64 KiB. Both tools hash them, and each file is synced, which rclone does not do by itself.
local function documents()
  local count <const>, from <const> = 1000, kit.new_place()
  for number = 1, count do
    assert(uv.fs_utime(helper.write(("%s/%d.bin"):format(from, number), uv.random(64 << 10)), 1000, 1000))
  end
  local function copied(copy)
    return function()
      local place <const> = kit.new_place()
      local took <const> = copy(place)
      kit.call("diff", "-r", from, place .. "/out")
      return took -- The copy stays until the end, as ext4 is slow to create files soon after others were deleted.
    end
  end
  return count, copied(function(place)
    return kit.workflow(nil, place, ("{ 'documents', path = %q }, { 'documents', path = 'out' }"):format(from))
  end), copied(function(place)
    return kit.run(nil, "bash", "-c", COPY_AND_SYNC, "-", from, place .. "/out")
  end)
end

-- From one program to another, as records.
local function programs()
  local count <const> = 500000
  local path <const> = kit.input("orders.jsonl", count, kit.RECORD)
  return count, lines(count, function(place)
    return kit.workflow(nil, place, ([[{ "process", command = { "cat", %q } },
      { "process", command = { "sh", "-c", "cat >>out.jsonl" } }]]):format(path))
  end), lines(count, function(place)
    return kit.into_file(nil, place, "bash", "-c", 'cat "$1" | jq -c . | cat', "-", path)
  end)
end

return {
  { "workbook, read", "openpyxl", workbook_read },
  { "workbook, written", "openpyxl", workbook_written },
  { "documents", "rclone", documents },
  { "process", "jq", programs },
}
