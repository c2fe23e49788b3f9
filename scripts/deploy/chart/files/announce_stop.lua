-- A pulse script that advertises, for some seconds, that this node is about to stop. It prints "all" if all running
-- nodes did so, and otherwise "some". A cluster that stops as a whole must not drain, or one node would get all data.
-- luacheck: read globals node

local task <const> = require "mycorrizal.task"

local SERVICE <const> = "mycorrizal-stopping"
local CHECKS_PER_SECOND <const> = 5

local function count_running()
  local count = 0
  for _, member in ipairs(assert(node.nodosum:members())) do
    if member.state == "alive" or member.state == "suspect" then count = count + 1 end
  end
  return count
end

local _ <close> = assert(node.hypha:advertise(SERVICE, { address = node.listen }))
local all_stop = false
for _ = 0, tonumber((...)) * CHECKS_PER_SECOND do
  task.sleep(1 / CHECKS_PER_SECOND)
  all_stop = all_stop or #assert(node.hypha:services(SERVICE)) >= count_running()
end
print(all_stop and "all" or "some")
