-- Maps an identity provider's account to an ordinary user of the cluster, so permissions, revocation and the audit log
-- work as usual. The user's field `oidc` identifies the account by issuer and subject. The user name does not identify
-- it, because people can often choose their own name at the provider.

local access <const> = require "mycorrizal.access"
local core <const> = require "mycorrizal.core"
local json <const> = require "mycorrizal.json"
local task <const> = require "mycorrizal.task"

local M <const> = {}

local USER_NAME_BYTES_MAX <const> = 48 -- leaves room for "sso." and a suffix within a user name's 63 bytes
local USER_VISIBLE_TIMEOUT <const> = "5s"

--- Returns the account's groups, or nil if the claim is absent. A name with dots can also select a nested claim.
---@param claims table
---@param claim string
---@return any[]?
function M.read_groups(claims, claim)
  local value = claims[claim]
  if value == nil then
    value = claims
    for name in claim:gmatch "[^.]+" do value = type(value) == "table" and value[name] or nil end
  end
  if type(value) == "string" then return { value } end
  return type(value) == "table" and value or nil
end

--- Returns the account's readable name, or nil if the claims have none.
---@param claims table
---@return string?
function M.username_of(claims)
  for _, claim in ipairs { "preferred_username", "email" } do
    if type(claims[claim]) == "string" and claims[claim] ~= "" then return claims[claim] end
  end
  return nil
end

local function map_groups_to_roles(node, settings, claims)
  local defined_roles <const>, seen, roles = node.access:list "role", {}, {}
  for _, group in ipairs(M.read_groups(claims, settings.groups_claim) or {}) do
    for _, role in ipairs(settings.roles[group] or {}) do
      if not defined_roles[role] and not access.built_in()[role] then
        core.warned("control", ("oidc_roles names the role '%s', which does not exist: create it with `pulse role set`")
          :format(role))
      elseif not seen[role] then
        seen[role], roles[#roles + 1] = true, role
      end
    end
  end
  table.sort(roles)
  return roles
end

-- Ranges of code points that are invisible, change the direction of text, or are spaces, punctuation or symbols.
local UNREADABLE_RANGES <const> = {
  { 0x80, 0xBF }, { 0x34F, 0x34F }, { 0x61C, 0x61C }, { 0x115F, 0x1160 }, { 0x1680, 0x1680 }, { 0x17B4, 0x17B5 },
  { 0x180B, 0x180F }, { 0x2000, 0x2BFF }, { 0x3000, 0x3003 }, { 0x3164, 0x3164 }, { 0xE000, 0xF8FF },
  { 0xFE00, 0xFE6F }, { 0xFEFF, 0xFEFF }, { 0xFFA0, 0xFFA0 }, { 0xFFF0, 0xFFFF }, { 0xE0000, 0x10FFFF },
}

local function readable_character(character)
  if #character == 1 then return character:match "[A-Za-z0-9._-]" or "_" end
  if not utf8.len(character) then return "_" end
  local code_point <const> = utf8.codepoint(character)
  for _, range in ipairs(UNREADABLE_RANGES) do
    if code_point >= range[1] and code_point <= range[2] then return "_" end
  end
  return character
end

-- Returns the user name for an account's name. Letters of all scripts are retained, and other characters become _.
local function user_name_for(account_name)
  local name = ""
  for character in account_name:gmatch ".[\x80-\xBF]*" do
    local readable <const> = readable_character(character)
    if #name + #readable > USER_NAME_BYTES_MAX then break end
    name = name .. readable
  end
  return "sso." .. name
end

-- Returns the user name for an account, and the account's existing user if it has one.
local function find_user(node, account_hash, claims)
  local users <const> = node.access:list "user"
  for name, user in pairs(users) do
    if user.document.oidc == account_hash then return name, user end
  end
  local name <const> = user_name_for(M.username_of(claims) or claims.sub)
  return users[name] and name .. "-" .. account_hash:sub(1, 8) or name, nil
end

-- Waits until this node has applied a committed change to a user, which can take a moment on a Raft follower.
local function await_version(node, name, version)
  while (node.access:list "user"[name] or { version = 0 }).version < version do task.sleep "10ms" end
  return true
end

local function store_user(node, name, user, document, client)
  local old_roles <const>, new_roles = user and table.concat(user.document.roles, ","),
    table.concat(document.roles, ",")
  if old_roles == new_roles then return true end
  -- For a new user or one without roles, set a secret that nobody knows. It ends this name's sessions and credential.
  local secret <const> = (not user or new_roles == "") and access.new_secret() or nil
  local version <const>, message, code = node.access:set("user", name, document, secret, user and user.version or 0)
  if not version then return nil, ("cannot store the user %s: %s"):format(name, message), code end
  node.audit:add({ name = name, from = client },
    { op = "command", name = "user set", args = { name = name }, flags = { role = new_roles } }, true,
    { before = old_roles, after = new_roles })
  return task.deadline(USER_VISIBLE_TIMEOUT, await_version, node, name, version)
end

local function explain_missing_roles(groups_claim, claims)
  if M.read_groups(claims, groups_claim) then return "the option oidc_roles lists none of the user's groups" end
  if type(claims._claim_names) == "table" and claims._claim_names[groups_claim] then
    return "the account has too many groups for the ID token (use app roles, or send only the groups that are assigned "
      .. "to the application)"
  end
  return ("the identity provider sent no claim '%s'"):format(groups_claim)
end

--- Creates or updates the user of an account, with the roles of its groups. An account without roles is rejected, and
--- loses the roles and sessions that it had.
---@param node myco.node
---@param settings control.oidc.settings
---@param claims table Verified claims.
---@param client string The client's address.
---@return string? name
---@return string? message
---@return string? code
function M.provision_user(node, settings, claims, client)
  if not node.access:is_known() then
    return nil, "this node has not loaded the cluster's users yet: retry in a moment", "EUNAVAILABLE"
  end
  local account_hash <const> = core.digest(json.encode { settings.issuer, claims.sub })
  local roles <const> = map_groups_to_roles(node, settings, claims)
  local name <const>, user = find_user(node, account_hash, claims)
  if user or roles[1] then
    local ok <const>, message, code = store_user(node, name, user, { roles = roles, by = "oidc", oidc = account_hash },
      client)
    if not ok then return nil, message, code end
  end
  if roles[1] then return name end
  return nil, ("the account %s has no role in this cluster, because %s: ask an administrator for access"):format(
    name:sub(#"sso." + 1), explain_missing_roles(settings.groups_claim, claims)), "EDENIED"
end

return M
