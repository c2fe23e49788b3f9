-- Detects errant transactions: those that a MariaDB replica logged of its own before it was promoted. The server
-- resumes after a position's last transaction, and so omits everything that precedes it in its own log.
--
-- A position therefore lists the last known transaction of each domain and server, in the format of the variable
-- gtid_binlog_state, such as "0-1-57,0-2-9". A new server's log must have no others before that position.

local gtid <const> = require "connectors.mysql-changes.gtid"

local M <const> = {}

local HEADER_SIZE <const>, TYPE_OFFSET <const> = 19, 4
local HEARTBEAT_EVENT <const>, GTID_LIST_EVENT <const> = 27, 163
local GTID_COUNT_MASK <const> = (1 << 28) - 1

---@alias connectors.binlog.origins table<string, integer> The last sequence number for each "DOMAIN-SERVER".

---@param origins connectors.binlog.origins
---@param domain integer|string
---@param server integer|string
---@param sequence integer
function M.add(origins, domain, server, sequence)
  local origin <const> = ("%s-%s"):format(domain, server)
  origins[origin] = math.max(origins[origin] or 0, sequence)
end

---@param text string
---@return connectors.binlog.origins
function M.parse(text)
  local origins <const> = {}
  for domain, server, sequence in text:gmatch "(%d+)%-(%d+)%-(%d+)" do
    M.add(origins, domain, server, tonumber(sequence))
  end
  return origins
end

---@param origins connectors.binlog.origins
---@return string? text It is nil if there are none, as in MySQL.
function M.format(origins)
  local entries <const> = {}
  for origin, sequence in pairs(origins) do entries[#entries + 1] = ("%s-%d"):format(origin, sequence) end
  table.sort(entries)
  return entries[1] and table.concat(entries, ",")
end

-- Adds the transactions of a GTID list event to `omitted`, and removes the domains that it completes from `pending`.
local function read_gtid_list(event, pending, omitted)
  local count, offset = ("<I4"):unpack(event, HEADER_SIZE + 1)
  local completed <const> = {}
  for _ = 1, count & GTID_COUNT_MASK do
    local domain, server, sequence
    domain, server, sequence, offset = ("<I4I4i8"):unpack(event, offset)
    local last <const> = pending[tostring(domain)]
    if last then M.add(omitted, domain, server, sequence) end
    if last and last.server == server and sequence >= last[1][2] then completed[tostring(domain)] = true end
  end
  for domain in pairs(completed) do pending[domain] = nil end
end

--- Returns the unknown transactions that the server omits when it resumes at a position, or nil. The server sends a
--- list of the transactions that it has passed at the start of a log file, and when it reaches a domain's position.
---@param position connectors.binlog.position
---@param next_events fun(): string Returns the next events of a stream from that position, each after its size.
---@return string?
function M.find_errant(position, next_events)
  local pending, omitted <const> = gtid.parse(position.gtid), {}
  while next(pending) do
    local events <const>, offset = next_events(), 1
    while offset <= #events do
      local event
      event, offset = ("<s4"):unpack(events, offset)
      if event:byte(TYPE_OFFSET + 1) == GTID_LIST_EVENT then read_gtid_list(event, pending, omitted) end
      if event:byte(TYPE_OFFSET + 1) == HEARTBEAT_EVENT then pending = {} end -- The log ends here.
    end
  end
  for origin, sequence in pairs(M.parse(position.origins or position.gtid)) do
    if omitted[origin] and omitted[origin] <= sequence then omitted[origin] = nil end
  end
  return M.format(omitted)
end

return M
