-- Tests OpenTelemetry tracing: span contents and parents, trace headers on messages, export retries, the counting of
-- dropped spans, and the OTEL_ environment variables.

local certificates = require "spec.support.certificates"
local clusters = require "spec.support.cluster"
local contexts = require "mycorrizal.traces.context"
local helper = require "spec.support.helper"
local otlp = require "spec.support.otlp"
local prometheus = require "spec.support.prometheus"
local task = require "mycorrizal.task"

local TRACE <const>, SPAN <const> = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
local PARENT <const> = ("00-%s-%s-01"):format(TRACE, SPAN)
local PROTOBUF <const> = { ["Content-Type"] = "application/x-protobuf" }

describe("a trace context", function()
  it("is parsed as the W3C standard specifies", function()
    assert.same({ trace_id = TRACE, span_id = SPAN, flags = 1, state = "a=1" },
      contexts.read { Traceparent = PARENT, Tracestate = "a=1" })
    assert.equal(3, contexts.read { traceparent = ("cc-%s-%s-ff-more"):format(TRACE, SPAN) }.flags)
    for _, wrong in ipairs {
      "", PARENT:sub(1, -2), PARENT .. "-more", PARENT:upper(), "ff" .. PARENT:sub(3), "cc" .. PARENT:sub(3) .. "0",
      ("00-%032d-%s-01"):format(0, SPAN), ("00-%s-%016d-01"):format(TRACE, 0), PARENT .. ", " .. PARENT,
    } do
      assert.is_nil(contexts.read { traceparent = wrong, tracestate = "a=1" }, wrong)
    end
    local entry <const> = "a=" .. ("x"):rep(200)
    assert.equal(entry:rep(2, ","), contexts.read { traceparent = PARENT, tracestate = entry:rep(3, ",") }.state)
    assert.is_nil(contexts.read { traceparent = PARENT, tracestate = "a=1\r\nb: 2" }.state)
  end)
end)

describe("a program's trace spans", function()
  local folder, node, traces, cytoplasm, receiver
  setup(function()
    folder = helper.new_folder()
    node = helper.open_node(folder, { cluster = "shop" })
    traces, cytoplasm = node.traces, node.cytoplasm
  end)
  teardown(function()
    node:close()
    helper.remove(folder)
  end)
  before_each(function() receiver = otlp.start() end)
  after_each(function()
    traces:stop()
    receiver:close()
  end)

  local function export(options)
    options = options or {}
    options.endpoint, options.every = options.endpoint or receiver.url, options.every or "10ms"
    assert(traces:export(options))
  end

  local function make(count)
    for i = 1, count do traces:span("s" .. i):finish() end
  end

  local function settled()
    helper.wait_until("no span waits", 30, function() return traces:counts().waiting == 0 end)
    return traces:counts()
  end

  -- Publishes a message with these headers, and returns the headers that a subscriber receives.
  local function passed(headers)
    local got
    local _ <close> = assert(cytoplasm:subscribe("passed", function(msg) got = msg.headers or {} end))
    assert(cytoplasm:flush())
    assert(cytoplasm:publish("passed", "x", { headers = headers }))
    return helper.wait_until("the message", 10, function() return got end)
  end

  it("are not recorded, and add no message headers, while tracing is off", function()
    local span <close> = traces:span("work")
    span:set("a", 1)
    traces:current():event("now")
    assert.same({ {}, { traceparent = PARENT } }, { passed(), passed { traceparent = PARENT } })
    assert.is_nil(traces:counts())
  end)

  it("record attributes and events, with invalid UTF-8 replaced and size limits applied", function()
    export { compression = "gzip", attributes = "zone=eu%2C1" }
    do
      local span <close> = traces:span("work", { kind = "client", attributes = { n = -7, part = 0.5, is = false } })
      span:set("bytes", "a\xffb")
      span:set("long", "x" .. ("é"):rep(3000))
      span:event("half", { left = 3 })
      local many <close> = traces:span("many")
      for i = 1, 130 do
        many:set("a" .. i, i)
        many:event("e")
      end
      task.sleep("20ms")
    end
    local span <const>, many <const> = receiver:span "work", receiver:span "many"
    assert.same({ n = -7, part = 0.5, is = false, bytes = "a?b", long = "x" .. ("é"):rep(2047) .. "?" },
      span.attributes)
    assert.same({ "client", "half", { left = 3 } }, { span.kind, span.events[1].name, span.events[1].attributes })
    assert.is_true(span.end_ns - span.start_ns >= 15e6)
    assert.same({ "shop", "here", "eu,1" },
      { span.resource["service.name"], span.resource["service.instance.id"], span.resource.zone })
    assert.same({ 2, 2, span.span_id },
      { many.dropped_attributes_count, many.dropped_events_count, many.parent_span_id })
    assert.same({ "/v1/traces", "gzip" },
      { receiver.requests[1].path, receiver.requests[1].headers["content-encoding"] })
  end)

  it("take their parent from the spawning task, and record an error that their task raises", function()
    export()
    local function work(name)
      local _ <close> = traces:span(name)
      task.sleep("5ms")
      traces:span(name .. " within"):finish()
      if name == "b" then error("no luck", 0) end
    end
    local whole <const> = traces:span("whole")
    local a <const>, b <const> = task.spawn(work, "a"), task.spawn(work, "b")
    b.joined = true
    traces:span("never ended")
    a:join()
    assert.has_error(function() b:join() end)
    whole:finish()
    traces:span("next"):finish()
    for _, name in ipairs { "a", "b" } do
      assert.equal(whole.span_id, receiver:span(name).parent_span_id)
      assert.equal(receiver:span(name).span_id, receiver:span(name .. " within").parent_span_id)
    end
    assert.same({ nil, { code = 2, message = "no luck" } }, { receiver:span "a".status, receiver:span "b".status })
    assert.is_nil(receiver:span "next".parent_span_id)
  end)

  it("form one trace across a request, its handler, a stream publish and each delivery attempt", function()
    export()
    local stream <const> = assert(cytoplasm:stream("bills", {}))
    local _ <close> = assert(stream:consume("billing", { backoff = "10ms" }, function(msg)
      if msg.attempt == 1 then msg:nack(nil, "not yet") end
    end))
    local _ <close> = assert(cytoplasm:subscribe("price.*", function() return (stream:publish("bill.7", "x")) end))
    assert(cytoplasm:flush())
    assert.equal(1, cytoplasm:request("price.tea", "", { headers = { Traceparent = PARENT, tracestate = "a=1" } }))
    local parent = SPAN
    for _, step in ipairs {
      { "request", "client" }, { "process price.*", "server" }, { "publish bills", "producer" },
      { "process bills", "consumer" },
    } do
      local span <const> = receiver:span(step[1], TRACE)
      assert.same({ step[2], parent, "a=1" }, { span.kind, span.parent_span_id, span.trace_state })
      parent = span.span_id
    end
    helper.wait_until("the second attempt", 20, function() return #receiver.spans == 5 end)
    local first <const>, second <const> = receiver:span "process bills", receiver.spans[5]
    assert.same({ "not yet", nil, 2, first.parent_span_id },
      { first.status.message, second.status, second.attributes["mycorrizal.attempt"], second.parent_span_id })
    assert.equal(2, stream:publish_many { { "bill.8", "x" }, { "bill.9", "x", { traceparent = PARENT } } })
    local page <const> = assert(stream:read { from = 2 })
    helper.wait_until("the span of the batch", 20, function() return receiver.spans[6] end)
    assert.equal("publish bills", receiver.spans[6].name)
    assert.equal(receiver.spans[6].span_id, contexts.read(page[1].headers).span_id)
    assert.equal(PARENT, page[2].headers.traceparent)
  end)

  it("record the error type and the subject of a failed request", function()
    export()
    assert.is_nil((cytoplasm:request("nobody", "")))
    assert.equal("ENORESPONDERS", receiver:span "request".attributes["error.type"])
    assert.equal("nobody", receiver:span "request".attributes["messaging.destination.name"])
  end)

  it("export a list attribute as an array, and other table attributes as JSON", function()
    export()
    local attributes <const> = { tags = { "a", "b" }, sizes = { 1, 2 }, none = {}, map = { a = 1 } }
    traces:span("tables", { attributes = attributes }):finish()
    assert.same({ tags = { "a", "b" }, sizes = { 1, 2 }, none = {}, map = '{"a":1}' },
      receiver:span "tables".attributes)
  end)

  it("add no traceparent header to a message that already has the maximum number or size of headers", function()
    export()
    local many <const>, large <const> = {}, { a = ("x"):rep(16380) }
    for i = 1, 32 do many["h" .. i] = "x" end
    assert.same({ many, large }, { passed(many), passed(large) })
  end)

  it("are sampled at the configured ratio, unless their parent is already sampled", function()
    export { ratio = 0.25 }
    make(2000)
    local sent <const> = settled().sent
    assert.is_true(sent > 380 and sent < 620, sent)
    traces:stop()
    export { ratio = 0 }
    assert.equal(0, contexts.read(passed()).flags & 1)
    assert.equal(1, contexts.read(passed { traceparent = PARENT }).flags)
    receiver:span("process passed", TRACE)
    assert.equal(2, settled().sent)
  end)

  it("are exported in batches and at shutdown, and dropped spans are counted", function()
    export { queue = 25, batch = 10, every = "1h" }
    make(30)
    helper.wait_until("the full batches", 20, function() return traces:counts().sent == 20 end)
    assert.same({ sent = 20, waiting = 5, dropped = { full = 5, refused = 0, late = 0 } }, traces:counts())
    traces:stop()
    receiver:span "s25"
    assert.same({ 10, 10, 5 }, { receiver.requests[1].count, receiver.requests[2].count, receiver.requests[3].count })
  end)

  it("are resent after status 429 or 503, but not before the Retry-After delay", function()
    receiver.answers = { { status = 429, headers = { ["Retry-After"] = "1" } }, { status = 503 } }
    export()
    make(3)
    assert.same({ sent = 3, waiting = 0, dropped = { full = 0, refused = 0, late = 0 } }, settled())
    assert.same({ 3, 3 }, { #receiver.requests, #receiver.spans })
    assert.is_true(receiver.requests[2].at_ms - receiver.requests[1].at_ms > 990)
  end)

  it("are not resent if the collector rejects them in whole or in part", function()
    receiver.answers = { { status = 500 }, { status = 200, headers = PROTOBUF, body = "\10\6\8\1\18\2no" } }
    export { batch = 3 }
    make(6)
    assert.same({ sent = 2, waiting = 0, dropped = { full = 0, refused = 4, late = 0 } }, settled())
    assert.equal(2, #receiver.requests)
  end)

  it("are retried for a limited time while the collector is unreachable", function()
    local port <const> = clusters.free_ports(1)[1]
    export { endpoint = "http://127.0.0.1:" .. port, patience = "1ms" }
    make(2)
    assert.equal(2, settled().dropped.late)
    traces:stop()
    export { endpoint = "http://127.0.0.1:" .. port }
    make(1)
    helper.wait_until("it was tried", 20, function() return traces.on.last_error end)
    receiver:close()
    receiver = otlp.start(port)
    receiver:span "s1"
  end)

  it("are not exported with invalid options, and the error reveals no credentials", function()
    for said, options in pairs {
      ["option ratio: '2' is not between"] = { ratio = 2 }, ["option queue"] = { queue = 0 },
      ["must have the form http://"] = { endpoint = "collector:4318" }, ["option every"] = { every = "soon" },
      ["NAME=VALUE"] = { headers = "Bearer secret" }, ["no option 'rate'"] = { rate = 1 },
      ["put credentials in the headers"] = { endpoint = "http://ada:secret@127.0.0.1" },
      ["option headers_file"] = { headers_file = folder .. "/none" },
    } do
      local _, message, code = traces:export(options)
      assert.matches(said, message, 1, true)
      assert.same({ "EINVAL", false, nil }, { code, traces.on, (message:find "secret") })
    end
  end)
end)

describe("the otel module", function()
  local folder, receiver, node
  before_each(function() folder, receiver = helper.new_folder(), otlp.start() end)
  after_each(function()
    if not node.process.status then helper.stop_node(node) end
    receiver:close()
    helper.remove(folder)
  end)

  local function start(variables, options)
    local program <const> = helper.write(folder .. "/run", ('#!/bin/sh\n%s exec %s/bin/mycorrizal "$@"\n'):format(
      variables, helper.build))
    helper.run_program { "chmod", "+x", program }
    local config <const> = 'return { modules = { { "otel", %s }, { "metrics", listen = "127.0.0.1:0" } } }'
    helper.write(folder .. "/node.lua", config:format(options))
    node = helper.start_program(program, folder, "--config", folder .. "/node.lua")
  end

  local function eval(code) return helper.pulse(node, { "-e", code }).out end

  it("reads OTEL_ variables, lets its options override them, and flushes spans at shutdown", function()
    start(table.concat({
      "OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=" .. receiver.url .. "/own",
      "OTEL_EXPORTER_OTLP_HEADERS=x-team=a%20b", "OTEL_SERVICE_NAME=carts", "OTEL_BSP_SCHEDULE_DELAY=3600000",
      "OTEL_RESOURCE_ATTRIBUTES=service.name=other,zone=eu", "OTEL_TRACES_SAMPLER=traceidratio",
      "OTEL_TRACES_SAMPLER_ARG=0",
    }, " "), ("ratio = 1, headers_file = %q"):format(helper.write(folder .. "/key", "Authorization=Bearer 7\n")))
    eval(("traces:span('work', { parent = { traceparent = '00-%s-%s-00' } }):finish()"):format(TRACE, SPAN))
    local address <const> = eval "node.modules.metrics.handle.address":match "[%d.:]+"
    local page <const> = helper.run_program { "curl", "-s", "http://" .. address .. "/metrics" }.out
    assert.equal(1, prometheus.value(prometheus.parse(page), "mycorrizal_spans_waiting"))
    assert.equal(0, helper.stop_node(node))
    local resource <const>, request <const> = receiver:span("work", TRACE).resource, receiver.requests[1]
    assert.same({ "carts", "eu" }, { resource["service.name"], resource.zone })
    assert.same({ "/own", "a b", "Bearer 7" },
      { request.path, request.headers["x-team"], request.headers.authorization })
  end)

  it("ignores invalid OTEL_ variables, and uses the client certificate from the environment", function()
    receiver:close()
    certificates.make(folder, "localhost", "client")
    local function path(name) return ("%s/%s"):format(folder, name) end
    receiver = otlp.start(nil,
      { certificate = path "localhost/node.pem", key = path "localhost/node.key", clients = path "ca.pem" })
    start(table.concat({
      "OTEL_EXPORTER_OTLP_ENDPOINT=" .. receiver.url:gsub("127.0.0.1", "localhost"),
      "OTEL_EXPORTER_OTLP_CERTIFICATE=" .. path "ca.pem",
      "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE=" .. path "client/node.pem",
      "OTEL_EXPORTER_OTLP_CLIENT_KEY=" .. path "client/node.key",
      "OTEL_BSP_MAX_QUEUE_SIZE=many", "OTEL_EXPORTER_OTLP_TIMEOUT=-1", "OTEL_TRACES_SAMPLER=dice",
      "OTEL_EXPORTER_OTLP_COMPRESSION=zip", "OTEL_RESOURCE_ATTRIBUTES=zone",
    }, " "), 'every = "10ms"')
    eval "traces:span('work'):finish()"
    assert.equal("work", receiver:span "work".name)
    assert.matches("2048", eval "traces.on.settings.queue")
  end)

  it("disables tracing if OTEL_SDK_DISABLED is true", function()
    start("OTEL_SDK_DISABLED=true", "")
    assert.matches("running.*false", eval "node.modules.otel.status, traces.on")
  end)

  it("reports an error if the environment selects gRPC, and the node keeps running", function()
    start("OTEL_EXPORTER_OTLP_PROTOCOL=grpc", "")
    assert.matches("OTEL_EXPORTER_OTLP_PROTOCOL: .*http/protobuf", eval "node.modules.otel.error")
  end)
end)
