-- Tests the replies of the Redis command MOVE when a database becomes unavailable during the move.

local NOW_MS <const> = 1000000
local UNAVAILABLE <const> = { nil, "no primary", "EUNAVAILABLE" }
local FOUND <const> = { "*3\r\n*1\r\n:7\r\n:" .. NOW_MS .. "\r\n$1\r\nv\r\n" }
local COPIED <const> = { "*2\r\n+OK\r\n:" .. NOW_MS .. "\r\n", 8 }
local DELETED <const> = { "*1\r\n:1\r\n" }

--- Runs MOVE against mock databases that return these results in order, and are unavailable afterwards.
local function move(results)
  local modules <const> = {
    ["mycorrizal.core"] = { redis_swapped = function() return false end },
    ["mycorrizal.io.loop"] = { now_ms = function() return 0 end, wall_ms = function() return NOW_MS end },
    ["redis.reply"] = dofile "modules/redis/reply.lua",
    ["redis.databases"] = {
      parse_index = tonumber,
      find_septum = function() return {} end,
      transact = function() return table.unpack(table.remove(results, 1) or UNAVAILABLE, 1, 3) end,
    },
  }
  local environment <const> = setmetatable({ require = function(name) return modules[name] or require(name) end },
    { __index = _G })
  modules["redis.script_storage"] = assert(loadfile("modules/redis/script_storage.lua", "t", environment))()
  local commands <const> = assert(loadfile("modules/redis/move.lua", "t", environment))().commands
  return commands.move({ septa = { 0, 1 }, timeout_ms = 1000 }, { database = 0, writes = 3 }, "k", "1")
end

describe("Redis MOVE, when a database becomes unavailable,", function()
  it("replies LOADING if it has written nothing", function()
    assert.matches("^%-LOADING ", move { FOUND })
  end)

  it("replies ERR, not LOADING, if it has written the key to the destination and deleted it again", function()
    assert.matches("^%-ERR MOVE has deleted its copy", move { FOUND, COPIED, UNAVAILABLE, DELETED })
  end)

  it("reports that the key was copied if it fails after the copy, even if the key seems to have expired", function()
    assert.matches("^%-ERR MOVE copied the key", move { FOUND, COPIED })
  end)
end)
