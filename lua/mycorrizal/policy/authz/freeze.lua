-- Authorisation for a change freeze: users have read-only access. Admins retain all permissions.

return {
  kind = "authz",
  doc = "Makes all users read-only, except admins and users who have the role given in the option `except`.",
  options = { except = { type = "string", default = "operator", doc = "role that is exempt from the freeze" } },

  allow = function(world, options)
    local rights = {}
    for _, role in ipairs(world.roles) do
      if role == options.except then return world.rights end
    end
    for _, right in ipairs(world.rights) do
      local system, method, name = right:match("^(.-):(.-):(.*)$")
      if method == "read" or method == "*" then rights[#rights + 1] = system .. ":read:" .. name end
    end
    return rights
  end,

  examples = {
    {
      given = { user = "alice", roles = { "writer" }, rights = { "*:read:*", "mycel:write:*", "cytoplasm:*:a.*" } },
      expect = { "*:read:*", "cytoplasm:read:a.*" },
    },
    { given = { user = "bob", roles = { "operator" }, rights = { "mycel:*:*" } }, expect = { "mycel:*:*" } },
  },
}
