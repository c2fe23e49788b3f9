-- What several nodes tell, each in its own time, put in the order of time: their events, or their logs.
--
-- Each node is asked {op, from, follow}, and answers by parts {events}, then {all = true} once it told what there was;
-- an event has at least {sequence, time_ms}. A node that went away is asked again, one that came is asked, too.

local inspect <const> = require "mycorrizal.command.inspect_node"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local TOGETHER <const> = "200ms" -- what nodes say within it is put in order
local AGAIN <const> = "1s"       -- a node that went away is asked again
local LOOK <const> = "2s"        -- for members that came

---@class pulse.merge
---@field context table of the command: {client, show, note}
---@field op string
---@field all boolean? all nodes, not only that of the connection
---@field follow boolean? goes on with what happens
---@field wanted fun(event: table): boolean
---@field line fun(event: table, node: string): string
---@field together (fun(events: table[]): table[])? what is shown of them
---@field private denied string? the message with which a node refused the user
---@field private tasks myco.task[]?
---@field private nodes table[]?
---@field private events table[]?
---@field private by_id table<string, table>?

-- ── Showing them ──

local function line_of(watch, event)
  local seconds = event.time_ms // 1000
  local time = ("%s.%03d"):format(os.date("%Y-%m-%d %H:%M:%S", seconds), event.time_ms % 1000)
  return ("%s  %s%s"):format(time, watch.all and ("%-10s  "):format(event.node) or "", watch.line(event))
end

local function before(a, b)
  if a.time_ms ~= b.time_ms then return a.time_ms < b.time_ms end
  if a.node ~= b.node then return a.node < b.node end
  return a.sequence < b.sequence
end

local function show_all(watch)
  local events = watch.events
  watch.events = {}
  table.sort(events, before)
  for _, event in ipairs(watch.together and watch.together(events) or events) do
    watch.context.show(event, line_of(watch, event))
  end
end

-- ── Asking one node ──

local function take(watch, node, part)
  for _, event in ipairs(part.events or {}) do
    node.next = event.sequence + 1
    event.node = node.name
    if watch.wanted(event) then watch.events[#watch.events + 1] = event end
  end
  if part.all then node.caught_up = true end
  if watch.live and not watch.all then show_all(watch) end
end

-- By way of any node that answers. One that started again counts from 1.
local function connect(watch, node)
  if node.client then return true end
  local client, hello, code = nil, "no node responded", "ENOTCONN" ---@type pulse.client?, table|string?, string?
  for _, other in ipairs(watch.nodes) do
    if other.client and not client then client, hello, code = other.client:reach(node) end
  end
  if not client then client, hello, code = watch.context.client:reach(node) end
  if not client then return nil, hello, code end
  if node.generation ~= hello.generation then node.next = 0 end
  node.client, node.id, node.name, node.generation = client, hello.node, hello.name, hello.generation
  return true
end

local function ask(watch, node, follow)
  local ok, message, code = connect(watch, node)
  if not ok then return nil, message, code end
  ok, message, code = node.client:request(
    { op = watch.op, from = node.next, follow = follow }, function(part) take(watch, node, part) end)
  if ok then return true end
  node.client:close()
  node.client = nil
  return nil, message, code
end

-- ── All nodes ──

local function add_member(watch, member)
  local live = member.state == "alive" or member.state == "suspect"
  local node = watch.by_id[member.id]
  if not live then return nil end
  if node then
    node.admin = member.admin
    return nil
  end
  node = { id = member.id, name = member.name, admin = member.admin, next = 0 }
  watch.by_id[member.id] = node
  watch.nodes[#watch.nodes + 1] = node
  return node
end

local function first_node(watch)
  local client = watch.context.client
  local hello, message, code = client:request({ op = "hello" })
  if not hello then return nil, message, code end
  local node = {
    id = hello.node, name = hello.name, generation = hello.generation, client = client, next = 0,
    admin = client.address,
  }
  watch.nodes[1], watch.by_id[hello.node] = node, node
  if not watch.all then return true end
  local members
  members, message, code = inspect(client, "members")
  if not members then return nil, message, code end
  for _, member in ipairs(members) do
    if member.id ~= hello.node then add_member(watch, member) end
  end
  return true
end

local function complain(watch, node, message)
  if not node.away then watch.context.note(("%s: %s"):format(node.name, message)) end
  node.away = true
end

-- ── What there is, and what is to come ──

local function history(watch)
  local missing = {}
  for _, node in ipairs(watch.nodes) do
    local ok, message, code
    if node.admin == "" then
      message, code = "cannot query the node: its admin server is disabled", "ENOTSUP"
    else
      ok, message, code = ask(watch, node, false)
    end
    if not ok and not watch.all then return nil, message, code end
    if not ok then
      complain(watch, node, message)
      missing[#missing + 1] = node.name
    end
  end
  show_all(watch)
  return missing
end

local function follow_node(watch, node)
  while true do
    local _, message, code = ask(watch, node, true)
    if code == "EDENIED" then
      watch.denied = message
      return
    end
    complain(watch, node, message .. "; reconnecting")
    task.sleep(AGAIN)
    if connect(watch, node) then
      node.away = false
      watch.context.note(("reconnected to %s"):format(node.name))
    end
  end
end

-- From whoever answers: a member that came, or that has another address since it started again.
local function look_for_members(watch)
  while true do
    task.sleep(LOOK)
    for _, node in ipairs(watch.nodes) do
      local members = node.client and inspect(node.client, "members")
      for _, member in ipairs(members or {}) do
        local new = add_member(watch, member)
        if new and new.admin ~= "" then table.insert(watch.tasks, task.spawn(follow_node, watch, new)) end
      end
      if members then break end
    end
  end
end

local function go_on(watch)
  watch.live, watch.tasks = true, {}
  for _, node in ipairs(watch.nodes) do
    if node.admin ~= "" then table.insert(watch.tasks, task.spawn(follow_node, watch, node)) end
  end
  if watch.all then table.insert(watch.tasks, task.spawn(look_for_members, watch)) end
  while not watch.denied do
    task.sleep(TOGETHER)
    show_all(watch)
  end
  for _, running in ipairs(watch.tasks) do running:cancel() end
  return nil, watch.denied, "EDENIED"
end

--- Shows what one node or all of them tell. With `follow` it returns only if a node denies access.
---@param watch pulse.merge
---@return table? result of a command
---@return string? message
---@return string? code
function M.run(watch)
  watch.nodes, watch.by_id, watch.events = {}, {}, {}
  local ok, message, code = first_node(watch)
  if not ok then return nil, message, code end
  local missing
  missing, message, code = history(watch)
  if not missing then return nil, message, code end
  if watch.follow then return go_on(watch) end
  return {
    items = true,
    missing = #missing > 0 and "the output is incomplete: " .. table.concat(missing, ", ") .. " did not respond" or nil,
  }
end

return M
