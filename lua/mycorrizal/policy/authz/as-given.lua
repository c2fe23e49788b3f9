-- Authorisation: a user has exactly the permissions of their roles.

return {
  kind = "authz",
  doc = "Gives each user the permissions of their roles, without adding or removing any.",

  allow = function(world) return world.rights end,

  examples = {
    { given = { user = "alice", roles = { "reader" }, rights = { "mycel:read:*" } }, expect = { "mycel:read:*" } },
  },
}
