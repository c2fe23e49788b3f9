-- The functions of probe.c, in a process that subject.lua has started.

---@class footprint.probe
---@field written fun(): integer, integer, integer The bytes written to data directories, to stores, and to the
--- journals' logs alone. Preallocation does not count.
---@field set_disk_full fun(is_full: boolean)
---@field set_time_step fun(ms: integer) Delays timers to multiples of this duration, which makes long waits cheaper.
---@field set_ballast fun(bytes: integer) Holds this much resident memory.
---@field decompress_frames fun(bytes: string): string The contents of all zstd frames that begin within the bytes.
---@field start_counting fun() Under callgrind, counts instructions from zero.
---@field dump_counts fun()
---@field stop_counting fun()
return assert(package.loadlib(assert(os.getenv "FOOTPRINT_PROBE"), "luaopen_probe"))()
