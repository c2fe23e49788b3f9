-- The daemon setting `remote = { records = true, log = "64MiB" }` limits what the control plane may read from it.
-- Records, and messages that quote them, leave the machine only if `records` is true. `log` is the size of the log on
-- disk, which can be read remotely. With `log = false`, the log is neither stored nor readable.

local record_quotes <const> = require "mycorrizal.access.record_quotes"
local text <const> = require "mycorrizal.text"

local M <const> = {}

local DEFAULT_LOG_SIZE <const> = "16MiB"
local LOG_BYTES_MIN <const> = 64 * 1024

---@class myco.daemon.remote Stored in node.remote.
---@field records boolean
---@field log integer? The size of the log in bytes; nil if the log is neither stored nor remotely readable.

-- The commands that can be run remotely, and the setting that each requires.
local REQUIRED_SETTING_BY_COMMAND <const> = {
  ["workflow show"] = "nothing", ["workflow log"] = "log", ["daemon log"] = "log", ["metrics"] = "nothing",
  ["daemon follow"] = "nothing", ["workflow positions"] = "nothing",
  ["workflow tap"] = "records", ["workflow try"] = "records",
  ["workflow start"] = "nothing", ["workflow pause"] = "nothing", ["workflow restart"] = "nothing",
  ["failed list"] = "records", ["failed reasons"] = "records", ["failed show"] = "records",
  ["failed try"] = "records",
  ["failed edit"] = "records", ["failed retry"] = "records", ["failed discard"] = "records",
}

--- Validates the `remote` setting of a configuration, and applies the defaults.
---@param configured any
---@return myco.daemon.remote?
---@return string? message
---@return string? code
function M.parse_settings(configured)
  local settings <const> = configured or {}
  for name in pairs(settings) do
    if name ~= "records" and name ~= "log" then
      return nil, ("remote: unknown option %s; valid options: records, log"):format(tostring(name)), "EINVAL"
    end
  end
  if settings.records ~= nil and type(settings.records) ~= "boolean" then
    return nil, "remote: records must be true or false", "EINVAL"
  end
  if settings.log == false then return { records = settings.records or false } end
  local is_valid <const>, size = pcall(text.size_bytes, settings.log or DEFAULT_LOG_SIZE)
  if not is_valid or size < LOG_BYTES_MIN then
    return nil, 'remote: log must be false or a size of at least 64KiB, such as "16MiB"', "EINVAL"
  end
  return { records = settings.records or false, log = size }
end

--- Checks that a command may be run remotely.
---@param remote myco.daemon.remote
---@param command_name string
---@param name string The name of this daemon.
---@return true?
---@return string? message
---@return string? code
function M.check_command(remote, command_name, name)
  local required_setting <const> = REQUIRED_SETTING_BY_COMMAND[command_name]
  if not required_setting then
    return nil, ("the daemon %s does not support '%s': it may run an older version"):format(name, command_name),
      "ENOTSUP"
  end
  if required_setting == "nothing" or remote[required_setting] then return true end
  local suggested_setting <const> = required_setting == "records" and "records = true" or 'log = "16MiB"'
  local template <const> = "the daemon %s does not allow remote access to its %s; to allow it, set remote = { %s } in "
    .. "the daemon's configuration"
  return nil, template:format(name, required_setting, suggested_setting), "EDENIED"
end

--- Returns a copy of `value` without any quoted record contents, or `value` itself if `remote.records` allows them.
---@generic T
---@param remote myco.daemon.remote
---@param value T
---@return T
function M.redact_records(remote, value)
  if remote.records then return value end
  return record_quotes.hide(value, "(reason hidden by the daemon's configuration)")
end

return M
