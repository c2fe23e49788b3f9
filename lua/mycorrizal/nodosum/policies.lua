-- The methods of `node.nodosum` for policies.

local core <const> = require "mycorrizal.core"
local known <const> = require "mycorrizal.util.unknown_options"
local task <const> = require "mycorrizal.task"
local text <const> = require "mycorrizal.text"

local check_apply <const> = known("apply_policy", { "if_version", "combine" }, { "author", "reason", "timeout" }, {})
local check_rollback <const> = known(
  "rollback_policy", { "to", "failed", "if_version" }, { "author", "reason", "timeout" }, {})

---@param methods table
return function(methods)
  ---@class myco.nodosum
  local Nodosum <const> = methods

  --- Returns the last 16 versions of each kind of policy, newest last. Each entry has the policy's `kind`, `name`,
  --- `version` and Lua `source`, and the `author`, `time_ms` and `reason` of the change. `current` is true for the
  --- active version. If a rollback created the entry, its field `restores` gives the earlier version that was restored.
  --- If the cluster rolled back automatically, the field `failed` gives the version that failed.
  ---@return table[]?
  ---@return string? message
  ---@return string? code
  function Nodosum:policies()
    return self.node:inspect("policies")
  end

  --- Validates a policy, runs its examples, and then applies it to the cluster.
  ---@param kind string The kind of policy, such as "placement".
  ---@param name string The name of the policy.
  ---@param source string The policy's Lua source code.
  ---@param options { author: string?, reason: string?, if_version: integer?, combine: boolean?,
  --- timeout: number|string? }? `author` and `reason` are recorded in the policy history. With `if_version`, the call
  --- fails with ECONFLICT unless that version of the policy is active. Version 0 is the built-in policy. With
  --- `combine`, the entry processors that were applied under other names stay active.
  ---@return integer? version the policy's new version number
  ---@return string? message
  ---@return string? code
  function Nodosum:apply_policy(kind, name, source, options)
    if name == nil or source == nil then
      error("apply_policy takes a kind, a name and the source code, such as apply_policy('placement', 'mine', source). "
        .. "To apply a file, read it first, or run `pulse policy apply FILE`", 2)
    end
    check_apply(options)
    options = options or {}
    return task.await(core.policy_apply, self.node.handle, kind, name, source, options.author or self.node.name,
      options.reason or "", options.if_version, options.combine or false, text.optional_ms(options, "timeout"))
  end

  --- Rolls back to the previously active policy, or to the version that you pass as the option `to`. Version 0 is the
  --- built-in policy. With `if_version`, the rollback happens only if that version is active. If you roll back because
  --- a policy failed, pass the failed version's number as the option `failed`. The rollback then happens only if that
  --- version is still active, and the policy history records that it failed.
  ---@param kind string The kind of policy, such as "placement".
  ---@param options { author: string?, reason: string?, to: integer?, failed: integer?, if_version: integer?,
  --- timeout: number|string? }? `author` and `reason` are recorded in the policy history. The options `to`, `failed`
  --- and `if_version` are described above.
  ---@return integer? version the new version number of the restored policy
  ---@return string? message
  ---@return string? code
  function Nodosum:rollback_policy(kind, options)
    check_rollback(options)
    options = options or {}
    return task.await(core.policy_rollback, self.node.handle, kind, options.author or self.node.name,
      options.reason or "", options.to or -1, options.failed or 0, options.if_version,
      text.optional_ms(options, "timeout"))
  end
end
