-- Response schemas: sessions, users, roles and the audit log.

return {
  types = {
    User = {
      "A user.",
      name = "string", roles = "string: The user's roles, separated by commas.", version = "integer",
      by = "string?: The user who made the last change.",
    },
    Role = {
      "A role.",
      name = "string", rights = "Text: The role's permissions, separated by commas.",
      version = "integer: The version, which is 0 for a built-in role.",
      by = "string?: The user who made the last change.",
    },
    AuditEntry = {
      "An entry of the audit log.",
      n = "integer?: The entry's sequence number.", time = "string: In RFC 3339 format.", time_ms = "integer?",
      who = "Text?: The user.", from = "string?: The client's address.", what = "Text: The operation.",
      on = "Text?: The operation's arguments.", outcome = "Text?", node = "string?: The node that wrote the entry.",
    },
    ClusterAudit = {
      "The audit logs of all nodes.",
      entries = "AuditEntry[]", unreachable = "string[]: The nodes that did not respond.",
    },
    AuditVerification = {
      "The audit log's hash chain is intact.", entries = "integer", hash = "string?: The hash of the last entry.",
    },
  },
  responses = {
    ["GET /session"] = {
      "The authenticated user.",
      name = "string?", node = "string: The responding node.", cluster = "string?",
      may = "string[]: The pulse commands that the user may run.",
    },
    ["GET /sign-in"] = {
      "The state of the client's session, for the sign-in page.",
      signed_in = "boolean", has_users = "boolean", node = "string?: The responding node, while there are no users.",
      oidc_url = "string?: Where single sign-on begins, if it is configured.",
    },
    ["POST /session"] = { "The user is signed in, and the response sets the session cookie.", name = "string" },
    ["GET /users"] = "page<User>",
    ["GET /users/:name"] = "User",
    ["PUT /users/:name"] = {
      "The user was created or changed.",
      name = "string", roles = "string[]", version = "integer",
      credential = "string?: The new bearer token, if one was generated. It cannot be retrieved again.",
    },
    ["DELETE /users/:name"] = "Removed",
    ["GET /roles"] = "page<Role>",
    ["GET /roles/:name"] = "Role",
    ["PUT /roles/:name"] = {
      "The role was created or changed.", name = "string", rights = "Text[]", version = "integer",
    },
    ["DELETE /roles/:name"] = "Removed",
    ["GET /audit"] = "AuditEntry[]|ClusterAudit|AuditVerification: The entries of the responding node, those of all "
      .. "nodes (with `all`), or the result of `verify`.",
  },
}
