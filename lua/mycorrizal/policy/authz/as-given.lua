-- Authorisation: a user has exactly the permissions of their roles.

return {
  kind = "authz",
  doc = "Users have the permissions of their roles.",

  allow = function(world) return world.rights end,

  examples = {
    { given = { user = "alice", roles = { "reader" }, rights = { "mycel:read:*" } }, expect = { "mycel:read:*" } },
  },
}
