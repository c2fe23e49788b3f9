-- Applies a policy for other_lua.c. `join ADDRESS` joins the running host, and expects a refusal. `open DIRECTORY`
-- opens the data of the stopped host, and expects success.
local myco = require "mycorrizal"
local declare = require "mycorrizal.node.apply_config"

local joins = arg[1] == "join"
local node = assert(myco.open(joins and { name = "guest", client = true, join = arg[2] }
  or { name = "host", data = arg[2] }))
assert(node:ready())
local version, message, code = node.nodosum:apply_policy("queue", "mine", (declare.built_in_policy "queue/least-busy"))
if joins then
  assert(code == "ENOTSUP" and message:find "host cannot run it", message)
else
  assert(version, message)
end
assert(node:close())
