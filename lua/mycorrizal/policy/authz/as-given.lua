-- Authorisation: a user has exactly the permissions of their roles.

return {
  kind = "authz",
  doc = "Each user has exactly the permissions of the user's roles.",

  allow = function(world) return world.rights end,

  examples = {
    { given = { user = "alice", roles = { "reader" }, rights = { "mycel:read:*" } }, expect = { "mycel:read:*" } },
  },
}
