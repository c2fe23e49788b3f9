-- Checks the alert rules and the metrics of a real node with Prometheus' own promtool.

local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.io.http"
local json <const> = require "mycorrizal.json"
local prometheus <const> = require "spec.support.prometheus"
local uv <const> = require "luv"

local RULES <const> = "modules/metrics/alerts.yml"

describe("the Prometheus alert rules", function()
  it("fire for each fault that alerts_test.yml simulates", function()
    local status, output = prometheus.promtool("/dev/null", "test", "rules", "spec/modules/alerts_test.yml")
    assert.equal(0, status, output)
  end)
end)

describe("the metrics of a healthy single node", function()
  local folder, node, text, families

  setup(function()
    folder = helper.new_folder()
    local workflow <const> = helper.write(folder .. "/copy.lua",
      'return { { "generate", count = 3 }, { "file", path = "out.jsonl" } }')
    local config <const> = helper.write(folder .. "/node.lua", ([[return { workflows = { %q }, modules = {
      { "metrics", listen = "127.0.0.1:0", refresh = "0s" }, { "control", listen = "127.0.0.1:0" },
    } }]]):format(workflow))
    node = helper.start_node(folder, "--config", config)
    local ran <const> = helper.pulse(node, { "-e", [[
      local carts = assert(mycel:septum("carts", { kind = "durable" }))
      for i = 1, 20 do assert(carts:put("k" .. i, "v")) end
      local stream = assert(cytoplasm:stream("orders", {}))
      assert(stream:consume("billing", {}, function() end)):close()
      for _ = 1, 7 do assert(stream:publish("orders.new", "x")) end
      return node.modules.metrics.handle.address]] })
    local url <const> = ("http://%s/metrics"):format(assert(ran.out:match "127[%d.:]+", ran.err))
    helper.wait_until("the workflow's records", 30, function()
      text = assert(http.request("GET", url)).body
      families = prometheus.parse(text)
      return prometheus.value(families, "mycorrizal_workflow_records_written_total") == 3
    end)
  end)

  teardown(function()
    helper.stop_node(node)
    helper.remove(folder)
  end)

  local function value(name, labels) return prometheus.value(families, "mycorrizal_" .. name, labels) end

  it("include latency histograms", function()
    local writes <const> = value("operation_duration_seconds_count", { kind = "write" })
    assert.is_true(writes >= 20)
    assert.equal(writes, value("operation_duration_seconds_bucket", { kind = "write", le = "+Inf" }))
    assert.is_true(value("operation_duration_seconds_sum", { kind = "write" }) > 0)
    assert.is_true(value("workflow_write_duration_seconds_count", { workflow = "copy", step = "file" }) >= 1)
  end)

  it("include the lag of each consumer group", function()
    assert.equal(7, value("consumer_lag_messages", { stream = "orders", group = "billing" }))
  end)

  it("report zero connected workflow daemons, without creating the internal _fleet septum", function()
    assert.same({ 1, 0 }, { value "fleet_up", value("fleet_daemons", { state = "connected" }) })
    assert.is_nil(value("septum_keys", { septum = "_fleet" }))
  end)

  it("pass promtool's checks, except for three _ms names that remain for compatibility", function()
    local _, output = prometheus.promtool(helper.write(folder .. "/metrics.txt", text), "check", "metrics")
    local names <const> = {}
    for line in output:gmatch "[^\n]+" do names[#names + 1] = line:match "^%S+" end
    assert.same({ "mycorrizal_loop_lag_max_ms", "mycorrizal_loop_lag_p99_ms", "mycorrizal_store_behind_ms" }, names)
  end)

  it("fire no alert", function()
    local series <const> = { { series = 'up{job="mycorrizal"}', values = "1x70" } }
    for name, sample in text:gmatch "\n([^#\n][^\n]*) ([^ \n]+)" do
      -- Event-loop lag depends on the machine that runs the specs.
      series[#series + 1] = name ~= "mycorrizal_slow" and { series = name, values = sample .. "x70" } or nil
    end
    local test <const> = helper.write(folder .. "/test.yml", json.encode {
      rule_files = { uv.cwd() .. "/" .. RULES },
      tests = { {
        interval = "1m", input_series = series, promql_expr_test = { { expr = "ALERTS", eval_time = "65m" } },
      } },
    })
    local status, output = prometheus.promtool("/dev/null", "test", "rules", test)
    assert.equal(0, status, output)
  end)
end)
