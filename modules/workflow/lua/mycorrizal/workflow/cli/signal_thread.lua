-- The thread that receives the stop signals of `mycorrizal workflow run`, because a step may block the main thread.
--
--     receives   the workflow's name, to start watching; false, to exit
--     sends      "ready" once it watches; "stop" for the first signal

local loop <const> = require "mycorrizal.io.loop"
local platform <const> = require "mycorrizal.io.platform"
local uv <const> = require "luv"

-- A program such as timeout(1) signals both its child and the process group. That is a single request.
local DUPLICATE_MS_MAX <const> = 100

return function(_, send, finish)
  local name, stop_watching, first_ms
  local function on_signal(signal)
    if not first_ms then
      first_ms = loop.now_ms()
      return send "stop"
    end
    if loop.now_ms() - first_ms < DUPLICATE_MS_MAX then return end
    stop_watching() -- The signal now terminates the process.
    io.stderr:write(("mycorrizal: error: a second signal ended the workflow %s before it had stopped; its in-flight "
      .. "records will be read again at the next start\n"):format(name))
    uv.kill(uv.os_getpid(), signal)
  end
  return function(message)
    if not message then return finish() end
    name, stop_watching = message, platform.watch_signals({ sigint = true, sigterm = true }, on_signal)
    send "ready"
  end
end
