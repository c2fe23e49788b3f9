-- COMMAND: what commands there are, as clients and redis-cli ask for it.

local categories <const> = require "redis.acl_categories"
local reply <const> = require "redis.reply"

local M <const> = {}

-- As in command_table.h.
local READ <const>, WRITE <const>, FAST <const>, GROWS <const>, EARLY <const> = 1, 2, 4, 8, 64
local WAITS <const>, NO_SCRIPT <const> = 128, 256

local function flags_of(command)
  local flags = {}
  local function add(bit, name) flags[#flags + 1] = command.flags & bit ~= 0 and reply.text(name) or nil end
  add(READ, "readonly")
  add(WRITE, "write")
  add(GROWS, "denyoom")
  add(EARLY, "no_auth")
  add(FAST, "fast")
  add(WAITS, "blocking")
  add(NO_SCRIPT, "noscript")
  if command.family == "pubsub" then flags[#flags + 1] = reply.text "pubsub" end
  if command.moves then flags[#flags + 1] = reply.text "movablekeys" end
  return flags
end

local function categories_of(command)
  local names <const> = categories.of(command)
  for i, name in ipairs(names) do names[i] = reply.text("@" .. name) end
  return names
end

local function info(command, protocol)
  local none <const> = reply.array {}
  return reply.array {
    reply.bytes(command.name), reply.integer(command.arity), reply.set(protocol, flags_of(command)),
    reply.integer(command.first), reply.integer(command.last), reply.integer(command.step),
    reply.set(protocol, categories_of(command)), none, none, none,
  }
end

local function docs(command, protocol)
  return reply.map(protocol, {
    reply.bytes "summary", reply.bytes(command.doc), reply.bytes "group", reply.bytes(command.family),
  })
end

-- COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]
local function list(self, filterby, kind, argument, more)
  local is_filter <const> = argument and not more and filterby:lower() == "filterby"
  if filterby and not is_filter then return reply.error "ERR syntax error" end
  kind, argument = is_filter and kind:lower() or "pattern", argument or "*"
  if kind == "module" then return reply.array {} end
  if kind == "aclcat" then return reply.strings(categories.members(self.names, argument) or {}) end
  if kind ~= "pattern" then return reply.error "ERR syntax error" end
  local names = {}
  for _, command in ipairs(self.names) do
    if self.native.fits(argument:lower(), command.name) then names[#names + 1] = command.name end
  end
  return reply.strings(names)
end

--- Answers COMMAND.
---@param self redis.server
---@param protocol integer
---@param what string? in lower case
---@param ... string
---@return string
function M.answer(self, protocol, what, ...)
  local names <const> = self.names
  local by_name, given, items = {}, { ... }, {}
  for _, command in ipairs(names) do by_name[command.name] = command end
  if what == "count" then return reply.integer(#names) end
  if what == "list" then return list(self, ...) end
  if what == "getkeys" then
    if not by_name[(given[1] or ""):lower()] then return reply.error "ERR Invalid command specified" end
    local keys <const> = self.native.keys(...)
    if not keys then return reply.error "ERR Invalid number of arguments specified for command" end
    return keys[1] and reply.strings(keys) or reply.error "ERR The command has no key arguments"
  end
  local chosen = names ---@type (table|false)[]
  if given[1] then
    chosen = {}
    for i, name in ipairs(given) do chosen[i] = by_name[name:lower()] or false end
  end
  for _, command in ipairs(chosen) do
    if what == "docs" then
      if command then items[#items + 1], items[#items + 2] = reply.bytes(command.name), docs(command, protocol) end
    elseif what == "info" or not what then
      items[#items + 1] = command and info(command, protocol) or reply.null(protocol)
    else
      return reply.error(("ERR unknown subcommand '%s'. COMMAND supports COUNT, DOCS, GETKEYS, "
        .. "INFO and LIST"):format(what))
    end
  end
  return what == "docs" and reply.map(protocol, items) or reply.array(items)
end

return M
