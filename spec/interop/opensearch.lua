-- The elasticsearch destination against a real OpenSearch node. Run it with scripts/interop logs.

local clusters <const> = require "spec.support.cluster"
local destinations <const> = require "spec.support.log_destination"
local helper <const> = require "spec.support.helper"
local http_client <const> = require "mycorrizal.io.http_client"
local json <const> = require "mycorrizal.json"
local scenario <const> = require "spec.support.crash_scenario"

-- OpenSearch refuses to run as root, and needs a writable home. Only the modules for HTTP are loaded.
local START <const> = [[
set -e
prefix=$PWD/build/opensearch
cd "$1"
cp -R "$prefix"/libexec/opensearch/{agent,bin,config} .
mkdir logs modules plugins tmp
ln -s "$prefix/libexec/opensearch/lib" lib
cp -R "$prefix/libexec/opensearch/modules/transport-netty4" modules
user=()
if [ "$(id -u)" = 0 ]; then chown -R nobody . && user=(setpriv --reuid=nobody --regid=nogroup --clear-groups); fi
export OPENSEARCH_JAVA_HOME=$prefix/lib/jvm OPENSEARCH_TMPDIR=$PWD/tmp
export OPENSEARCH_JAVA_OPTS="-Xms512m -Xmx512m -XX:TieredStopAtLevel=1"
exec "${user[@]}" bin/opensearch -Ediscovery.type=single-node -Enetwork.host=127.0.0.1 -Ehttp.port="$2" \
  -Etransport.port="$3" -Ecluster.routing.allocation.disk.threshold_enabled=false -Ehttp.max_content_length=2mb
]]

describe("with OpenSearch, elasticsearch", function()
  local folder, process, url

  local function ask(method, path, body)
    local client <close> = assert(http_client.new { proxy = false, response_max = 1 << 28, timeout = 120 })
    local response <const>, message = client:request {
      method = method, url = url .. path, body = body, headers = { ["Content-Type"] = "application/json" },
    }
    if not response or response.status >= 300 then return nil, message or response.body end
    return response.body
  end

  -- Returns the JSON text of each document.
  local function documents(index)
    assert(ask("POST", "/" .. index .. "/_refresh", ""))
    local found <const> = {}
    for source in assert(ask("GET", "/" .. index .. "/_search?size=10000")):gmatch '"_source":(%b{})' do
      found[#found + 1] = source
    end
    table.sort(found)
    return found
  end

  local function ship(options, lines, command)
    return destinations.run(lines, ('{ "elasticsearch", url = %q, %s }'):format(url, options), command)
  end

  setup(function()
    local ports <const> = clusters.free_ports(2)
    folder, url = helper.new_folder(), "http://127.0.0.1:" .. ports[1]
    process = helper.spawn { "bash", "-c", START, "-", folder, tostring(ports[1]), tostring(ports[2]) }
    helper.wait_until("OpenSearch to start", 600, function()
      if process.status then error("OpenSearch did not start: " .. process.err .. process.out) end
      return ask("GET", "/_cluster/health?wait_for_status=yellow")
    end, "500ms")
  end)
  teardown(function()
    process:kill "sigkill"
    process:wait_end()
    helper.remove(folder)
  end)

  it("passes the conformance suite", function()
    local count = 0
    assert.same({}, destinations.conformance_failures(function()
      count = count + 1
      local index <const> = "conformance-" .. count
      assert(ask("PUT", "/" .. index, '{"mappings":{"properties":{"cents":{"type":"long"}}}}'))
      return {
        side = require "connectors.elasticsearch", options = { url = url, index = index }, refused = ',"cents":"many"',
        read = function()
          local rows <const> = {}
          for i, source in ipairs(documents(index)) do
            rows[i] = json.decode(source)
            for name, value in pairs(rows[i]) do
              if type(value) ~= "string" then rows[i][name] = source:match('"' .. name .. '":([^,}]*)') end
            end
          end
          return rows
        end,
      }
    end))
  end)

  it("stores each record once when it is killed, if the records have IDs", function()
    local workflow <close> = scenario.into(
      ('"elasticsearch", url = %q, index = "kills", id_field = "id", many = 100'):format(url))
    workflow.records = 200
    assert.equal(scenario.torment(workflow, {}, 1, function()
      return scenario.look_at(table.concat(documents "kills", "\n"))
    end))
  end)

  it("fails only the records that the server rejects", function()
    local result <const> = ship('index = "app-{app}", id_field = "id"', ([[
{"id":"a","app":"shop","cents":1}
{"id":"b","app":"shop","cents":"many"}
{"id":"c","app":"Upper","cents":3}
{"id":"%s","app":"shop","cents":4}
{"id":"e","app":"shop","text":"%s"}
{"id":"a","app":"shop","cents":6}
]]):format(("d"):rep(600), ("x"):rep(3 << 20)))
    assert.equal(1, result.status)
    assert.matches("in.jsonl:2: [^\n]*400: mapper_parsing_exception", result.err)
    assert.matches("in.jsonl:3: [^\n]*400: invalid_index_name_exception", result.err)
    assert.matches("in.jsonl:4: [^\n]*400: action_request_validation_exception", result.err)
    assert.matches("in.jsonl:5: [^\n]*with status 413", result.err)
    assert.same({ '{"id":"a","app":"shop","cents":6}' }, { documents("app-shop")[1] })
  end)

  it("writes to a data stream", function()
    assert(ask("PUT", "/_index_template/events", '{"index_patterns":["events"],"data_stream":{}}'))
    local result <const> = ship('index = "events"', '{"@timestamp":"2024-05-01T10:00:00Z"}\n{"id":2}\n')
    assert.matches("in.jsonl:2: [^\n]*@timestamp", result.err)
    assert.same({ '{"@timestamp":"2024-05-01T10:00:00Z"}' }, documents "events")
  end)

  it("updates and deletes through an alias until it rolls over, and never from a data stream", function()
    assert(ask("PUT", "/rows-000001", '{"aliases":{"rows":{"is_write_index":true}}}'))
    local options <const> = 'index = "rows", id_field = "id"'
    local result = ship(options, '{"id":1}\n{"id":2}\n{"_op":"update","id":2}\n{"_op":"delete","id":2}\n'
      .. '{"_op":"delete","id":3}\n')
    assert.equal(0, result.status, result.err)
    assert.same({ '{"id":1}' }, documents "rows")
    assert(ask("POST", "/rows/_rollover", ""))
    assert.equal(0, ship(options, '{"_op":"insert","id":4}\n{"_op":"update","id":4}\n').status)
    assert.equal(2, #documents "rows")
    assert.equal(0, ship(options, '{"_op":"update","id":4}\n{"_op":"update","id":5}\n').status)
    for _, operation in ipairs { "update", "delete" } do
      result = ship(options, ('{"_op":"%s","id":1}\n'):format(operation))
      assert.equal(1, result.status)
      assert.matches("the alias rows has several indexes.*changes = false", result.err)
    end
    assert(ask("PUT", "/_index_template/appended", '{"index_patterns":["appended"],"data_stream":{}}'))
    assert(ask("PUT", "/_data_stream/appended", ""))
    result = ship('index = "appended", id_field = "id"', '{"_op":"delete","id":1}\n')
    assert.equal(1, result.status)
    assert.matches("cannot delete the row's document.*changes = false", result.err)
  end)

  it("waits while an index is blocked or closed", function()
    assert(ask("PUT", "/blocked", '{"settings":{"index.blocks.read_only_allow_delete":true}}'))
    local write <const>, destination <const> = destinations.open("elasticsearch", { url = url, index = "{to}" })
    finally(function() destination:close() end)
    assert.matches("429: cluster_block_exception", (select(2, write '{"to":"blocked"}\n{"to":"free"}\n')))
    assert(ask("PUT", "/blocked/_settings", '{"index.blocks.read_only_allow_delete":null}'))
    assert(ask("POST", "/blocked/_close", ""))
    assert.matches("index_closed_exception", (select(2, write())))
    assert(ask("POST", "/blocked/_open", ""))
    assert.same({ true, {} }, { write() })
    assert.same({ '{"to":"blocked"}', '{"to":"free"}' }, documents "blocked,free")
  end)

  it("creates nothing in a dry run", function()
    local result <const> = ship('index = "dry"', '{"id":1}\n', "try")
    assert.equal(0, result.status, result.err)
    assert.is_nil((ask("GET", "/dry")))
  end)
end)
