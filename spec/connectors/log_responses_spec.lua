-- Uses a mock server to test how the destinations elasticsearch, loki and otlp treat responses that are hard to provoke
-- from a real server.

local destinations <const> = require "spec.support.log_destination"
local helper <const> = require "spec.support.helper"
local http <const> = require "mycorrizal.http"
local json <const> = require "mycorrizal.json"
local log_fields <const> = require "mycorrizal.connector.log_fields"
local protobuf <const> = require "mycorrizal.protobuf"

local PATHS <const> = { elasticsearch = "/_bulk", loki = "/loki/api/v1/push", otlp = "/v1/logs" }
local PROTOBUF <const> = { ["Content-Type"] = "application/x-protobuf" }

local function records(count)
  local lines <const> = {}
  for i = 1, count do lines[i] = ('{"message":"m%d;"}\n'):format(i) end
  return table.concat(lines)
end

local function numbers_in(request)
  local numbers <const> = {}
  for number in request.body:gmatch "m(%d+);" do numbers[#numbers + 1] = tonumber(number) end
  return numbers
end

local function bulk_response(statuses)
  local items, has_errors = {}, false
  for i, status in ipairs(statuses) do
    has_errors = has_errors or status >= 300
    items[i] = { index = { status = status, error = status >= 300 and { type = "problem", reason = "why" } or nil } }
  end
  return { body = json.encode { errors = has_errors, items = items } }
end

describe("the log destination", function()
  local server, url, respond, requests, opened

  before_each(function()
    server, requests, opened = assert(http.serve { listen = "127.0.0.1:0" }), {}, nil
    url = "http://" .. server.address
    for _, path in pairs(PATHS) do
      server:route("POST", path, function(request)
        requests[#requests + 1] = request
        return respond(request)
      end)
    end
  end)
  after_each(function()
    if opened then opened:close() end
    server:close()
  end)

  local function open(name, options)
    options = options or {}
    options.url, options.compression = options.url or url, options.compression or "none"
    if name == "elasticsearch" then options.index = options.index or "logs" end
    local write
    write, opened = destinations.open(name, options)
    return write
  end

  local function sent()
    local lists <const> = {}
    for i, request in ipairs(requests) do lists[i] = numbers_in(request) end
    return lists
  end

  for name, path in pairs(PATHS) do
    local function accept(request)
      if name ~= "elasticsearch" then return { status = name == "loki" and 204 or 200, body = "" } end
      local statuses <const> = {}
      for i in ipairs(numbers_in(request)) do statuses[i] = 201 end
      return bulk_response(statuses)
    end

    it(name .. " limits the count and size of the records in a request", function()
      respond = accept
      assert(open(name, { many = 2, request_size = 1000, url = url .. path .. "/" })(
        records(3) .. ('{"message":"m4;%s"}\n'):format(("x"):rep(1000)) .. records(1)))
      assert.same({ { 1, 2 }, { 3 }, { 4 }, { 1 } }, sent())
    end)

    it(name .. " compresses requests", function()
      respond = function() return { status = 503 } end
      open(name, { compression = "gzip" })(records(1))
      assert.same({ "gzip", "\31\139" }, { requests[1].headers["content-encoding"], requests[1].body:sub(1, 2) })
    end)

    it(name .. " retries only the request that got 429, 502 or 503, and obeys Retry-After", function()
      local write <const> = open(name, { many = 1 })
      local errors <const> = { [2] = { status = 429 }, [3] = { status = 502 } }
      errors[6] = { status = 503, headers = { ["Retry-After"] = "3600" } }
      respond = function(request) return errors[#requests] or accept(request) end
      assert.equal("EBUSY", select(3, write(records(3))))
      assert.equal("EBUSY", select(3, write()))
      assert.same({ true, {} }, { write() })
      assert.equal("EBUSY", select(3, write(records(1))))
      assert.matches("status 503", (select(2, write())))
      assert.same({ { 1 }, { 2 }, { 2 }, { 2 }, { 3 }, { 1 } }, sent())
      assert.equal(requests[2].body, requests[4].body)
    end)

    it(name .. " splits a rejected request, and fails only the records that the server rejects", function()
      local status <const> = name == "otlp" and 413 or 400
      respond = function(request)
        if #numbers_in(request) > 4 then return { status = 413 } end
        return request.body:find "m6;" and { status = status, body = "too old\n" } or accept(request)
      end
      local failures <const> = select(2, assert(open(name)(records(9))))
      assert.same({ 1, 6 }, { #failures, failures[1].row })
      assert.matches(status .. ": too old", failures[1].reason)
      assert.same({ { 1, 2, 3, 4 }, { 5 }, { 7, 8, 9 } }, { sent()[2], sent()[5], sent()[7] })
    end)

    it(name .. " does not mistake a login page or a redirect for a success", function()
      local write <const> = open(name)
      respond = function() return { headers = { ["Content-Type"] = "text/html" }, body = "<p>Log in</p>" } end
      local done, message, code = write(records(1))
      assert.same({ nil, "EDENIED" }, { done, code })
      assert.matches("does not confirm the records.*200: <p>Log in", message)
      respond = function() return { status = 302, headers = { Location = "/login" } } end
      done, message, code = write()
      assert.same({ nil, name == "otlp" and "EINVAL" or "EDENIED" }, { done, code })
      assert.matches("redirects to /login", message)
    end)

    it(name .. " fails a run and a dry run on 401, without showing the password", function()
      respond = function() return { status = 401, body = "hunter2 is wrong" } end
      local step <const> = ("{ %q, url = %q, user = 'ana', password = 'hunter2', index = %q }")
        :format(name, url, name == "elasticsearch" and "logs" or nil)
      for _, result in ipairs { destinations.run(records(1), step), destinations.run(records(1), step, "try") } do
        assert.equal(1, result.status)
        assert.matches("rejects the credentials with status 401: *** is wrong", result.err .. result.out, 1, true)
      end
      assert.equal("Basic YW5hOmh1bnRlcjI=", requests[1].headers.authorization)
    end)
  end

  it("loki stalls its workflow on status 401, and resumes when the credentials are accepted", function()
    respond = function() return { status = 401 } end
    local folder <const> = helper.new_folder()
    local config <const> = helper.write(folder .. "/node.lua", ([[return {
      workflows = { published = "connections", stalled_after = "100ms" },
      connections = { logs = { "loki", url = %q, tenant = "shop" } } }]]):format(url))
    local node <const> = helper.start_node(folder, "--config", config)
    finally(function()
      helper.stop_node(node)
      helper.remove(folder)
    end)
    local applied <const> = helper.pulse(node, { "workflow", "apply",
      helper.write(folder .. "/ship.lua", 'return { { "generate", rate = 20 }, { "loki", connection = "logs" } }') })
    assert.equal(0, applied.status, applied.err)
    local function wait_for(state)
      return helper.wait_until("the state " .. state, 60, function()
        local row <const> = json.decode(helper.pulse(node, { "workflow", "list", "--json" }).out)[1]
        return row and row.state == state and row
      end, "100ms")
    end
    assert.matches("rejects the credentials with status 401", wait_for("stalled").message)
    assert.equal("shop", requests[1].headers["x-scope-orgid"])
    respond = function() return { status = 204 } end
    wait_for "running"
  end)

  it("elasticsearch retries or fails each record according to its own status in a bulk response", function()
    local write <const> = open("elasticsearch", { api_key = "KEY" })
    local answers <const> = { { 201, 400, 429, 201, 503 }, { 201, 403 }, { 201 } }
    respond = function() return bulk_response(answers[#requests]) end
    assert.equal("EBUSY", select(3, write(records(5))))
    assert.equal("EDENIED", select(3, write()))
    assert.same({ true, { { row = 2, reason = "400: problem: why" } } }, { write() })
    assert.same({ { 1, 2, 3, 4, 5 }, { 3, 5 }, { 5 } }, sent())
    assert.equal("ApiKey KEY", requests[1].headers.authorization)
  end)

  it("elasticsearch fails a record that the server diverts to a data stream's failure store", function()
    local items <const> = { { create = { status = 201 } }, { create = { status = 201, failure_store = "used" } } }
    respond = function() return { body = json.encode { errors = false, items = items } } end
    local _, failures <const> = open "elasticsearch" (records(2))
    assert.same({ 1, 2 }, { #failures, failures[1].row })
    assert.matches("failure store", failures[1].reason)
    assert.matches("items.*.failure_store", requests[1].query.filter_path, 1, true)
  end)

  it("elasticsearch rejects an update through an alias only if another index is known to have the row", function()
    local write <const>, warnings <const> = open("elasticsearch", { index = "rows", id_field = "id" }), {}
    local update <const>, count = '{"_op":"update","id":1}\n', { status = 403 }
    function opened.handle.log(_, message) warnings[#warnings + 1] = message end
    server:route("POST", "/rows/_count", function() return count end)
    respond = function() return { body = '{"items":[{"index":{"status":201,"_index":"rows-2"}}]}' } end
    assert(write(update) and write(update))
    assert.equal(1, #warnings)
    assert.matches("403: cannot verify updates through the alias rows", warnings[1])
    count = { status = 503 }
    assert.equal("EBUSY", (select(3, write(update))))
    count = { body = '{"count":0}' }
    assert(write())
    count = { body = '{"count":1}' }
    assert(write '{"_op":"insert","id":2}\n')
    assert.matches("the alias rows has several indexes", (select(2, write(update))))
  end)

  it("elasticsearch does not let a retry overwrite a newer version of a document", function()
    local write <const> = open("elasticsearch", { id_field = "id" })
    respond = function() return bulk_response(#requests == 1 and { 429, 201, 201 } or { 200, 200 }) end
    assert.is_nil((write '{"id":"a","v":"m1;"}\n{"id":"b","v":"m2;"}\n{"id":"a","v":"m3;"}\n'))
    assert(write())
    assert.same({ 1, 3 }, sent()[2])
  end)

  it("elasticsearch builds index names and IDs from record fields, and rejects records that lack them", function()
    respond = function() return bulk_response { 201 } end
    local _, failures <const> = open("elasticsearch", { index = "{app}-{at:%Y.%m}", id_field = "id" }) [[
{"app":"a\"b","at":"2024-05-01T00:00:00Z","id":7}
{"app":"<other","at":"2024-05-01T00:00:00Z","id":8}
{"app":"a","id":9}
{"app":"a","at":"2024-05-01T00:00:00Z"}
]]
    assert.equal('{"index":{"_index":"a\\"b-2024.05","_id":"7"}}', requests[1].body:match "[^\n]*")
    assert.matches("valid index name", failures[1].reason)
    assert.matches("needs the field at", failures[2].reason)
    assert.matches("document ID", failures[3].reason)
  end)

  it("elasticsearch deletes the document of a deleted row, and the old document after a key change", function()
    respond = function()
      return { body = '{"errors":false,"items":[{"delete":{"status":404}},{"delete":{"status":200}},'
        .. '{"index":{"status":201}}]}' }
    end
    local update <const> = '{"_op":"update","id":7,"_old":{"id":1}}\n'
    assert.same({ true, {} }, { open("elasticsearch", { id_field = "id" })('{"_op":"delete","id":2}\n' .. update) })
    assert.equal('{"delete":{"_index":"logs","_id":"2"}}\n{"delete":{"_index":"logs","_id":"1"}}\n'
      .. '{"index":{"_index":"logs","_id":"7"}}\n' .. update, requests[1].body)
  end)

  it("elasticsearch accepts a delete from an index that does not exist", function()
    respond = function()
      return { body = '{"errors":true,"items":[{"delete":{"status":404,"error":{"type":"index_not_found"}}}]}' }
    end
    assert.same({ true, {} }, { open("elasticsearch", { id_field = "id" }) '{"_op":"delete","id":2}\n' })
  end)

  for reason, options in pairs {
    ["create only appends"] = { action = "create" }, ["contains a date"] = { index = "logs-{at:%Y}" },
    ["lacks a field"] = { index = "logs-{app}" },
  } do
    it("elasticsearch fails on a delete whose document it cannot address: " .. reason, function()
      options.id_field = "id"
      for _, change in ipairs { '"_op":"delete"', '"_op":"update","_old":{"id":1}' } do
        local line <const> = ('{%s,"id":2,"at":"2024-05-01T10:00:00Z"}\n'):format(change)
        assert.matches(reason .. ".*changes = false", (select(2, open("elasticsearch", options)(line))))
      end
      assert.same({}, requests)
    end)
  end

  it("elasticsearch does not discard records when the cluster has reached its shard limit", function()
    local write <const>, failure <const> = open "elasticsearch", {
      type = "validation_exception", reason = "Validation Failed: 1: this action would add [2] shards, but this "
        .. "cluster currently has [1000]/[1000] maximum normal shards open;",
    }
    for _, response in ipairs {
      { body = json.encode { errors = true, items = { { create = { status = 400, error = failure } } } } },
      { status = 400, body = json.encode { error = failure } },
    } do
      respond = function() return response end
      assert.equal("EDENIED", select(3, write(records(1))))
    end
  end)

  it("otlp retries only the statuses that its specification allows", function()
    local write <const> = open "otlp"
    for status, code in pairs {
      [429] = "EBUSY", [504] = "EBUSY", [401] = "EINVAL", [408] = "EINVAL", [501] = "EINVAL",
    } do
      respond = function() return { status = status } end
      assert.equal(code, select(3, write(records(1))))
    end
    for status, expected in pairs { [400] = { 1, 3 }, [500] = { 1, 3 }, [413] = { 5, 1 } } do
      respond = function(request) return { status = request.body:find "m2;" and status or 200, body = "" } end
      local sent_before <const> = #requests
      local failures <const> = select(2, assert(write(records(3))))
      assert.same(expected, { #requests - sent_before, #failures }, status)
    end
  end)

  it("otlp takes the trace ID, span ID and severity from fields with common names", function()
    respond = function() return { body = "" } end
    local write <const>, trace <const>, span <const> = open "otlp", ("61"):rep(16), ("62"):rep(8)
    local function log_record(fields)
      assert(write(json.encode(fields) .. "\n"))
      local message = requests[#requests].body
      for _, field in ipairs { 1, 2, 2 } do message = protobuf.decode(message)[field] end
      local decoded <const> = protobuf.decode(message)
      return { decoded[2], decoded[9], decoded[10] }
    end
    assert.same({ 17, ("a"):rep(16), ("b"):rep(8) }, log_record { level = "SEVERE", traceId = trace, span_id = span })
    assert.same({ 14, ("a"):rep(16), ("b"):rep(8) },
      log_record { severity_number = 14, traceparent = ("00-%s-%s-01"):format(trace, span) })
    assert.same({ 13, ("a"):rep(16), ("b"):rep(8) },
      log_record { Level = "WRN", otelTraceID = trace, otelSpanID = span })
    assert.same({ 17 }, log_record { severityText = "ERROR" })
    assert.same({}, log_record { level = 30, trace_id = "not hex", span_id = span })
  end)

  it("elasticsearch does not treat a truncated or contradictory bulk response as a success", function()
    local write <const>, whole <const> = open "elasticsearch", bulk_response({ 201, 400 }).body
    local bodies <const> = { bulk_response({ 201 }).body, (bulk_response({ 201, 201 }).body:gsub("false", "true")) }
    for size = 0, #whole - 1 do bodies[#bodies + 1] = whole:sub(1, size) end
    for _, body in ipairs(bodies) do
      respond = function() return { body = body } end
      assert.is_nil((write(records(2))), body)
    end
  end)

  it("loki does not mistake status 260 (ingestion blocked) for a success", function()
    respond = function() return { status = 260, body = "ingestion blocked" } end
    assert.matches("260: ingestion blocked", (select(2, open "loki"(records(1)))))
  end)

  it("loki says that an entry which is too old may have been stored by an earlier attempt", function()
    respond = function() return { status = 400, body = "entry ignored, reason: 'entry too far behind'" } end
    local _, failures <const> = open "loki"(records(2))
    assert.matches("may have been stored.*too far behind", failures[1].reason)
  end)

  it("otlp reports all records of a partly rejected request as failed, and does not resend them", function()
    local write <const>, partial <const> = open("otlp", { many = 2 }), "\10\7\8\1\18\3old"
    respond = function() return { headers = PROTOBUF, body = #requests == 1 and partial or "\10\6\18\4slow" } end
    local done <const>, failures <const> = write(records(4))
    assert.same({ true, 2, 1, 2, 2 }, { done, #failures, failures[1].row, failures[2].row, #requests })
    assert.matches("rejected 1 of the 2 records.*: old$", failures[1].reason)
    assert.matches("warns: slow$", opened.log[1])
    for size = 1, #partial - 1 do
      respond = function() return { headers = PROTOBUF, body = partial:sub(1, size) } end
      assert.is_nil((write(records(1))))
    end
  end)

  it("otlp fails only a record that is nested too deeply, and sends the others", function()
    respond = function() return { body = "" } end
    local _, failures <const> = open "otlp"(('{"a":%s%s}\n'):format(("["):rep(31), ("]"):rep(31)) .. records(1))
    assert.same({ { row = 1, reason = "the record is nested more than 30 levels deep" } }, failures)
    assert.same({ { 1 } }, sent())
  end)

  it("(loki, otlp or elasticsearch) rejects an invalid option with an error that names the option", function()
    for options, message in pairs {
      ['"loki", label_fields = { "k8s.app" }'] = 'as in label_fields = { app = "k8s.app" }',
      ['"loki", labels = { "host" }'] = "from the records, use the option label_fields",
      ['"otlp", password = "x"'] = "user must be set too",
      ['"otlp", body_field = ""'] = "body_field must name a field",
      ['"elasticsearch", index = "a", token = "x", api_key = "y"'] = "several kinds of credentials",
      ['"elasticsearch", index = "a{"'] = "index: the template has an unmatched {",
    } do
      local result <const> = destinations.run(records(1), ("{ %s, url = %q }"):format(options, url))
      assert.not_equal(0, result.status)
      assert.matches(message, result.err, 1, true)
    end
  end)

  it("(loki, otlp or elasticsearch) parses timestamps to the nanosecond, "
    .. "and rejects ambiguous or out-of-range values", function()
    for _, value in ipairs {
      "2024-05-01T10:00:00.25Z", "2024-05-01 10:00:00,250", "2024-05-01T04:30:00.2500000009-05:30", "1714557600.25",
      "1714557600250", "1714557600250000", "1714557600250000000",
    } do
      assert.equal(1714557600250000000, log_fields.parse_time(value), value)
    end
    for _, value in ipairs {
      "0.25", "20240501", "20240501100000", "10:00:00", "2024-02-30T10:00:00Z", "2024-13-01T10:00:00Z",
      "2024-05-01T10:00:00 CEST", "0001-01-01T00:00:00Z", "9999-01-01T00:00:00Z", "9999999999",
    } do
      assert.is_nil(log_fields.parse_time(value), value)
    end
  end)
end)
