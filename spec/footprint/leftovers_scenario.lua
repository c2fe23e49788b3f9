-- Runs a program with large values, deletes everything, and returns a list of what exceeds its bound.

local clusters <const> = require "spec.footprint.cluster"
local deletion <const> = require "spec.footprint.deletion"
local probe <const> = require "spec.footprint.probe_api"
local program <const> = require "spec.footprint.program"
local task <const> = require "mycorrizal.task"

local MIB <const> = 1 << 20

-- The generator's few names would hold too little data, so each line that stores or removes data runs many times.
local REPETITIONS <const>, SHARD_FACTOR <const> = 24, 8
local REPEATED <const> = {
  put = true, swap = true, take = true, del = true, touch = true, stream_publish = true, push = true,
  publish_later = true,
}
local READS <const> = {
  get = true, scan = true, count = true, elements = true, read = true, select = true, stream_count = true,
  subject_counts = true, stream_info = true, producer_info = true, list = true,
}

-- A value goes to the journal and to snapshots or segments, and a job or delayed message is written at each transition.
local WRITES_PER_VALUE <const>, BYTES_PER_CALL <const> = 5, 4096
local QUIET_SECONDS <const>, QUIET_WAITS_MAX <const> = 0.02, 50
local LINES_PER_MEMORY_CHECK <const> = 60
local MEMORY_SECONDS <const>, DISK_SECONDS <const> = 20, 60
local STORE_SECONDS <const> = 25 * 60 -- The store's objects are deleted ten minutes after their retention.

-- What an empty node may hold. docs/backup.md states the journal's size, to which its newest segment adds. The scratch
-- file of the backup is reused up to a fixed size.
local MEMORY_AT_REST <const>, STORE_AT_REST <const> = 8 * MIB, 4 * MIB
local FILES_AT_REST <const> = { journal = 80 * MIB, spool = 64 * MIB, disk = 4 * MIB }
local LOG_BUDGET <const> = 32 * MIB -- For each node, as docs/memory.md states.

local Run <const> = {}
Run.__index = Run

function Run:report(name, format, ...)
  if not self.reported[name] then self.findings[#self.findings + 1] = { name = name, text = format:format(...) } end
  self.reported[name] = true
end

--- Waits until `measure` returns at most its second result, and otherwise reports both.
function Run:await_bound(name, what, seconds, measure)
  local bytes, bound = measure()
  for _ = 1, 20 do
    if bytes <= bound then break end
    clusters.wait(seconds / 20)
    bytes, bound = measure()
  end
  self.figures[name] = math.max(self.figures[name] or 0, bytes * 100 // bound)
  if bytes > bound then self:report(name, "%s: %d KiB instead of at most %d KiB", what, bytes >> 10, bound >> 10) end
end

-- Returns the process's memory beyond that of the new cluster, without the driver's.
function Run:added_memory()
  collectgarbage()
  return clusters.memory() - math.floor(collectgarbage "count" * 1024) - (self.first_memory or 0)
end

function Run:log_allowance()
  return #self.cluster.nodes * LOG_BUDGET
end

-- The formula of docs/memory.md, which holds within 25 %. The metric counts the keys of primaries only.
function Run:check_memory_formula(line)
  local cluster <const>, nodes <const> = self.cluster, #self.cluster.nodes
  self:await_bound("formula", "memory after line " .. line.id, MEMORY_SECONDS, function()
    local data <const>, keys <const> = cluster:metric "data_bytes", nodes * cluster:metric "keys"
    return self:added_memory(), math.floor(1.25 * (1.2 * data + 20 * keys + nodes * 16 * MIB)) + self:log_allowance()
  end)
end

-- Returns by how much the journals have grown beyond what the line has changed, if that is known.
function Run:call(line)
  local before <const>, driver <const> = select(3, probe.written()), self.driver
  driver.changed_bytes = READS[line.verb] and 0 or math.huge
  driver:call_counted(line)
  if self.planted and READS[line.verb] then assert(self.planted:put(("k"):rep(2 * BYTES_PER_CALL), "")) end
  task.sleep "1ms"
  self.calls = self.calls + 1
  for _, text in pairs(line.args) do
    for size in text:gmatch "~(%d+)" do self.supplied = self.supplied + tonumber(size) end
  end
  return select(3, probe.written()) - before - #self.cluster.nodes * (2 * driver.changed_bytes + BYTES_PER_CALL)
end

-- Timers and jobs of earlier lines also write to the journals, in bursts. This waits for the end of a burst first.
function Run:call_when_quiet(line)
  for _ = 1, QUIET_WAITS_MAX do
    local before <const> = select(3, probe.written())
    task.sleep(QUIET_SECONDS)
    if select(3, probe.written()) == before then break end
  end
  return self:call(line)
end

function Run:run_line(line)
  local args <const> = line.args
  if line.verb == "septum" then
    args.spec = args.spec:gsub("shards=(%d+)", function(count) return "shards=" .. count * SHARD_FACTOR end)
  elseif REPEATED[line.verb] and args.value and not args.value:find "~" then
    args.value = args.value .. "~" .. self.value_size
  end
  local key <const> = args.septum and args.key
  for i = 1, REPEATED[line.verb] and REPETITIONS or 1 do
    if key and i > 1 then args.key = ("{%s%d}"):format(key:gsub("%p", ""), i) end
    -- Background work, such as a timer's, can coincide with a call, but not with its repetitions too.
    if self:call(line) > 0 and self:call_when_quiet(line) > 0 and self:call_when_quiet(line) > 0 then
      self:report(line.verb == "pipeline" and "journaled-pipeline" or "journaled-read",
        "line %d journals more than it changes: %s %s", line.id, line.verb, args.commands or "")
    end
  end
end

function Run:check_bytes_written()
  local bound <const>, disk <const>, store <const> =
    WRITES_PER_VALUE * self.supplied + BYTES_PER_CALL * self.calls, probe.written()
  assert(disk > 0 and store > 0, "the probe has not seen the nodes' writes")
  self:await_bound("disk-writes", "bytes written to disks", 0, function() return disk, #self.cluster.nodes * bound end)
  self:await_bound("store-writes", "bytes written to the store", 0, function() return store, bound end)
end

local function kind_of_file(path)
  return path:find "/journal/%x+%.log$" and "journal" or path:find "/backup%.spool$" and "spool" or "disk"
end

function Run:check_directory(node)
  for kind, bound in pairs(FILES_AT_REST) do
    self:await_bound(kind, "the data directory of " .. node.name, DISK_SECONDS, function()
      local total = 0
      for path, size in pairs((clusters.files(node.data))) do
        if kind_of_file(path) == kind then total = total + size end
      end
      return total, bound
    end)
  end
end

local function find_value(bytes)
  local name <const> = bytes:match "(%a%d[%w!]*~)%1%1"
  if name or not bytes:find("\x28\xb5\x2f\xfd", 1, true) then return name end
  return find_value(probe.decompress_frames(bytes))
end

function Run:check_full_backup()
  local older <const> = clusters.files(self.cluster.store)
  assert(self.cluster.nodes[1].mycel:backup_now { full = true })
  for path in pairs((clusters.files(self.cluster.store))) do
    local file <close> = (not older[path] or path:find "%.store/t/") and io.open(path, "rb") or nil
    local name <const> = file and find_value(file:read "a")
    if name then self:report("backup", "a new full backup has the value %s in %s", name, path:match "%.store/(.*)") end
  end
end

-- Leaks memory, and leaves files and a septum that the deletion does not know. Run:call() also writes to that septum.
function Run:plant_errors()
  local node <const> = self.cluster.nodes[1]
  self.planted = assert(node.mycel:septum("planted", "kind=durable shards=1 compression=zstd"))
  assert(self.planted:put("k", ("v0~"):rep(1000)))
  probe.set_ballast(300 * MIB)
  for _, directory in ipairs { node.data, self.cluster.store } do
    assert(assert(io.open(directory .. "/planted", "wb")):write(("x"):rep(8 * MIB))):close()
  end
end

return function(settings)
  local lines <const>, inventory <const> = program.generate(settings)
  local cluster <const> = clusters.open(settings)
  local self <const> = setmetatable({
    cluster = cluster, driver = program.new_driver(cluster, 0.01, function() end), findings = {}, reported = {},
    figures = {}, calls = 0, supplied = 0, value_size = math.tointeger(settings.value_size),
  }, Run)
  self.first_memory = self:added_memory()
  if settings.plant then self:plant_errors() end
  for i, line in ipairs(lines) do
    self:run_line(line)
    if i % LINES_PER_MEMORY_CHECK == 0 then self:check_memory_formula(line) end
  end
  self:check_bytes_written()

  self.driver.results = {}
  deletion.run(self.driver, inventory, settings.deletes_containers, program.random(math.tointeger(settings.seed)))
  self:await_bound("memory", "memory after the deletion", MEMORY_SECONDS,
    function() return self:added_memory(), #cluster.nodes * MEMORY_AT_REST + self:log_allowance() end)
  for _, node in ipairs(cluster.nodes) do self:check_directory(node) end
  self:await_bound("store", "the object store", STORE_SECONDS,
    function() return select(2, clusters.files(cluster.store)), STORE_AT_REST end)
  self:check_full_backup()
  return { findings = self.findings, figures = self.figures, supplied = self.supplied }
end
