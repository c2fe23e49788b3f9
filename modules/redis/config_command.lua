-- CONFIG GET, SET and RESETSTAT.

local info <const> = require "redis.info"
local keyspace_event_setting <const> = require "redis.keyspace_event_setting"
local reply <const> = require "redis.reply"
local subcommands <const> = require "redis.subcommands"

local M <const> = { commands = {} }

local OK <const> = reply.text "OK"
local EVENTS_SETTING <const> = "notify-keyspace-events"

-- The former names of settings.
local SETTING_ALIASES <const> = { ["lua-time-limit"] = "busy-reply-threshold" }

-- The fixed sizes at which OBJECT ENCODING reports another encoding. They mirror modules/redis/engine/keys.c.
local OBJECT_ENCODING_THRESHOLDS <const> = {
  ["hash-max-listpack-entries"] = 512, ["hash-max-listpack-value"] = 64, ["list-max-listpack-size"] = -2,
  ["set-max-intset-entries"] = 512, ["set-max-listpack-entries"] = 128, ["set-max-listpack-value"] = 64,
  ["zset-max-listpack-entries"] = 128, ["zset-max-listpack-value"] = 64,
}

--- The settings that CONFIG SET can change. For the last three, 0 means no limit.
M.SETTINGS = {
  ["slowlog-log-slower-than"] = { default = 10000, min = -1, max = math.maxinteger },
  ["slowlog-max-len"] = { default = 128, min = 0, max = math.maxinteger },
  ["latency-monitor-threshold"] = { default = 0, min = 0, max = 1 << 40 },
  ["busy-reply-threshold"] = { default = 0, min = 0, max = math.maxinteger },
  ["tracking-table-max-keys"] = { default = 0, min = 0, max = math.maxinteger },
  timeout = { default = 0, min = 0, max = (1 << 31) - 1 },
}

--- Changes the given settings. The first call also sets the defaults.
---@param self redis.server
---@param changes table<string, integer>
function M.apply_settings(self, changes)
  local settings <const> = self.settings
  for name, setting in pairs(M.SETTINGS) do settings[name] = changes[name] or settings[name] or setting.default end
  self.server:thresholds(settings["slowlog-log-slower-than"], settings["slowlog-max-len"],
    settings["latency-monitor-threshold"])
  self.server:limits(settings["busy-reply-threshold"], settings.timeout * 1000, settings["tracking-table-max-keys"])
end

-- Returns all settings as { name, value } pairs with Redis' names, sorted by name.
local function all_settings(self)
  local host <const>, port <const> = self.address:match "^%[?(.-)%]?:(%d+)$"
  local setting_pairs <const> = {
    { "appendonly", info.septum_options(self, 0).kind == "cache" and "no" or "yes" }, { "bind", host },
    { "databases", self.cluster_nodes and 1 or #self.septa },
    { "maxclients", self.server:counts().most }, { "maxmemory", info.node_metrics(self).mycorrizal_memory_limit_bytes },
    { "maxmemory-policy", info.eviction_policy(self) }, { "notify-keyspace-events", self.events }, { "port", port },
    { "proto-max-bulk-len", self.value_max }, { "save", "" },
  }
  for name, value in pairs(self.settings) do setting_pairs[#setting_pairs + 1] = { name, value } end
  for alias, name in pairs(SETTING_ALIASES) do setting_pairs[#setting_pairs + 1] = { alias, self.settings[name] } end
  for name, value in pairs(OBJECT_ENCODING_THRESHOLDS) do setting_pairs[#setting_pairs + 1] = { name, value } end
  table.sort(setting_pairs, function(a, b) return a[1] < b[1] end)
  return setting_pairs
end

-- Returns the reply to CONFIG GET. Unsupported settings are omitted.
local function config_get(self, client, ...)
  local items = {}
  for _, setting in ipairs(all_settings(self)) do
    for _, pattern in ipairs { ... } do
      if self.native.matches_glob(pattern:lower(), setting[1]) then
        items[#items + 1], items[#items + 2] = reply.bytes(setting[1]), reply.bytes(tostring(setting[2]))
        break
      end
    end
  end
  return reply.map(client.protocol, items)
end

local function config_set_error(name, reason)
  return reply.error(("ERR CONFIG SET failed (possibly related to argument '%s') - %s"):format(name, reason))
end

-- Returns the error reply if the client cannot change the setting to this value.
local function check_setting(self, client, name, value)
  if name == EVENTS_SETTING then
    if client.writes == 0 then return reply.error "NOPERM CONFIG SET requires permission to write to a database" end
    local event_classes <const>, message = keyspace_event_setting.parse(value)
    if not event_classes then return reply.error("ERR " .. message) end
    local is_disabling <const> = self.events ~= "" and not keyspace_event_setting.sends_events(event_classes)
    return is_disabling and self.auth:deny_unless_manager(client, "disabling keyspace notifications") or nil
  end
  local setting <const>, number <const> = M.SETTINGS[name], subcommands.parse_integer(value)
  if not setting then
    return config_set_error(name:sub(1, 128),
      "this setting is immutable or unsupported: use the node's configuration instead")
  end
  if not number then return config_set_error(name, "argument couldn't be parsed into an integer") end
  if number < setting.min or number > setting.max then
    return config_set_error(name, ("argument must be between %d and %d inclusive"):format(setting.min, setting.max))
  end
  return self.auth:deny_unless_manager(client, "CONFIG SET " .. name)
end

local function config_set(self, client, ...)
  local args <const>, changes = { ... }, {}
  if #args % 2 == 1 then return reply.error "ERR syntax error" end
  for i = 1, #args, 2 do
    local name <const> = SETTING_ALIASES[args[i]:lower()] or args[i]:lower()
    if changes[name] then return config_set_error(name:sub(1, 128), "duplicate parameter") end
    args[i], changes[name] = name, name ~= EVENTS_SETTING and subcommands.parse_integer(args[i + 1]) or args[i + 1]
  end
  for i = 1, #args, 2 do
    local error_reply <const> = check_setting(self, client, args[i], args[i + 1])
    if error_reply then return error_reply end
  end
  M.apply_settings(self, changes)
  if not changes[EVENTS_SETTING] then return OK end
  -- Libraries enable the notifications that they need when they start. Other users may depend on the current ones.
  local retained_classes <const> = self.auth:may(client, "manage") and "" or self.events
  local ok <const>, message = keyspace_event_setting.enable_classes(self, retained_classes .. changes[EVENTS_SETTING])
  return ok and OK or reply.error("ERR " .. message)
end

local function reset_statistics(self, client)
  local error_reply <const> = self.auth:deny_unless_manager(client, "CONFIG RESETSTAT")
  if not error_reply then info.reset_statistics(self) end
  return error_reply or OK
end

M.commands.config = subcommands.new_dispatcher("config", {
  get = { min = 1, run = config_get, doc = " <pattern> [<pattern> ...]: Return the matching settings." },
  set = { min = 2, run = config_set, doc = " <name> <value> [<name> <value> ...]: Change settings of this node." },
  resetstat = { max = 0, run = reset_statistics, doc = ": Reset the statistics that INFO reports." },
})

return M
