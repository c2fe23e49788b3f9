-- The audit log records each request to this node that changes something or was denied, with its user and its outcome.
-- Entries go to the file audit.log in the data directory, and are published on the subject _audit.
--
--     HASH {"n":7,"previous":"HASH of the line before",…}        HASH is SHA-256 of all that follows it in its line
--
-- A changed or missing line therefore breaks the chain: see `pulse audit --verify`. Anyone who can write the file could
-- replace or truncate the whole chain, so the cluster stores each node's newest hash (audit_hash_chain.lua). The log
-- contains evaluated code, but no values, secrets or results.

local chain <const> = require "mycorrizal.admin.audit_hash_chain"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local lines <const> = require "mycorrizal.io.rotating_log"
local listing <const> = require "mycorrizal.mycel.shard_listing"
local loop <const> = require "mycorrizal.io.loop"

local M <const> = {}

M.SUBJECT = "_audit"

local SIZE_MAX <const>, ROTATED_FILES_MAX <const> = 16 << 20, 8
local TEXT_MAX <const> = 1024
local STRANGER_EVERY_MS <const> = 1000
local FAILED_SIGN_IN_BURST <const> = 50 -- entries; the budget refills by one per STRANGER_EVERY_MS

-- The arguments that name the target of a request. All others may contain confidential data.
local SHOWN <const> = {
  "septum", "key", "keys", "subject", "stream", "name", "member", "kind", "queue", "id", "group", "right", "options",
  "node", "line", "hypha", "to", "topic", "code", "path",
}
local SECRET <const> = { ["keys install"] = true }

---@class myco.audit
---@field private node myco.node
---@field private file myco.lines?
---@field private lost fun(message: string)
---@field private chain myco.audit.chain
---@field private strangers integer rejections of unauthenticated clients that have not been logged yet
---@field private stranger_ms number when such a rejection was last logged
---@field private sign_in_ms number when the budget for failed sign-ins was, or will have been, empty
local Audit <const> = {}
Audit.__index = Audit

local function path_of(node) return node.data .. "/audit.log" end

-- ── Entries ──

local function shown(request)
  local args, out = request.op == "command" and request.args or request, {}
  if type(args) ~= "table" or SECRET[request.name] then return nil end
  for _, name in ipairs(SHOWN) do
    local value = args[name]
    if type(value) == "table" then value = table.concat(value, " ") end
    if name == "path" then value = value and tostring(value):match "^[^\n]*" end -- not the file's content
    if value ~= nil and not (args == request and name == "id") then out[name] = tostring(value):sub(1, TEXT_MAX) end
  end
  if type(request.flags) == "table" and request.flags.role then out.role = tostring(request.flags.role) end
  return next(out) and out
end

-- For each command, a short description of its target's state, so that a change can be logged.
local function document(kind, field)
  return function(node, args)
    local found = node.access:list(kind)[args.name]
    return found and table.concat(found.document[field] or {}, ",")
  end
end

local function policy(node, args)
  local found = {}
  for _, one in ipairs(node:inspect("policies") or {}) do
    if one.current and (not args.kind or one.kind == args.kind) then
      found[#found + 1] = ("%s/%s %d"):format(one.kind, one.name, one.version)
    end
  end
  return table.concat(found, ", ")
end

local function septum(node, args)
  local one = listing.inspect_septum(node, args.name)
  if not one then return nil end
  local words = {}
  for _, option in ipairs(one.options) do
    if option.value ~= option.default then words[#words + 1] = option.option .. "=" .. option.value end
  end
  return table.concat(words, " ")
end

local STATES <const> = {
  ["user set"] = document("user", "roles"), ["user remove"] = document("user", "roles"),
  ["role set"] = document("role", "rights"), ["role remove"] = document("role", "rights"),
  ["policy apply"] = policy, ["policy rollback"] = policy,
  ["septum create"] = septum, ["septum alter"] = septum, ["septum reshard"] = septum,
  ["septum delete"] = septum, ["stream delete"] = septum,
}

--- Returns the current state of a request's target, or nil if that is not recorded.
---@param node myco.node
---@param request table
---@return string?
function M.state(node, request)
  local ask = request.op == "command" and STATES[request.name]
  return ask and type(request.args) == "table" and ask(node, request.args) or nil
end

-- Unauthenticated clients can be rejected a thousand times a second, which must not displace important entries.
local function is_too_much(self, who, request)
  if who.name then return false end
  local now = loop.now_ms()
  if request.op == "login" then
    local spent_ms <const> = math.max(self.sign_in_ms, now - FAILED_SIGN_IN_BURST * STRANGER_EVERY_MS)
    if spent_ms + STRANGER_EVERY_MS <= now then
      self.sign_in_ms = spent_ms + STRANGER_EVERY_MS
      return false
    end
    self.strangers = self.strangers + 1
    return true
  end
  if now - self.stranger_ms < STRANGER_EVERY_MS then
    self.strangers = self.strangers + 1
    return true
  end
  self.stranger_ms = now
  return false
end

--- Records a request. `outcome` has the error code, and the state before and after the change.
---@param who myco.who
---@param request table
---@param allowed boolean
---@param outcome { code: string?, before: string?, after: string? }?
function Audit:add(who, request, allowed, outcome)
  if not self.file or not allowed and is_too_much(self, who, request) then return end
  local entry = {
    n = self.chain.n + 1, previous = self.chain.hash, time_ms = math.floor(loop.wall_ms()), node = self.node.name,
    who = who.name, from = who.from, what = request.op == "command" and tostring(request.name) or tostring(request.op),
    on = shown(request), allowed = allowed,
  }
  for name, value in pairs(outcome or {}) do entry[name] = value end
  if self.strangers > 0 then entry.strangers, self.strangers = self.strangers, 0 end -- unlogged rejections
  local text = json.encode(entry)
  local hash = core.digest(text)
  if not self.file:add(hash .. " " .. text) then
    return self.lost("an audit entry is lost: the disk is too slow, or the node is closing")
  end
  self.chain:record_entry(entry.n, hash)
  self.node.cytoplasm:publish(M.SUBJECT, text)
end

--- Records a sign-in, through any interface.
---@param name string? The user. For a failed sign-in, pass it only if the user exists: it may be a mistyped password.
---@param from string The client's address.
---@param allowed boolean
function Audit:sign_in(name, from, allowed)
  if allowed then return self:add({ name = name, from = from }, { op = "login" }, true) end
  self:add({ from = from }, { op = "login", name = name }, false, { code = "EDENIED" })
end

--- Stops saving the newest hash in the cluster, which a closing node cannot reach.
function Audit:stop_checkpoints()
  if self.chain then self.chain:close() end
end

--- Closes the log once all entries are written.
---@param callback fun()
function Audit:close(callback)
  if not self.file then return callback() end
  self.file:close(callback)
end

--- Opens the log in this node's directory, and continues it.
---@param node myco.node
---@return myco.audit
function M.start(node)
  local path = path_of(node)
  local self = setmetatable({ node = node, strangers = 0, stranger_ms = -STRANGER_EVERY_MS }, Audit)
  self.sign_in_ms = -math.huge
  node.audit = self
  function self.lost(message) core.report("cannot write the audit log: " .. message) end
  local file, message = lines.open(path, { size_max = SIZE_MAX, keep = ROTATED_FILES_MAX })
  if not file then
    self.lost(message)
    return self
  end
  file:on_error(self.lost)
  self.file = file
  self.chain = chain.new(node, path, ROTATED_FILES_MAX, file)
  return self
end

--- Calls function(entry, hash) for all entries, oldest first. `entry` is nil for a corrupt line. It waits for pending
--- writes, but a slow one does not prevent reading the older entries.
---@param node myco.node
---@param each fun(entry: table?, hash: string?, place: string)
function M.read(node, each)
  if node.audit and node.audit.chain then node.audit.chain:wait_until_written() end
  chain.for_each_entry(path_of(node), ROTATED_FILES_MAX, each)
end

--- Verifies the log. Returns the number of entries and the last hash, or nil and the location of the damage.
---@param node myco.node
---@return { entries: integer, hash: string }?
---@return string? message
---@return string? code
function M.verify(node)
  local audit = node.audit
  if not audit or not audit.chain then return nil, "this node has no audit log", "ENOTFOUND" end
  return audit.chain:verify()
end

return M
