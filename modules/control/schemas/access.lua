-- Response schemas: sessions, users, roles and the audit log.

return {
  types = {
    User = {
      "A user account of the cluster.",
      name = "string", roles = "string: The user's roles, separated by commas.", version = "integer",
      by = "string?: The user who last changed this user account.",
    },
    Role = {
      "A role: a named set of permissions that users can be given.",
      name = "string", rights = "Text: The role's permissions, separated by commas.",
      version = "integer: The version of the role's definition, or 0 for a built-in role.",
      by = "string?: The user who last changed the role.",
    },
    AuditEntry = {
      "An entry of the audit log.",
      n = "integer?: The entry's sequence number in the audit log.",
      time = "string: When the operation was logged, in RFC 3339 format.", time_ms = "integer?",
      who = "Text?: The user who requested the operation.",
      from = "string?: The network address of the client that sent the request.",
      what = "Text: The operation that was requested.",
      on = "Text?: The operation's arguments.", outcome = "Text?",
      node = "string?: The node that wrote the audit log entry.",
    },
    ClusterAudit = {
      "The audit logs of all nodes.",
      entries = "AuditEntry[]",
      unreachable = "string[]: The nodes whose audit logs are missing because the nodes did not respond.",
    },
    AuditVerification = {
      "The result of a successful audit log verification: no entry was modified or removed.", entries = "integer",
      hash = "string?: The hash of the last entry in the audit log.",
    },
  },
  responses = {
    ["GET /session"] = {
      "The authenticated user.",
      name = "string?", node = "string: The name of the node that answered the request.", cluster = "string?",
      may = "string[]: The pulse commands that the user may run.",
    },
    ["GET /sign-in"] = {
      "The state of the client's session, for the sign-in page.",
      signed_in = "boolean", has_users = "boolean",
      node = "string?: The name of the node that answered. Present only while the cluster has no users.",
      oidc_url = "string?: The URL that starts single sign-on, if single sign-on is configured.",
    },
    ["POST /session"] = { "The user is signed in, and the response sets the session cookie.", name = "string" },
    ["GET /users"] = "page<User>",
    ["GET /users/:name"] = "User",
    ["PUT /users/:name"] = {
      "The user was created or changed.",
      name = "string", roles = "string[]", version = "integer",
      credential = "string?: The new bearer token, if one was generated. The token cannot be retrieved again.",
    },
    ["DELETE /users/:name"] = "Removed",
    ["GET /roles"] = "page<Role>",
    ["GET /roles/:name"] = "Role",
    ["PUT /roles/:name"] = {
      "The role was created or changed.", name = "string", rights = "Text[]", version = "integer",
    },
    ["DELETE /roles/:name"] = "Removed",
    ["GET /audit"] = "AuditEntry[]|ClusterAudit|AuditVerification: The audit log entries of the responding node. With "
      .. "the parameter `all`, the response has the entries of all nodes. With `verify`, it has the result of checking "
      .. "the log for tampering.",
  },
}
