-- One way through the record engine alone, from a file to a file: mycorrizal lua scripts/bench/records.lua WAY FROM TO.
-- Prints the records, the seconds of processor time without the start, and by how many KiB the process grew.
-- WAY "input" makes the input: FROM is then how many records.

local record = require "mycorrizal.record"
local uv = require "luv"

local way, from, to = table.unpack(arg)

local function make_input(count, path)
  local out <close> = assert(io.open(path, "w"))
  local levels = { "debug", "info", "info", "info", "warn", "error" }
  local services = { "checkout", "cart", "auth", "search", "billing", "catalog" }
  math.randomseed(7)
  for i = 0, count - 1 do
    local user = math.random(99999)
    out:write(('{"ts":"2026-11-22T00:%02d:%02d.%03dZ","id":%d,"level":"%s","service":"%s",'):format(
      i // 60000 % 60, i // 1000 % 60, i % 1000, i, levels[math.random(6)], services[math.random(6)]))
    out:write(('"host":"node-%02d.example.net","user":%d,"lat_ms":%.6g,"ok":%s,"email":"user%d@mail.example",'):format(
      math.random(0, 31), user, math.random(1, 400000) / 1000, math.random() > 0.05, user))
    out:write(('"msg":"request GET /api/v1/%s/%d handled"}\n'):format(services[math.random(6)], math.random(9999)))
  end
end

local WAYS <const> = dofile "scripts/bench/records_ways.lua"
local BATCH <const> = 512 * 1024 -- as into files
local BATCH_MS <const> = 600000  -- who counts instructions makes functions slow

-- Peak memory of the process in KiB.
local function peak()
  for line in io.lines("/proc/self/status") do
    local size = line:match("^VmHWM:%s*(%d+)")
    if size then return tonumber(size) end
  end
end

local function run(steps_of_way)
  local before, begun = peak(), os.clock()
  local engine = record.engine { batch_ms = BATCH_MS }
  local parser, batch = assert(engine:parser("jsonl")), engine:batch()
  local steps = assert(engine:steps(steps_of_way))
  local input, output = assert(uv.fs_open(from, "r", 0)), assert(uv.fs_open(to, "a", 420))
  local bulk = assert(record.bulk(output, 0)) -- as the connector for files writes
  local records, at, done = 0, 0, nil
  local function answer(count, message) done = assert(count, message) end
  local function wait()
    while not done do uv.run("once") end
    local count = done
    done = nil
    return count
  end
  repeat
    batch:turn()
    local count = batch:read_now(input, at, BATCH) -- as the connector for files reads
    if not count then
      assert(batch:read(input, at, BATCH, answer))
      count = wait()
    end
    at = at + count
    records = records + assert(parser:parse(batch, count == 0))
    steps:run(batch)
    assert(#batch:failures() == 0)
    if not bulk:is_ready() then
      assert(bulk:wait(answer))
      wait()
    end
    batch:write_bulk(bulk)
  until count == 0
  if not bulk:is_ready() then assert(bulk:wait(answer)) wait() end
  bulk:finish()
  if not bulk:is_ready() then assert(bulk:wait(answer)) wait() end
  print(records, os.clock() - begun, peak() - before)
end

-- All ways made the same records.
local function compare(first, ...)
  local json <const> = require "mycorrizal.json"
  for _, path in ipairs { ... } do
    local lines, count = io.lines(path), 0
    for line in io.lines(first) do
      count = count + 1
      local other = lines()
      if count % 100 == 1 and not (other and json.encode(json.decode(line)) == json.encode(json.decode(other))) then
        error(("%s has another record %d: %s"):format(path, count, other))
      end
    end
    assert(not lines(), path .. " has too many records")
  end
  print "all made the same records"
end

if way == "input" then
  make_input(tonumber(from), to)
elseif way == "same" then
  compare(table.unpack(arg, 2))
else
  run(assert(WAYS[way], "there is no such way"))
end
