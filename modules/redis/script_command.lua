-- The SCRIPT and FUNCTION commands, which the client's node handles. The scripts themselves run on the primaries.

local function_command <const> = require "redis.function_command"
local reply <const> = require "redis.reply"
local script_kill <const> = require "redis.script_kill"
local script_storage <const> = require "redis.script_storage"
local subcommands <const> = require "redis.subcommands"

local REPLY_OK <const> = reply.text "OK"
local NO_SCRIPT_ERROR <const> = reply.error "NOSCRIPT No matching script."
local SHA1_HEX_LENGTH <const> = 40

local function add_script(self, _, source)
  local septum <const>, failure = script_storage.open_septum(self, script_storage.SCRIPTS)
  return septum and script_storage.run_on_primary(septum, true, { "shelve", source }) or failure
end

local function scripts_exist(self, _, ...)
  local septum <const>, failure = script_storage.open_septum(self, script_storage.SCRIPTS)
  if not septum then return failure end
  local exists_replies = {}
  for i, sha in ipairs { ... } do
    exists_replies[i] = script_storage.run_on_primary(septum, false, { "exists", sha:lower() })
    if exists_replies[i]:find "^%-" then return exists_replies[i] end
  end
  return reply.array(exists_replies)
end

local function show_script(self, client, sha)
  local error_reply <const> = script_storage.deny_unless_allowed(self, client, "read", script_storage.SCRIPTS)
  if error_reply then return error_reply end
  if #sha ~= SHA1_HEX_LENGTH then return NO_SCRIPT_ERROR end
  local septum <const>, failure = script_storage.open_septum(self, script_storage.SCRIPTS)
  if not septum then return failure end
  local source <const> = script_storage.run_on_primary(septum, false, { "get", sha:lower() })
  return source == reply.null(2) and NO_SCRIPT_ERROR or source
end

-- Deletes all stored scripts. Returns an error reply, or nothing on success.
local function delete_all_scripts(septum)
  local cursor
  repeat
    local page <const>, next_cursor, code = septum:page("", cursor, { keys_only = true })
    if not page then return script_storage.error_reply(next_cursor, code) end
    local delete_args = { "del" }
    for i = 1, #page, 3 do delete_args[#delete_args + 1] = page[i] end
    local response <const> = delete_args[2] and script_storage.run_on_primary(septum, true, delete_args)
    if response and response:find "^%-" then return response end
    cursor = next_cursor
  until cursor == ""
end

local function flush_scripts(self, client, mode, extra_arg)
  if extra_arg or not script_storage.is_flush_mode(mode) then
    return reply.error "ERR SCRIPT FLUSH only support SYNC|ASYNC option"
  end
  local error_reply <const> = script_storage.deny_unless_allowed(self, client, "write", script_storage.SCRIPTS)
  if error_reply then return error_reply end
  local septum, failure = script_storage.open_septum(self, script_storage.SCRIPTS)
  failure = failure or delete_all_scripts(septum)
  script_storage.invalidate_caches(self)
  return failure or REPLY_OK
end

local function set_debug_mode(_, _, mode)
  return mode:lower() == "no" and REPLY_OK or reply.error "ERR script debugging is not supported"
end

return {
  commands = {
    script = subcommands.new_dispatcher("script", {
      debug = { min = 1, max = 1, run = set_debug_mode, doc = " NO: Do nothing. Script debugging is not supported." },
      exists = { min = 1, run = scripts_exist, doc = " <sha1> [<sha1> ...]: Report whether each script is cached." },
      flush = { run = flush_scripts, doc = " [ASYNC|SYNC]: Remove all scripts from the cache." },
      kill = script_kill.new_kill_subcommand "SCRIPT",
      load = { min = 1, max = 1, run = add_script, doc = " <script>: Cache a script for EVALSHA and return its SHA1." },
      show = { min = 1, max = 1, run = show_script, doc = " <sha1>: Return the source of a script." },
    }),
    ["function"] = subcommands.new_dispatcher("function", function_command),
  },
}
