-- Which nodes an evaluation goes to: "@all …", "@n1,n2 …", "@leader:mycel …"; without "@" the node of the connection.

local inspect <const> = require "mycorrizal.command.inspect_node"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"
local variables <const> = require "pulse.repl_variables"

local M <const> = {}

local ASK_LIMIT <const> = "5s" -- of what each node has at hand
local WATCH_INTERVAL <const> = "1s" -- between checks that the members which have not answered are still running
local REPLY_GRACE_S <const> = 10 -- A node enforces the time limit itself. This is how late it may report that.

---@class pulse.targets connections to other nodes, kept from one evaluation to the next
---@field client pulse.client
---@field conversing boolean? what is evaluated belongs to a conversation, and ends with it
---@field scripted boolean? The inputs are a script, so each waits for its child tasks.
---@field private variables table<string, { client: pulse.client, names: string[] }> of the last session on each node
---@field private assigned pulse.repl_variables
---@field private others table<string, pulse.client>
local Targets <const> = {}
Targets.__index = Targets

--- For the node that `client` is connected to.
---@param client pulse.client
---@return pulse.targets
function M.new(client)
  return setmetatable({ client = client, others = {}, variables = {}, assigned = variables.new() }, Targets)
end

--- Cuts "@WHO CODE" apart; nil: it goes to the node of the connection.
---@param code string
---@return string? who
---@return string? rest
function M.split(code)
  return code:match("^%s*@([%w_.:,-]+)%s+(.+)$")
end

-- ── Who ──

local function leader_of(self, name)
  local list, message, code = inspect(self.client, "leaders")
  if not list then return nil, message, code end
  for _, election in ipairs(list) do
    if election.subsystem == name then
      if election.leader then return election.leader end
      return nil, ("election %s currently has no leader"):format(name), "EUNAVAILABLE"
    end
  end
  return nil, ("election '%s' does not exist; see `pulse leaders`"):format(name), "ENOTFOUND"
end

local function add_named(self, found, members, word)
  local name, message, code = word, nil, nil
  local election = word:match("^leader:(.+)$") or (word == "leader" and "nodosum")
  if election then name, message, code = leader_of(self, election) end
  if not name then return nil, message, code end
  for _, member in ipairs(members) do
    if member.name == name or member.id == name then
      found[#found + 1] = member
      return true
    end
  end
  return nil, ("no member is named '%s'; see `pulse nodes`"):format(name), "ENOTFOUND"
end

local function is_running(member)
  return member.state == "alive" or member.state == "suspect"
end

--- The members that are meant. "all" includes dead members, but not those that have left the cluster.
---@param who string all, leader, leader:ELECTION, or names, with commas between
---@return table[]? members
---@return string? message
---@return string? code
function Targets:find(who)
  local members, message, code = inspect(self.client, "members")
  if not members then return nil, message, code end
  table.sort(members, function(a, b) return a.name < b.name end)
  local found = {}
  if who == "all" then
    for _, member in ipairs(members) do
      if member.state ~= "left" then found[#found + 1] = member end
    end
    return found
  end
  for word in who:gmatch("[^,]+") do
    local ok
    ok, message, code = add_named(self, found, members, word)
    if not ok then return nil, message, code end
  end
  return found
end

--- A connection to a member, kept.
---@param member table
---@return pulse.client?
---@return string? message
---@return string? code
function Targets:connect(member)
  if member.self then return self.client end
  local known = self.others[member.id]
  if known and not known.ended then return known end
  local client, message, code = self.client:reach(member)
  self.others[member.id] = client
  return client, message, code
end

-- ── Asking all ──

local function ask_one(self, member, request)
  local client, message, code = self:connect(member)
  if not client then return nil, message, code end
  return client:request(request)
end

--- Asks every member that runs, at once: what each alone knows. Their replies, {member, reply}, and the names of those
--- that did not answer.
---@param request table
---@return { member: table, reply: table }[]?
---@return string[]|string silent or a message
---@return string? code
function Targets:ask_all(request)
  local all, message, failure = self:find("all")
  if not all then return nil, message, failure end
  local members, running, replies, silent = {}, {}, {}, {}
  for _, member in ipairs(all) do
    if is_running(member) then members[#members + 1] = member end
  end
  for i, member in ipairs(members) do
    running[i] = task.spawn(function() return task.deadline(ASK_LIMIT, ask_one, self, member, request) end)
  end
  for i, member in ipairs(members) do
    local reply, why, code = running[i]:join()
    if not reply and member.self then return nil, why, code end
    if reply then replies[#replies + 1] = { member = member, reply = reply } else silent[#silent + 1] = member.name end
  end
  return replies, silent
end

-- ── Evaluating ──

-- An older node reports a failed call only in the text of its results.
local function failure_in(text)
  local message, code = text:match('^nil\t"(.*)"\t"(E%u+)"$')
  return message and { message = message, code = code }
end

-- An older node ignores `elsewhere`, and would read these variables as nil.
local function check_older_node(self, client, key, request)
  local name = self.assigned:find_missing(key, request.code, request.elsewhere)
  if not name then return true end
  local hello, message, code = client:request({ op = "hello" })
  if not hello then return nil, message, code end
  if hello.script_arguments then return true end
  return nil, ("the code was not run, because the variable '%s' is not defined on %s; each node has its own variables, "
    .. "so assign it there first"):format(name, hello.name), "ELUA"
end

--- Sends an eval request. If the connection is new, the request names the variables of the previous session, so that
--- reading one of them raises an error instead of returning nil. So does reading a variable of another node.
---@param client pulse.client
---@param request table
---@param on_part fun(part: table)
---@return table? reply
---@return string? message
---@return string? code
---@return string? traceback
function Targets:send_eval(client, request, on_part)
  local key = "" -- the node of the connection
  for id, other in pairs(self.others) do
    if other == client then key = id end
  end
  local before = self.variables[key]
  request.op, request.conversation, request.script = "eval", self.conversing, self.scripted
  request.lost = before and before.client ~= client and before.names or nil
  request.elsewhere = request.elsewhere or self.assigned:names_on_other_nodes(key)
  local allowed, reason, refusal = check_older_node(self, client, key, request)
  if not allowed then return nil, reason, refusal end
  if self.conversing then self.assigned:remember_names(key, request.code) end
  local reply, message, code, traceback = client:request(request, on_part)
  if not reply then return nil, message, code, traceback end
  reply.failure = reply.failure or reply.count == 3 and failure_in(reply.text) or nil
  if reply.variables then
    self.assigned:remember_names(key, "", reply.variables)
    self.variables[key] = { client = client, names = reply.variables }
  elseif self.conversing and reply.count == 0 and request.code:match("^%s*local%s") then
    return nil, "the node runs an older version, whose REPL forgets local variables after each input; use a global "
      .. "variable", "ENOTSUP"
  end
  return reply
end

--- Continues on a new connection to the same node.
---@param client pulse.client
function Targets:replace(client)
  self.client:close()
  self.client = client
end

local function ask(self, member, request)
  if not member.self and not is_running(member) then
    return { failed = ("the code was not run, because the node is %s"):format(member.state), code = "EUNAVAILABLE" }
  end
  local client, message, failure = self:connect(member)
  if not client then return { failed = message, code = failure } end
  local out = {}
  local reply
  reply, message, failure = self:send_eval(client, request, function(part) out[#out + 1] = part.out end)
  if reply and reply.failure then
    message, failure = reply.failure.message, reply.failure.code
    return { out = table.concat(out), failed = message, code = failure, text = ("%s (%s)"):format(message, failure) }
  end
  if not reply then return { out = table.concat(out), failed = message, code = failure } end
  return { out = table.concat(out), text = reply.count > 0 and reply.text or nil, value = reply.value }
end

-- Cancels the tasks that wait for a member which the cluster has declared dead.
local function watch_members(self, members, tasks)
  while true do
    task.sleep(WATCH_INTERVAL)
    local running, current = {}, inspect(self.client, "members", true)
    for _, member in ipairs(current or {}) do running[member.id] = is_running(member) end
    for i, member in ipairs(current and members or {}) do
      if not member.self and not running[member.id] then tasks[i]:cancel() end
    end
  end
end

local function give_up(self, member)
  if self.others[member.id] then self.others[member.id]:close() end
  self.others[member.id] = nil
  return { failed = "the node stopped responding; the code may have run partly or completely", code = "EUNAVAILABLE" }
end

--- Evaluates on each of these members at once; what each answered, in their order: {member, out, text, value}, or
--- {member, out, failed, code}.
---@param members table[]
---@param code string
---@param limit number seconds
---@param structured boolean? Also request the first result as a value.
---@return table[]
function Targets:evaluate(members, code, limit, structured)
  local requests, tasks, answers = {}, {}, {}
  for i, member in ipairs(members) do
    local elsewhere = self.assigned:names_on_other_nodes(member.self and "" or member.id)
    requests[i] = { code = code, limit = limit, structured = structured, elsewhere = elsewhere }
  end
  for i, member in ipairs(members) do
    tasks[i] = task.spawn(task.deadline, limit + REPLY_GRACE_S, ask, self, member, requests[i])
  end
  local watcher = task.spawn(watch_members, self, members, tasks)
  for i, running in ipairs(tasks) do
    answers[i] = running:join() or give_up(self, members[i])
    answers[i].member = members[i]
  end
  watcher:cancel()
  return answers
end

--- Asks all of them to end what they evaluate.
function Targets:cancel()
  self.client:cancel()
  for _, client in pairs(self.others) do client:cancel() end
end

--- Hangs up, but for the node of the connection.
function Targets:close()
  for _, client in pairs(self.others) do client:close() end
  self.others = {}
end

-- ── Side by side ──

local function text_of(answer)
  local text = (answer.out or "") .. (answer.text or answer.failed or "")
  return (text:gsub("\n$", ""))
end

--- The answers as text: a line a node when each has one, else each below its name.
---@param answers table[]
---@return string
function M.text(answers)
  local width, long = 0, false
  for _, answer in ipairs(answers) do
    width = math.max(width, #answer.member.name)
    long = long or text_of(answer):find("\n", 1, true) ~= nil
  end
  local lines = {}
  for i, answer in ipairs(answers) do
    local name, text = answer.member.name, text_of(answer)
    if long then
      lines[i] = name .. ":\n  " .. text:gsub("\n", "\n  ")
    else
      lines[i] = name .. (" "):rep(width - #name + 2) .. text
    end
  end
  return table.concat(lines, "\n") .. "\n"
end

--- Returns the first result of an evaluation. A value that cannot be sent, such as a function, is given as text.
---@param reply { value: any, text: string? }
---@return any
function M.first_result(reply)
  local text = reply.text or ""
  if reply.value ~= nil or text == "" or text == "nil" or text:find("^nil\t") then return reply.value end
  return text
end

--- Returns a JSON object with the first result or the error of each node, by its name.
---@param answers table[]
---@return string
function M.json(answers)
  local fields, seen = {}, {}
  for _, answer in ipairs(answers) do
    local name = answer.member.name
    local value = answer.failed and { error = answer.failed, code = answer.code } or M.first_result(answer)
    if not seen[name] then fields[#fields + 1] = json.encode(name) .. ":" .. json.encode(value) end
    seen[name] = true
  end
  return "{" .. table.concat(fields, ",") .. "}"
end

Targets.__close = Targets.close

return M
