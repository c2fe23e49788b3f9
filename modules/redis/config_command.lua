-- CONFIG GET, SET and RESETSTAT.

local diagnostics <const> = require "redis.diagnostics"
local events <const> = require "redis.keyspace_events"
local facts <const> = require "redis.info_and_config"
local reply <const> = require "redis.reply"
local subcommands <const> = require "redis.subcommands"

local OK <const> = reply.text "OK"
local EVENTS <const> = "notify-keyspace-events"

local function get(self, client, ...) return facts.config(self, client.protocol, { ... }) end

local function failure(name, reason)
  return reply.error(("ERR CONFIG SET failed (possibly related to argument '%s') - %s"):format(name, reason))
end

-- Returns the error reply if the client cannot change the setting to this value.
local function check(self, client, name, value)
  if name == EVENTS then
    if client.writes == 0 then return reply.error "NOPERM CONFIG SET requires permission to write to a database" end
    local classes <const>, message = events.read(value)
    return not classes and reply.error("ERR " .. message) or nil
  end
  local setting <const>, number <const> = diagnostics.SETTINGS[name], subcommands.integer(value)
  if not setting then
    return failure(name:sub(1, 128), "this setting is immutable or unsupported: use the node's configuration instead")
  end
  if not number then return failure(name, "argument couldn't be parsed into an integer") end
  if number < setting.min or number > setting.max then
    return failure(name, ("argument must be between %d and %d inclusive"):format(setting.min, setting.max))
  end
  return self.who:refuse_manager(client, "CONFIG SET " .. name)
end

local function set(self, client, ...)
  local words <const>, changes = { ... }, {}
  if #words % 2 == 1 then return reply.error "ERR syntax error" end
  for i = 1, #words, 2 do
    local name <const> = facts.ALIASES[words[i]:lower()] or words[i]:lower()
    if changes[name] then return failure(name:sub(1, 128), "duplicate parameter") end
    words[i], changes[name] = name, name ~= EVENTS and subcommands.integer(words[i + 1]) or words[i + 1]
  end
  for i = 1, #words, 2 do
    local refusal <const> = check(self, client, words[i], words[i + 1])
    if refusal then return refusal end
  end
  diagnostics.configure(self, changes)
  if not changes[EVENTS] then return OK end
  local done <const>, message = events.choose(self, changes[EVENTS])
  return done and OK or reply.error("ERR " .. message)
end

local function reset_statistics(self, client)
  local refusal <const> = self.who:refuse_manager(client, "CONFIG RESETSTAT")
  if not refusal then facts.reset(self) end
  return refusal or OK
end

return {
  commands = {
    config = subcommands.command("config", {
      get = { min = 1, answer = get, doc = " <pattern> [<pattern> ...]: Return the matching settings." },
      set = { min = 2, answer = set, doc = " <name> <value> [<name> <value> ...]: Change settings of this node." },
      resetstat = { max = 0, answer = reset_statistics, doc = ": Reset the statistics that INFO reports." },
    }),
  },
}
