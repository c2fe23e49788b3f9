-- Former `require` names of the core's files, without the prefix "mycorrizal.". Each module's manifest lists its own.

--- Maps an old name to the current one. The entry of a directory also applies to the files in it.
---@type table<string, string>
local M <const> = {
  apply_config = "node.apply_config", declare = "node.apply_config", options = "node.options", start = "node.start",

  behind = "mycel.write_behind", changes = "mycel.atomic_updates", containers = "mycel.collections",
  listing = "mycel.shard_listing", loader = "mycel.read_through", many = "mycel.batch", outbox = "mycel.outbox",
  septum_spec = "mycel.septum_spec", shard_listing = "mycel.shard_listing", transaction = "mycel.transaction",
  watch = "mycel.watch",

  later = "jobs.delayed_and_cron", ["cytoplasm.scheduling"] = "jobs.delayed_and_cron",
  subscription = "cytoplasm.subscription", consumer = "stream.consumer", ["command.scheduling"] = "command.jobs",
  stream_partitions = "stream.partitions", stream_queries = "stream.queries", worker = "jobs.worker",
  fence = "nodosum.fence", lock = "nodosum.lock", channel = "hypha.channel", services = "hypha.services",

  module = "modules.loader", native = "modules.native", native_module = "modules.native",
  placement = "policy.placement_preview", topology = "policy.topology_preview",
  ["policy.leaders"] = "policy.election_preview",

  audit = "admin.audit", reference = "admin.api_reference", requests = "admin.requests",
  rights = "admin.required_rights", session = "admin.repl_session", tunnel = "admin.tunnel", ["io.admin"] = "admin",
  ["access.right"] = "access.permissions", ["admin.locals"] = "admin.repl_locals",
  ["command.overwrite_rights"] = "command.authorize_replace", ["command.event_log"] = "command.show_logs",
  ["admin.connection_limit"] = "admin.limits",

  dns = "io.dns_message", ["io.files"] = "io.directory", ["io.frame"] = "io.admin_frame", ["io.host"] = "io.connect",
  ["io.lines"] = "io.rotating_log", ["io.secured"] = "io.tls", ["io.stream"] = "io.socket",

  belongings = "util.session_resources", intake = "util.byte_reader", known = "util.unknown_options",
  number = "util.format_number", program = "util.run_script", same = "util.deep_equal", show = "util.pretty_print",
}

for name in ([[base64 byte_reader call_site cron deep_equal diff handler iterators list_argument pretty_print redact
  session_resources unknown_options value]]):gmatch "%S+" do
  M[name] = "util." .. name
end

return M
