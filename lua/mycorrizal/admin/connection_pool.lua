-- Connections of a node to the admin servers of the others. Who looks at the cluster does so again a moment later: one
-- that was hung up waits for that, and is the next one's who asks on behalf of the same person. So a look costs a
-- request and an answer, and not also what it takes to connect.

local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

local WAIT_MS <const> = 5000
local EACH_MAX <const> = 4 -- that wait, to one member: it has places for some sixty

---@class myco.kept those of a node
---@field private node myco.node
---@field private waiting myco.kept.line[] the oldest first
local Kept <const> = {}
Kept.__index = Kept

---@class myco.kept.line
---@field client pulse.client
---@field hello table
---@field to string id of the member
---@field behalf string of whom
---@field stop fun()

---@class myco.kept.lent : pulse.client to one who asks, until they close it
---@field private kept myco.kept
---@field private line myco.kept.line
---@field private is_back boolean?
local Lent <const> = {}

function Lent:__index(name)
  if name == "ended" then return self.line.client.ended end
  return Lent[name]
end

local function forget(self, line)
  for i, other in ipairs(self.waiting) do
    if other == line then table.remove(self.waiting, i) end
  end
  line.stop()
end

local function hang_up(self, line)
  forget(self, line)
  line.client:close()
end

local function take(self, to, behalf)
  for i = #self.waiting, 1, -1 do
    local line = self.waiting[i]
    if line.to == to and line.behalf == behalf then
      forget(self, line)
      if not line.client.ended then return line end
    end
  end
end

local function make_room(self, to)
  local count = 0
  for i = #self.waiting, 1, -1 do
    count = count + (self.waiting[i].to == to and 1 or 0)
    if count >= EACH_MAX and self.waiting[i].to == to then hang_up(self, self.waiting[i]) end
  end
end

-- One that still waits for an answer ends: so does what was asked.
local function put(self, line)
  if self.is_closed or not line.client:is_idle() then return line.client:close() end
  make_room(self, line.to)
  self.waiting[#self.waiting + 1] = line
  line.stop = loop.after(WAIT_MS, function() hang_up(self, line) end)
end

function Lent:request(message, on_part) return self.line.client:request(message, on_part) end

function Lent:cancel(id) return self.line.client:cancel(id) end

function Lent:close()
  if not self.is_back then put(self.kept, self.line) end
  self.is_back = true
end

local function connect(self, to, who)
  local tunnel, message, code = self.node.tunnels:connect(to, who)
  if not tunnel then return nil, message, code end
  local client, hello = require("pulse.client").over(to, tunnel), nil
  -- Who asks may give up meanwhile.
  local _ <close> = setmetatable({}, { __close = function() return hello or client:close() end })
  hello, message, code = client:request { op = "hello" }
  if not hello then return nil, message, code end
  return { client = client, hello = hello, to = to }
end

--- A client of another member, and who that is.
---@param to string its id
---@param who myco.who on whose behalf
---@return pulse.client?
---@return table|string hello or a message
---@return string? code
function Kept:reach(to, who)
  local behalf <const> = ("%s\0%s\0%s"):format(who.name, who.all, who.from)
  local line, message, code = take(self, to, behalf), nil, nil
  if not line then line, message, code = connect(self, to, who) end
  if not line then return nil, message, code end
  line.behalf = behalf
  return setmetatable({ kept = self, line = line }, Lent), line.hello
end

--- The node closes.
function Kept:close()
  self.is_closed = true
  while self.waiting[1] do hang_up(self, self.waiting[1]) end
end

--- Those of a node.
---@param node myco.node
---@return myco.kept
function M.of(node)
  node.kept = node.kept or setmetatable({ node = node, waiting = {} }, Kept)
  return node.kept
end

return M
