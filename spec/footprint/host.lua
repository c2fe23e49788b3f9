-- Runs one scenario in a process that subject.lua has started, and prints the result as JSON:
--
--     PREFIX/bin/mycorrizal lua spec/footprint/host.lua SCENARIO SETTINGS
--
-- Every release must be able to run this file, the scenarios, and what they require.

package.path = "./?.lua;" .. package.path

local json <const> = require "mycorrizal.json"

local scenario <const>, settings <const> = ...
io.stdout:write(json.encode(require("spec.footprint." .. scenario)(json.decode(settings))), "\n"):flush()
os.exit(true) -- The directory is discarded, so the nodes need not stop.
