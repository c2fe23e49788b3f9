-- Authorisation: users have the permissions of their roles, and full access to septa and subjects that start with
-- their user name.

return {
  kind = "authz",
  doc = "In addition to the permissions of their roles, users get full access to the septa (key-value buckets), "
    .. "streams and subjects whose names start with their user name and a dot.",

  allow = function(world)
    local rights = { "mycel:*:" .. world.user .. ".*", "cytoplasm:*:" .. world.user .. ".*" }
    for _, right in ipairs(world.rights) do rights[#rights + 1] = right end
    return rights
  end,

  examples = {
    {
      given = { user = "shop", roles = {}, rights = { "hypha:read:*" } },
      expect = { "mycel:*:shop.*", "cytoplasm:*:shop.*", "hypha:read:*" },
    },
  },
}
