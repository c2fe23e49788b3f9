-- Judges the log of a command that succeeded, for scripts that run tests of their own: lua5.4 judge.lua LOG [FORMAT]
-- Prints the skipped tests, so that scripts/test counts them. The exit status is 1 if the log does not prove success.

local results <const> = require "scripts.suite.results"

local log <close> = assert(io.open(arg[1]))
local counts <const>, problems <const>, skips <const> = results.count({ format = arg[2], status = 0 }, log:read "a")
for _, skip in ipairs(skips) do print("1..0 # SKIP " .. skip) end
for _, problem in ipairs(problems) do print("# " .. problem) end
os.exit(counts.failed == 0)
