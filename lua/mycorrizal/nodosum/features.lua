-- The methods of `node.nodosum` for cluster features.

local core <const> = require "mycorrizal.core"
local known <const> = require "mycorrizal.util.unknown_options"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local check_activate <const> = known("activate_features", {}, { "force", "timeout" }, {})

---@param methods table
return function(methods)
  ---@class myco.nodosum
  local Nodosum <const> = methods

  --- Ends the hold that follows an upgrade, and returns when all features are active. The upgrade can then no longer be
  --- undone. Fails with `EVERSION` while a member has an older version.
  ---@param options { force: boolean?, timeout: number|string? }? Set `force` to ignore stopped nodes of an older
  --- version, which can then rejoin only with the new one. `timeout` is the time limit of the call.
  ---@return true?
  ---@return string? message
  ---@return string? code
  function Nodosum:activate_features(options)
    check_activate(options)
    return task.await(core.activate_features, self.node.handle, options and options.force,
      text.optional_ms(options, "timeout"))
  end
end
