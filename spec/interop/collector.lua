-- The otlp destination against the OTLP receiver of the OpenTelemetry collector. Run it with scripts/interop logs.

local clusters <const> = require "spec.support.cluster"
local destinations <const> = require "spec.support.log_destination"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"

describe("with the OpenTelemetry collector's receiver, otlp", function()
  local process, step

  before_each(function()
    local address <const> = "127.0.0.1:" .. clusters.free_ports(1)[1]
    process = helper.spawn { "build/collector/collector", address }
    step = ('{ "otlp", url = "http://%s" }'):format(address)
    helper.wait_until("the receiver to listen", 60, function() return process.err:find "listening", process.err end)
  end)
  after_each(function()
    process:kill "sigkill"
    process:wait_end()
  end)

  -- Stops the receiver, and returns the log records that it accepted and the last resource.
  local function received()
    process:kill "sigterm"
    process:wait_end()
    local records, resource = {}, nil
    for line in process.out:gmatch "[^\n]+" do
      for _, logs in ipairs(assert(json.decode(line)).resourceLogs) do
        resource = logs.resource
        for _, record in ipairs(logs.scopeLogs[1].logRecords) do records[#records + 1] = record end
      end
    end
    return records, resource
  end

  it("preserves the type of each value", function()
    local result <const> = destinations.run('{"time":1714557600,"severity":"err","message":"Zoë","n":-7,"x":1.10,'
      .. '"list":[true,null,{"a":"b"}],"huge":18446744073709551616}\n', step)
    assert.equal(0, result.status, result.err)
    local records <const>, resource <const> = received()
    assert.same({ { key = "service.name", value = { stringValue = "ship" } } }, resource.attributes)
    assert.truthy(records[1].observedTimeUnixNano)
    records[1].observedTimeUnixNano = nil
    assert.same({ {
      timeUnixNano = "1714557600000000000", severityNumber = 17, severityText = "err", body = { stringValue = "Zoë" },
      attributes = {
        { key = "time", value = { intValue = "1714557600" } }, { key = "severity", value = { stringValue = "err" } },
        { key = "n", value = { intValue = "-7" } }, { key = "x", value = { doubleValue = 1.1 } },
        { key = "list", value = { arrayValue = { values = {
          { boolValue = true }, {}, { kvlistValue = { values = { { key = "a", value = { stringValue = "b" } } } } },
        } } } },
        { key = "huge", value = { stringValue = "18446744073709551616" } },
      },
    } }, records)
  end)

  it("fails only the request that the receiver rejects", function()
    local result <const> = destinations.run(('{"id":1}\n'):rep(1500) .. '{"wrong":true}\n{"id":2}\n', step)
    assert.equal(1, result.status)
    assert.matches("in.jsonl:1001: [^\n]*400: the attribute wrong is not allowed", result.err)
    assert.equal(1000, #received())
  end)

  it("sends nothing in a dry run", function()
    assert.equal(0, destinations.run('{"id":1}\n', step, "try").status)
    assert.same({}, (received()))
  end)
end)
