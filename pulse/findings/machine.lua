-- Rules of `pulse doctor` for a node's machine: clock, CPU, disk space, memory and open files.

local text <const> = require "mycorrizal.text"

---@type pulse.rules
local M <const> = { node = {}, cluster = {} }

local CLOCK_SKEW_MAX_MS <const> = 500
local LUA_FAILURE_RECENT_MS <const> = 10 * 60 * 1000
local MEMORY_WARNING_FRACTION <const> = 0.65
local DISK_FREE_MIN <const>, DISK_FRACTION_MIN <const> = 1 << 30, 0.1
local OPEN_FILES_FRACTION_MAX <const> = 0.8
local OPEN_FILE_LIMIT_MIN <const> = 4096
local SCRUB_AGE_MAX_S <const> = 7 * 86400
local SCRUB_BYTES_PER_S <const> = 512 * 1024

local function format_bytes(count) return text.show_count(count, 1024) .. "B" end

function M.node.clock_skew(report, node, facts)
  local skew_ms = node.clock_ms and node.clock_ms - facts.clock_ms
  if not skew_ms or math.abs(skew_ms) - node.doubt_ms < CLOCK_SKEW_MAX_MS then return end
  report("warning", ("the node's clock is %s %s the other nodes"):format(
    text.show_duration(math.abs(skew_ms)), skew_ms > 0 and "ahead of" or "behind"),
    "synchronize the clocks, for example with chrony: TTLs, cron and object store signatures depend on them")
end

function M.node.clock_ignored(report, node)
  local ahead_ms = node.checkup and node.checkup.status.wall_clock_ahead_ms or 0
  if ahead_ms == 0 then return end
  report("warning", ("the node's clock is %s %s the cluster's time, and is ignored"):format(
    text.show_duration(math.abs(ahead_ms)), ahead_ms > 0 and "ahead of" or "behind"),
    "correct the wrong clocks: the cluster follows what most voters have shown for 30 seconds")
end

function M.node.time_ahead(report, node)
  local ahead_ms = node.checkup and node.checkup.status.time_ahead_ms or 0
  if ahead_ms == 0 then return end
  report("problem", ("the cluster's time is %s ahead of the wall clocks, so absolute deadlines pass early")
    :format(text.show_duration(ahead_ms)), "once all wall clocks are right, run on this node: pulse clock reset")
end

function M.node.event_loop_lag(report, node)
  if not node.checkup or not node.checkup.status.slow then return end
  report("problem", ("the node's event loop lags by %d ms (p99), so it leaves leader roles to any other node")
    :format(node.checkup.status.lag_p99_ms),
    "give the node more CPU, or shorten the host program's callbacks; `pulse top` shows the lag")
end

function M.node.disk_space(report, node)
  local free_bytes, total_bytes = node.checkup and node.checkup.disk_free, node.checkup and node.checkup.disk_total
  if not free_bytes or free_bytes >= DISK_FREE_MIN or free_bytes >= total_bytes * DISK_FRACTION_MIN then return end
  report(free_bytes < DISK_FREE_MIN // 10 and "problem" or "warning",
    ("the node's disk has %s free of %s"):format(format_bytes(free_bytes), format_bytes(total_bytes)),
    "free some disk space: a node with a full disk rejects writes")
end

function M.node.disk_below_reserve(report, node)
  local metrics = node.checkup and node.checkup.metrics or {}
  if metrics.mycorrizal_disk_below_reserve ~= 1 then return end
  report("problem", "the node's free disk space is below disk_reserve, so it rejects new messages of streams",
    "free some disk space, or enlarge the volume")
end

function M.node.scrub_overdue(report, node)
  local metrics = node.checkup and node.checkup.metrics or {}
  local age_s <const> = metrics.mycorrizal_scrub_age_seconds
  if not age_s or age_s < SCRUB_AGE_MAX_S + metrics.mycorrizal_stream_file_bytes // SCRUB_BYTES_PER_S then return end
  report("warning", ("the node has not verified all its files for %s"):format(text.show_duration(age_s * 1000)),
    "run `pulse scrub` on that node")
end

function M.node.scrub_unrepaired(report, node)
  local metrics = node.checkup and node.checkup.metrics or {}
  local count <const> = metrics.mycorrizal_scrub_unrepaired_files or 0
  if count == 0 then return end
  report("problem", ("%d files of the node's journal or consensus log are damaged"):format(count),
    "do not restart the node until it has replaced them, which needs free disk space. Its log names the files")
end

function M.node.data_files_lost(report, node)
  local metrics = node.checkup and node.checkup.metrics or {}
  if metrics.mycorrizal_data_files_lost ~= 1 then return end
  report("problem", "the node's journal or consensus log was deleted or replaced, so its writes are not durable",
    "restart only this node, and stop it with SIGTERM so that it first hands its data over to other nodes. If it is "
      .. "the only node, first add a node to receive the data")
end

function M.node.stream_files_lost(report, node)
  local metrics = node.checkup and node.checkup.metrics or {}
  local lost_count = metrics.mycorrizal_stream_files_lost or 0
  if lost_count == 0 then return end
  report("problem", ("a stream has lost messages: no node or backup has %d of its segment files"):format(lost_count),
    "search the node's log for \"messages of a stream are lost\", which names the stream, the messages and the file. "
      .. "Put the file back on any replica. A node that has rejoined may have it in its old directory, "
      .. "DATA.damaged-TIME/streams. To discard those messages instead, run "
      .. "pulse -e 'cytoplasm:stream(\"STREAM\"):purge { partition = N, first = FIRST, last = LAST }'")
end

function M.node.stream_files_stranded(report, node)
  local metrics = node.checkup and node.checkup.metrics or {}
  local count = metrics.mycorrizal_stream_files_stranded or 0
  if count == 0 then return end
  report("problem", ("a stream has unavailable messages: only an unreachable node may have %d of its segment files")
    :format(count),
    "search the node's log for \"messages of a stream are unavailable\", which names the stream and that node. "
      .. "Start the node. If it is gone for good, run pulse remove NODE --force")
end

function M.node.memory_limit(report, node)
  local metrics = node.checkup and node.checkup.metrics or {}
  local used_bytes, limit_bytes = metrics.mycorrizal_memory_used_bytes, metrics.mycorrizal_memory_limit_bytes
  if not limit_bytes or limit_bytes == 0 then return end
  local is_full = metrics.mycorrizal_memory_full == 1
  if not is_full and used_bytes < limit_bytes * MEMORY_WARNING_FRACTION then return end
  local usage_text = ("the node uses %s of its memory limit of %s"):format(format_bytes(used_bytes),
    format_bytes(limit_bytes))
  report(is_full and "problem" or "warning", is_full and usage_text .. ", and rejects writes" or usage_text,
    "delete data, add nodes or raise --memory: caches start to evict at 70 % of the limit, and other writes fail at 75 "
      .. "%")
end

local function is_recent(ago_ms) return ago_ms and ago_ms < LUA_FAILURE_RECENT_MS end

function M.node.lua_memory(report, node)
  local lua <const> = node.checkup and node.checkup.lua
  if not lua or not is_recent(lua.out_of_memory_ago_ms) then return end
  local advice <const> = 'search the node\'s log for "not enough memory", and make that code retain less data'
  if lua.is_full then
    report("problem", ("the node's Lua code uses %s of its %s, so its handlers fail")
      :format(format_bytes(lua.memory), format_bytes(lua.memory_max)), advice
      .. ". A restart releases the memory, except for what a script's stop() returns as its state")
  else
    report("warning", ("the node's Lua code ran out of memory %d s ago"):format(lua.out_of_memory_ago_ms // 1000),
      advice)
  end
end

function M.node.lua_time(report, node)
  local lua <const> = node.checkup and node.checkup.lua
  if not lua or not is_recent(lua.aborted_ago_ms) then return end
  report("warning", ("Lua code blocked the event loop, and was aborted %d s ago"):format(lua.aborted_ago_ms // 1000),
    'search the node\'s log for "blocked the event loop", which has the traceback, and correct that code')
end

function M.node.open_files(report, node)
  local files_open, files_max = node.checkup and node.checkup.files_open, node.checkup and node.checkup.files_max
  if not files_max then return end
  local advice <const> = "raise the limit to 65536 (ulimit -n, or LimitNOFILE= for systemd), and restart the node"
  if files_open > files_max * OPEN_FILES_FRACTION_MAX then
    report("problem", ("the node uses %d of %d file descriptors"):format(files_open, files_max), advice)
  elseif files_max < OPEN_FILE_LIMIT_MIN then
    report("warning", ("the node can open only %d files and connections"):format(files_max), advice)
  end
end

return M
