-- Catches a Lua module that was renamed without an alias, which breaks programs written for an earlier release.

-- The released mycorrizal.* modules that the manual did not list. spec/released/lua_exports_spec.lua checks the modules
-- that it listed.
local RELEASED <const> = [[
  access audit changes declare diff discovery discovery.kit discovery.source dns fence intake io.admin io.dns io.files
  io.frame io.http io.lines io.tty many module modules options placement program reference requests rights session
  show start topology tunnel value belongings daemon.outbox follow http.socket io.inbox io.input io.machine io.packed
  io.room io.watch io.workbook io.workbook_writer io.zip known listing native same workflow.beside workflow.by_key
  workflow.callers workflow.catalog workflow.conformance workflow.fit workflow.form workflow.grown workflow.inside
  workflow.items workflow.keeper workflow.kept workflow.lookup workflow.partner workflow.password workflow.piped
  workflow.rows workflow.tables access.protocol_rights apply_config base64 byte_reader call_site compat containers
  containers.hash containers.list containers.set containers.shared containers.sorted containers.stream cron decimal
  deep_equal glob handler health_probes iterators list_argument native_module number outbox policy.leaders
  prefix_follower pretty_print protobuf redact septum_spec session_resources shard_listing stream_partitions
  stream_queries unknown_options access.right admin.locals command.overwrite_rights workflow.engine.progress
  workflow.supervisor.stall_memory workflow.failures.transient_errors command.scheduling
  workflow.engine.live_samples admin.connection_limit command.event_log
]]

describe("a renamed Lua module", function()
  it("can still be required by its released name", function()
    for name in RELEASED:gmatch("%S+") do assert.is_truthy(require("mycorrizal." .. name), name) end
  end)

  it("is the same table under its old and new names", function()
    assert.equal(require "mycorrizal.admin.required_rights", require "mycorrizal.rights")
    assert.equal(require "mycorrizal.admin", require "mycorrizal.io.admin")
    assert.equal(require "mycorrizal.mycel.collections.hash", (require "mycorrizal.containers.hash"))
    assert.equal(require "mycorrizal.connector.schema", (require "mycorrizal.workflow.fit"))
  end)
end)
