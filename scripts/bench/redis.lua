-- Runs the chosen sections of scripts/bench/redis: redis.lua [ROUNDS] [SECTION…]

package.path = "./?.lua;scripts/bench/?.lua;" .. package.path

local bulk <const> = require "redis_bulk"
local expiry <const> = require "redis_expiry"
local memory <const> = require "redis_memory"
local report <const> = require "redis_report"
local throughput <const> = require "redis_throughput"

local SECTIONS <const> = {
  -- The goals of getset are close to its results, so it needs more rounds.
  { name = "getset", run = throughput.getset, rounds = 21 },
  { name = "commands", run = throughput.commands, rounds = 5 },
  { name = "strings", run = throughput.strings, rounds = 5 },
  { name = "durable", run = throughput.durable, rounds = 5 },
  { name = "bulk", run = bulk.run, rounds = 5 },
  { name = "expiry", run = expiry.run, rounds = 3 },
  { name = "memory", run = memory.run, rounds = 3 },
}

local by_name, chosen, rounds = {}, {}, nil
for _, section in ipairs(SECTIONS) do by_name[section.name] = section end
for _, word in ipairs(arg) do
  if word:find "^[1-9]%d*$" then
    rounds = tonumber(word)
  elseif by_name[word] then
    chosen[#chosen + 1] = by_name[word]
  else
    io.stderr:write(("redis: '%s' is not a section or a number of rounds; see --help\n"):format(word))
    os.exit(2)
  end
end

io.stdout:setvbuf "line"
for _, section in ipairs(chosen[1] and chosen or SECTIONS) do section.run(rounds or section.rounds) end
print(("\n%d goals met, %d missed"):format(report.met, report.missed))
os.exit(report.missed == 0 and 0 or 3)
