-- Restores the REPL's connection after its node has restarted.

local clients <const> = require "pulse.client"
local task <const> = require "mycorrizal.task"
local texts <const> = require "mycorrizal.text"

local M <const> = {}

local LIMIT <const> = "30s"
local READY_LIMIT <const> = "5s"
local RETRY_EVERY <const> = "100ms"

-- Returns a client and its node's greeting.
local function connect(address)
  while true do
    local client, message, code = clients.connect(address)
    local hello
    if client then hello, message, code = client:request({ op = "hello" }) end
    if hello then return client, hello end
    if client then client:close() end
    if code == "EDENIED" then return nil, message end
    task.sleep(RETRY_EVERY)
  end
end

-- A node accepts connections before it has loaded its data. Older nodes do not report their readiness.
local function wait_until_ready(client)
  while (client:request({ op = "hello" }) or {}).ready == false do task.sleep(RETRY_EVERY) end
end

local function note(format, ...)
  io.stderr:write(texts.printable(format:format(...)), "\n")
end

--- Connects to the same node again, and reports the outcome on stderr.
---@param to pulse.targets
---@param node { name: string, cluster: string } The greeting of the previous connection.
---@return boolean connected
function M.run(to, node)
  local address = to.client.address
  note("the connection to %s was lost; reconnecting (press Ctrl-C to cancel)", node.name)
  local client, hello, code = task.deadline(LIMIT, connect, address)
  if not client then
    local reason = code == "ETIMEDOUT" and "no response within " .. LIMIT or hello
    note("cannot reconnect to %s at %s: %s", node.name, address, reason)
    return false
  end
  if hello.name ~= node.name or hello.cluster ~= node.cluster then
    client:close()
    note("cannot reconnect to %s: a different node, %s/%s, now listens at %s; start pulse again to use that node",
      node.name, tostring(hello.cluster), tostring(hello.name), address)
    return false
  end
  to:replace(client)
  task.deadline(READY_LIMIT, wait_until_ready, client) -- A node that stays unready can still be inspected.
  note("reconnected to %s; the variables, locks and subscriptions of the previous session are gone", node.name)
  return true
end

return M
