-- The client of scripts/bench/steady for workloads that do not use Redis. Prints the operations per second.
-- Arguments: WORKLOAD SECONDS PULSE_SOCKET NATS_ADDRESS

package.path = "./?.lua;" .. package.path

local loop <const> = require "mycorrizal.io.loop"
local steady <const> = require "spec.support.steady"

local BATCH <const>, ITEMS <const>, SIZE <const> = 5000, 10000, 100

local name <const>, seconds <const>, socket <const>, nats <const> = ...
local load <const> = steady.open(name, socket, nats, ITEMS, SIZE)
local began_ms <const>, operations = loop.now_ms(), 0
repeat
  load.run(BATCH)
  operations = operations + BATCH
until loop.now_ms() - began_ms >= tonumber(seconds) * 1000
print(math.floor(operations * 1000 / (loop.now_ms() - began_ms)))
load.delete()
