-- Collects the keyspace notifications of databases 0 and 1 of one server.

local resp <const> = require "spec.support.resp"

local M <const> = {}

local MARK <const> = "SELECT 0\r\nSET mark 1\r\nDEL mark\r\nSELECT 1\r\nSET mark 1\r\nDEL mark\r\n"

local Listener <const> = {}
Listener.__index = Listener

function M.listen(address)
  local self <const> = setmetatable({ writer = resp.connect(address), subscriber = resp.connect(address) }, Listener)
  assert(self.writer:ask("config", "set", "notify-keyspace-events", "EA") == "+OK")
  self.subscriber:ask("psubscribe", "__keyevent@[01]__:*")
  return self
end

--- Returns the notifications since the last call as text. They are grouped by database, because only the
--- notifications of one database are ordered.
function Listener:take()
  local events, marks = { ["0"] = "", ["1"] = "" }, 0
  self.writer:send(MARK)
  for _ in MARK:gmatch "\n" do self.writer:read() end
  while marks < 4 do
    local database <const>, event <const>, key <const> = self.subscriber:read():match '@(%d)__:(%S+)" "(.*)"]$'
    if key == "mark" then
      marks = marks + 1
    else
      events[database] = ("%s %s(%s)"):format(events[database], event, key)
    end
  end
  return ("0:%s 1:%s"):format(events["0"], events["1"])
end

function Listener:close()
  self.writer:close()
  self.subscriber:close()
end

return M
