-- The longest wait of a client during a snapshot and a copy of one shard. Run by scripts/bench/pauses in the top
-- directory: pauses.lua MIB VALUE_SIZE MIB_PER_S [DIRECTORY]

package.path = "./?.lua;" .. package.path

local cluster_module <const> = require "spec.support.cluster"
local helper <const> = require "spec.support.helper"
local resp <const> = require "spec.support.resp"
local task <const> = require "mycorrizal.task"
local uv <const> = require "luv"

local SIZE <const>, VALUE_SIZE <const>, RATE <const> = tonumber(arg[1]) << 20, tonumber(arg[2]), tonumber(arg[3]) << 20
local KEYS <const>, BATCH <const> = SIZE // VALUE_SIZE, math.max(1, (256 << 10) // VALUE_SIZE)
local VALUE <const> = ("$%d\r\n%s\r\n"):format(VALUE_SIZE, ("v"):rep(VALUE_SIZE))
local WAIT_GOAL_MS <const>, MEMORY_GOAL <const> = 100, 32e6
local PHASE_S <const> = 300

local cluster <const> = cluster_module.new({ "a", "b" }, { args = { "--lease", "3s" } })
local replica_folder <const> = arg[4] and assert(uv.fs_mkdtemp(arg[4] .. "/pauses-XXXXXX"))
local _ <close> = setmetatable({}, { __close = function()
  cluster:close()
  if replica_folder then helper.remove(replica_folder) end
end })
if replica_folder then cluster.nodes.b.data = replica_folder .. "/b.myco" end
local address <const> = "127.0.0.1:" .. cluster_module.free_ports(1)[1]

local function now_ms() return uv.hrtime() / 1e6 end

local function memory_of(name)
  local process <const> = cluster.nodes[name].process
  local file <close> = process and assert(io.open(("/proc/%d/status"):format(process.pid)))
  return file and tonumber(file:read("a"):match "RssAnon:%s*(%d+)") * 1024 or 0
end

local function write_batch(client, first)
  local parts = { ("*%d\r\n$4\r\nMSET\r\n"):format(1 + 2 * BATCH) }
  for i = 1, BATCH do parts[2 * i], parts[2 * i + 1] = ("$10\r\n%010d\r\n"):format((first + i) % KEYS), VALUE end
  client:send(table.concat(parts))
  local reply <const> = client:read()
  assert(reply == "+OK", reply)
end

-- Returns the inode of the node's largest snapshot, which changes when the snapshot is replaced, and its size.
local function snapshot_of(name)
  local directory <const>, inode, size = cluster.nodes[name].data .. "/journal/", nil, 0
  for file in uv.fs_scandir_next, assert(uv.fs_scandir(directory)) do
    local stat <const> = file:find "%.snap$" and uv.fs_stat(directory .. file)
    if stat and stat.size > size then inode, size = stat.ino, stat.size end
  end
  return inode, size
end

-- Writes until is_done() has been true for two seconds, which covers the deletion of old files.
local function measure(is_done)
  local result <const> = { longest_ms = 0, long_count = 0, written = 0, peak = { a = 0, b = 0 } }
  local began_ms <const>, running = now_ms(), true
  local writer <const> = task.spawn(function()
    local client <const> = resp.connect(address)
    while running do
      if result.written > (now_ms() - began_ms) / 1000 * RATE then task.sleep "1ms" else
        write_batch(client, math.random(KEYS))
        result.written = result.written + BATCH * VALUE_SIZE
      end
    end
    client:close()
    return true
  end)
  local prober <const> = task.spawn(function()
    local client <const> = resp.connect(address)
    while running do
      local sent_ms <const> = now_ms()
      assert(client:ask("SET", "probe", "1") == "+OK")
      local waited_ms <const> = now_ms() - sent_ms
      result.longest_ms = math.max(result.longest_ms, waited_ms)
      if waited_ms > WAIT_GOAL_MS then result.long_count = result.long_count + 1 end
      for name, peak in pairs(result.peak) do result.peak[name] = math.max(peak, memory_of(name)) end
      task.sleep "5ms"
    end
    client:close()
    return true
  end)
  helper.wait_until("the end of the phase", PHASE_S, is_done, "500ms")
  task.sleep "2s"
  running, result.seconds = false, (now_ms() - began_ms) / 1000
  assert(writer:join())
  assert(prober:join())
  return result
end

-- The data's memory is read afterwards, because the kernel gives the table's index huge pages over several minutes.
local function report(what, result)
  task.sleep "3s" -- The nodes return freed buffers to the operating system.
  local extra <const> = { a = result.peak.a - memory_of "a", b = result.peak.b - memory_of "b" }
  print(("%-8s %5.1f s at %3.0f MiB/s: longest wait %4.0f ms, %d over %d ms; beyond the data: a %.0f MB, b %.0f MB")
    :format(what, result.seconds, result.written / result.seconds / 2 ^ 20, result.longest_ms, result.long_count,
      WAIT_GOAL_MS, extra.a / 1e6, extra.b / 1e6))
  return result.longest_ms <= WAIT_GOAL_MS and math.max(extra.a, extra.b) <= MEMORY_GOAL
end

local config <const> = helper.write(cluster.folder .. "/a.lua",
  ('return { modules = { { "redis", listen = %q } } }'):format(address))
cluster:start({ "a" }, { expect = 1, args = { "--lease", "3s", "--config", config } })
local filler <const> = helper.wait_until("the Redis listener", 30, function()
  return select(2, xpcall(resp.connect, function() end, address))
end)
for first = 0, KEYS - 1, BATCH do write_batch(filler, first) end
filler:close()

-- The snapshot that is being written may be of a part of the data, so this waits for a complete one.
local before <const> = snapshot_of "a"
local is_good = report("snapshot", measure(function()
  local inode, size = snapshot_of "a"
  return inode ~= before and size >= SIZE
end))

-- The control shows what the machine adds. The next snapshot is due only after half of the data was overwritten.
local control_ms <const> = now_ms() + SIZE / 3 / RATE * 1000
report("control", measure(function() return now_ms() > control_ms end))

is_good = report("copy", measure(function()
  if not cluster.nodes.b.process then cluster:spawn "b" end
  return cluster.nodes.b.process.out ~= "" and select(2, snapshot_of "b") >= SIZE
end)) and is_good
return is_good and 0 or 3
