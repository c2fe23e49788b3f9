-- Loads C modules on demand, because they link to system libraries that may not be installed.

local core <const> = require "mycorrizal.core"

local M <const> = {}

local loaded_modules <const> = {}

-- The Debian package that provides each library, for the installation hint in error messages.
local DEBIAN_PACKAGES <const> = {
  ["libpq.so.5"] = "libpq5", ["libsqlite3.so.0"] = "libsqlite3-0",
  ["libmariadb.so.3"] = "libmariadb3", ["librdkafka.so.1"] = "librdkafka1",
  ["liblzma.so.5"] = "liblzma5", ["libbz2.so.1.0"] = "libbz2-1.0", ["libcjose.so.0"] = "libcjose0",
  ["libcurl.so.4"] = "libcurl4",
  ["libexpat.so.1"] = "libexpat1",
}

local function describe_load_error(name, message)
  local missing_library = message:match("^(%S+): cannot open shared object file")
  if not missing_library then return ("cannot load the module %s: %s"):format(name, message) end
  local debian_package = DEBIAN_PACKAGES[missing_library]
  return ("%s needs %s, which is not installed%s"):format(
    name, missing_library, debian_package and (": sudo apt install %s"):format(debian_package) or "")
end

--- Loads lib/mycorrizal/NAME.so once, and returns its table of Lua functions.
---@param name string
---@return table?
---@return string? message
---@return string? code
function M.load(name)
  if loaded_modules[name] then return loaded_modules[name] end
  local open_module <const>, message <const>, code <const> = core.load_module(name)
  if code == "ENOTFOUND" or code == "ENOTSUP" then return nil, message, "ENOTFOUND" end
  if not open_module then return nil, describe_load_error(name, message), "ENOTFOUND" end
  loaded_modules[name] = open_module()
  return loaded_modules[name]
end

return M
