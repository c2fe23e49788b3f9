-- Checks the permissions of every admin request, however it reaches the node, and records it in the audit log.

local audit <const> = require "mycorrizal.admin.audit"
local manifests <const> = require "mycorrizal.modules.manifests"
local required_rights <const> = require "mycorrizal.admin.required_rights"

local M <const> = {}

---@class myco.authorize.caller
---@field who myco.who

--- Checks the caller's permissions. Call it before any lookup, so that an unauthorized caller cannot learn what exists.
---@param node myco.node
---@param who myco.who
---@param request table
---@return true?
---@return string? message
---@return string? code
function M.authorize(node, who, request)
  if request.op == "login" then return true end
  local required_permissions = required_rights.of(request)
  local is_allowed, denial, code = node.access:may(who)
  for _, permission in ipairs(required_permissions or { { "admin", "manage", "" } }) do
    if is_allowed then is_allowed, denial, code = node.access:may(who, table.unpack(permission)) end
  end
  if is_allowed and not required_permissions then
    local name = request.op == "command" and request.name or request.op == "inspect" and request.topic or request.op
    return nil, manifests.add_install_hint(("unknown request '%s'"):format(tostring(name))), "ENOTSUP"
  end
  return is_allowed, denial, code
end

-- Read-only requests are not audited.
local function is_audited(request)
  return request.op ~= "complete" and required_rights.changes(required_rights.of(request))
end

--- Calls `handle` if the request is allowed, and audits the request. A long-running request is audited when it starts.
---@param node myco.node
---@param caller myco.authorize.caller
---@param request table
---@param handle fun(): table?, string?, string?
---@return table? reply
---@return string? message
---@return string? code
function M.run(node, caller, request, handle)
  local audit_log, who = node.audit, caller.who
  if not who.all then node.access.revocation:wait_after_stall() end
  local is_allowed, denial, denied_code = M.authorize(node, who, request)
  if not is_allowed then
    audit_log:add(who, request, false)
    return nil, denial, denied_code
  end
  local must_audit = is_audited(request)
  local audit_at_start = must_audit and required_rights.is_audited_first(request)
  if audit_at_start then audit_log:add(who, request, true) end
  if audit_at_start or not must_audit then return handle() end
  local outcome <const> = { before = audit.state(node, request), code = "EUNKNOWN" }
  -- Audits on any exit, because a cancelled request (its permission was revoked, say) may already have taken effect.
  local _ <close> = setmetatable({}, { __close = function() audit_log:add(who, request, true, outcome) end })
  local reply, message, code = handle()
  outcome.code, outcome.after = not reply and (code or "ELUA") or nil, audit.state(node, request)
  return reply, message, code
end

return M
