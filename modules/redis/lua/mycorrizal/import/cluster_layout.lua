-- Reads which master of a Redis Cluster serves which hash slots, from CLUSTER NODES.

local fatal_error <const> = require "mycorrizal.import.fatal_error"

local M <const> = {}

---@class myco.import.master
---@field id string
---@field host string Empty if the node does not know its own address.
---@field hostname string? The name that the node announces.
---@field port integer
---@field slots string such as " 0-99 200"
---@field is_myself boolean Whether it is the node that was asked.

local function raise(problem)
  fatal_error.raise(problem .. ". Wait until the cluster is stable, and import again. Use --replace if keys were "
    .. "already copied", "ECANCELED")
end

--- Returns the masters that have slots, as `source` sees them. Raises a fatal error during a slot migration.
---@param source myco.import.source
---@return myco.import.master[]
function M.read(source)
  local masters <const> = {}
  for line in source:call(0, "CLUSTER", "NODES"):gmatch "[^\r\n]+" do
    local id, host, port, extra, flags, slots = line:match "^(%x+) ([^@ ]*):(%d+)(%S*) (%S+) %S+ %S+ %S+ %S+ %S+(.*)"
    if not id then fatal_error.raise("cannot parse the reply to CLUSTER NODES: " .. line, "EPROTO") end
    local moving_slot <const> = slots:match "%[(%d+)"
    if moving_slot then raise(("slot %s of the Redis Cluster is being migrated"):format(moving_slot)) end
    if slots:find "%d" then
      masters[#masters + 1] = {
        id = id, host = host, hostname = extra:match "^[^,]*,([^,]+)", port = tonumber(port), slots = slots,
        is_myself = flags:find "myself" ~= nil,
      }
    end
  end
  if not masters[1] then raise "the Redis Cluster has no assigned slots" end
  table.sort(masters, function(a, b) return a.id < b.id end)
  return masters
end

--- Raises a fatal error unless `source` still sees this layout.
---@param source myco.import.source
---@param masters myco.import.master[]
function M.check(source, masters)
  local current <const> = M.read(source)
  for i = 1, math.max(#current, #masters) do
    if not (current[i] and masters[i] and current[i].id == masters[i].id and current[i].slots == masters[i].slots) then
      raise(("%s reports that slots have moved to another master (slot migration or failover)"):format(source.address))
    end
  end
end

--- Sets owners[slot] to `owner` for each slot of a master.
---@param master myco.import.master
---@param owners table<integer, any>
---@param owner any
function M.assign_slots(master, owners, owner)
  for first, last in master.slots:gmatch "(%d+)%-?(%d*)" do
    for slot = tonumber(first), tonumber(last) or tonumber(first) do owners[slot] = owner end
  end
end

return M
