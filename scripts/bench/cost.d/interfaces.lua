-- For each interface: the list of its operations, its part of the state, and how to run a step.

local api_calls <const> = dofile "modules/control/command_routes.lua"
local arguments <const> = require "mycorrizal.command.parse_arguments"
local command <const> = require "mycorrizal.command"
local helper <const> = require "spec.support.helper"
local json <const> = require "mycorrizal.json"
local resp <const> = require "spec.support.resp"
local rights <const> = require "mycorrizal.access.protocol_rights"
local tables <const> = require "tables"
local wire <const> = require "wire"

---@class cost.interface
---@field operations fun(node: cost.node): string[] All operations, from the product's own table.
---@field name fun(step: string): string?, ... The operations that a step calls.
---@field run fun(node: cost.node, step: string, connection: any) Raises an error if the step fails.
---@field connect (fun(node: cost.node, inbox: string?): any)? Opens a connection for one sample.
---@field derive fun(rows: cost.row[], exempt: string[], exceptions: table)? Adds to the contents of INTERFACE.txt.

local c <const>, lua <const>, nats <const>, pulse <const>, http <const>, redis <const> = {}, {}, {}, {}, {}, {}

local function find_all(text, pattern, prefix)
  local found <const> = {}
  for name in text:gmatch(pattern) do found[#found + 1] = (prefix or "") .. name end
  return found
end

local function read(path)
  local file <close> = assert(io.open(path))
  return file:read "a"
end

local function numbered(count, format)
  local parts <const> = {}
  for i = 1, count do parts[i] = format:gsub("%$i", i) end
  return table.concat(parts)
end

-- ── C and Lua ──

function c.operations() return find_all(read "runtime/test/symbols.txt", "\n([%w_]+)") end
function c.name(step) return step end
function c.run(node, step) node:command(step) end

function lua.operations()
  return find_all(read "docs/reference/lua-api.md" .. read "docs/reference/lua-module-api.md", "\n### (%S+)")
end
function lua.name(step) return table.unpack(find_all(step, "[%w_]+:[%w_]+")) end
function lua.run(node, step) node:lua(step) end
function lua.fill(node) node:lua(("fill(%d)"):format(node.size)) end

-- ── NATS ──
-- A step is a line of the protocol, or "[PUB|HPUB HEADER,…] SUBJECT [PAYLOAD]", which waits for the first message.

local function jetstream_name(route) return route == "$KV" and route or "$JS." .. route end

function nats.operations()
  local names <const> = find_all(read "modules/nats/protocol.c", 'is_word%([%w.%[%]]+, "([%u+]+)"%)', "NATS ")
  for route in pairs(rights.JETSTREAM) do names[#names + 1] = jetstream_name(route) end
  return names
end

function nats.name(step)
  for route in pairs(rights.JETSTREAM) do
    if (step:match "%S+" .. "."):find(jetstream_name(route) .. ".", 1, true) == 1 then return jetstream_name(route) end
  end
  return "NATS " .. step:match "%S+"
end

local function nats_send(connection, lines)
  connection:send(lines .. "PING\r\n")
  local received <const> = connection:expect "^(.-)PONG\r\n"
  assert(not received:find "%-ERR", received)
end

function nats.connect(node, inbox)
  local connection <const> = wire.connect(node.address.nats)
  connection.inbox = inbox or "inbox"
  nats_send(connection,
    ('CONNECT {"verbose":false,"headers":true,"no_responders":true}\r\nSUB %s 1\r\n'):format(connection.inbox))
  return connection
end

local function nats_receive(connection)
  local message <const> = connection:take(tonumber(connection:expect "MSG [^\r]- (%d+)\r\n"))
  assert(not message:find '^{.*"error":' and not message:find "^NATS/1.0 [45]", message)
end

function nats.run(_, step, connection)
  local header <const>, rest <const> = step:match "^HPUB (%S+) (.*)"
  local message <const> = rest or step:match "^PUB (.*)" or step:match "^%$.*" or ""
  local subject <const>, payload <const> = message:match "(%S+) ?(.*)"
  if not subject then return nats_send(connection, step == "PING" and "" or step .. "\r\n") end
  local headers <const> = header and ("NATS/1.0\r\n%s\r\n\r\n"):format((header:gsub(",", "\r\n"))) or ""
  local bytes <const> = ("%s %s %s %s %d\r\n%s%s\r\n"):format(header and "HPUB" or "PUB", subject, connection.inbox,
    header and #headers or "", #headers + #payload, headers, payload)
  if subject:find "^%$JS%.FC%." then return nats_send(connection, bytes) end -- It has no response.
  connection:send(bytes)
  nats_receive(connection)
end

local function create_consumer(node, connection, name)
  nats.run(node, ('$JS.API.CONSUMER.CREATE.orders.%s {"stream_name":"orders","config":{"durable_name":"%s",'
    .. '"ack_policy":"explicit","ack_wait":3600000000000,"max_ack_pending":65536}}'):format(name, name), connection)
end

local function create_streams(node)
  local connection <close> = nats.connect(node)
  for _, step in ipairs {
    '$JS.API.STREAM.CREATE.orders {"name":"orders","subjects":["orders.>"],"allow_direct":true,'
      .. '"allow_atomic":true}',
    '$JS.API.STREAM.CREATE.KV_bucket {"name":"KV_bucket","subjects":["$KV.bucket.>"],"max_msgs_per_subject":1,'
      .. '"allow_direct":true,"allow_rollup_hdrs":true,"deny_delete":true,"discard":"new"}',
  } do nats.run(node, step, connection) end
end

function nats.fill(node)
  local connection <const> = nats.connect(node)
  table.insert(node.held, connection)
  nats_send(connection, numbered(node.size, "SUB idle.$i i$i\r\n"))
  connection:send(numbered(node.size, "PUB $KV.bucket.k$i inbox 1\r\n1\r\n"))
  connection:expect(('"seq":%d}'):format(node.size))
  for i = 1, node.size // 100 do create_consumer(node, connection, "c" .. i) end
  create_consumer(node, connection, "pull")
  nats.run(node, ('$JS.API.CONSUMER.MSG.NEXT.orders.pull {"batch":%d}'):format(node.size), connection)
  connection:expect(("pull%%.1%%.%d%%."):format(node.size))
  nats_send(connection, "UNSUB 1\r\n")
end

-- ── pulse ──

local function parse(step)
  local words <const> = resp.words(step)
  local definition <const>, first <const> = assert(arguments.find_command(words))
  return definition, assert(arguments.parse(definition, words, first))
end

function pulse.operations()
  local names <const> = {}
  for i, definition in ipairs(command.all()) do names[i] = "pulse " .. definition.name end
  return names
end

function pulse.name(step) return "pulse " .. assert(arguments.find_command(resp.words(step))).name end

-- The status of `pulse doctor` is 1, because a single node has findings.
function pulse.run(node, step) node:pulse(resp.words(step), step == "doctor" and 1 or 0) end

function pulse.fill(node)
  helper.write(node.folder .. "/keys.jsonl", '{"key":"loaded","value":"1"}\n')
  helper.write(node.folder .. "/flow.lua", 'return { { "generate", count = 1 }, { "stream", stream = "flow" } }')
end

-- ── HTTP ──
-- A step is "METHOD ROUTE PATH [BODY]". A step of any other form is a pulse command.

local function request(node, method, path, body)
  local connection <close> = wire.connect(node.address.http)
  connection:send(("%s /api/v1%s HTTP/1.1\r\nHost: %s\r\nCookie: %s\r\nContent-Type: application/json\r\n"
    .. "Content-Length: %d\r\n\r\n%s"):format(method, path, node.address.http, node.cookie or "", #body, body))
  local head <const> = connection:expect "^(.-\r\n)\r\n"
  local content <const> = connection:take(tonumber(head:lower():match "\ncontent%-length: (%d+)" or 0))
  assert(head:find "^HTTP/1.1 2", head .. content)
  node:settle() -- An event stream sends its first events before the connection closes.
  return content, head
end

local function route_name(method, path) return ("%s %s"):format(method, (path:gsub("[:*]([%w_]+)", "{%1}"))) end

function http.operations(node)
  local names <const> = {}
  for path, methods in pairs(json.decode((request(node, "GET", "/openapi.json", ""))).paths) do
    for method in pairs(methods) do names[#names + 1] = method:upper() .. " " .. path end
  end
  return names
end

-- Returns the first route that runs a pulse command with these arguments.
local function find_call(definition, args, flags)
  for _, call in ipairs(api_calls) do
    local fits = call[3] == definition.name and not call.select_by
    for name in call[2]:gmatch "[:*]([%w_]+)" do fits = fits and args[name] ~= nil end
    for name in pairs(flags) do fits = fits and (not call.allowed_options or call.allowed_options[name]) end
    if fits then return call end
  end
end

function http.name(step)
  local call <const> = not step:find "^%u" and find_call(parse(step))
  return call and route_name(call[1], call[2]) or step:match "^%u+ %S+"
end

local function run_as_request(node, step)
  local definition <const>, fields <const>, flags <const> = parse(step)
  local call <const> = find_call(definition, fields, flags)
  if not call then return pulse.run(node, step) end
  for name, value in pairs(flags) do fields[name] = value end
  for _, argument in ipairs(definition.args) do
    local path <const> = fields[argument[1]]
    if type(path) == "string" and path:find "%.lua$" then
      fields[argument[1]] = path:match(argument.file and "([^/]+)%.lua$" or "[^/]+$") .. "\n" .. read(path)
    end
  end
  local path <const> = call[2]:gsub("[:*]([%w_]+)", function(name)
    local value <const> = fields[name]
    fields[name] = nil
    return value
  end)
  if call[1] ~= "GET" then return request(node, call[1], path, json.encode(fields)) end
  local query <const> = {}
  for name, value in pairs(fields) do
    if type(value) ~= "table" then query[#query + 1] = ("%s=%s"):format(name, value) end
  end
  return request(node, "GET", path .. "?" .. table.concat(query, "&"), "")
end

function http.run(node, step)
  local method <const>, path <const>, body <const> = step:match "^(%u+) %S+ (%S+) ?(.*)"
  if method then request(node, method, path, body) else run_as_request(node, step) end
end

function http.fill(node)
  local token <const> =
    helper.wait_until("the first token", 60, function() return node:log():match "with the token (%x+)" end)
  local _, head <const> = request(node, "POST", "/session", json.encode { token = token })
  node.cookie = head:match "\n[Ss]et%-[Cc]ookie: ([^;]*)"
end

-- Most routes run a pulse command. They take its measurements, its exemption and its entry in docs/limits.md.
function http.derive(rows, exempt, exceptions)
  local pulse_rows <const>, pulse_exempt <const> = tables.read "pulse"
  for _, row in ipairs(pulse_rows) do
    if http.name((row.steps[1]:gsub("%$%l", "1"))) then
      row.listed_as = pulse.name(row.steps[1]) .. row.variant
      rows[#rows + 1] = row
    end
  end
  for _, call in ipairs(api_calls) do
    local name <const> = "pulse " .. call[3]
    local is_exempt = exceptions[name] ~= nil
    for _, glob in ipairs(pulse_exempt) do is_exempt = is_exempt or tables.matches(glob, name) end
    if is_exempt then exempt[#exempt + 1] = route_name(call[1], call[2]) end
  end
end

-- ── Redis ──

function redis.connect(node)
  local client <const> = resp.connect(node.address.redis)
  client:ask "ping"
  return client
end

function redis.operations(node)
  local client <close> = redis.connect(node)
  return find_all(client:ask("command", "list"):upper(), '"([%u_]+)"')
end

function redis.name(step) return step:match "%S+":upper() end

function redis.run(_, step, client)
  local commands <const> = {}
  for line in step:gmatch "%s*([^|]+)" do commands[#commands + 1] = resp.command(resp.words(line)) end
  client:send(table.concat(commands))
  for _ in ipairs(commands) do
    local reply <const> = client:read_tree() -- A null reply means that the step missed its data.
    assert(type(reply) == "table" or not reply:find "^%-" and not reply:find "^[$*]%-1$", reply)
  end
end

-- Adds `count` elements to a collection, in commands of 1,000.
local function redis_fill(client, head, count, format)
  for first = 0, count - 1, 1000 do
    local words <const> = resp.words(head)
    for i = first + 1, math.min(count, first + 1000) do
      for word in format:gsub("%$i", i):gmatch "%S+" do words[#words + 1] = word end
    end
    client:send(resp.command(words))
    local reply <const> = client:read()
    assert(not reply:find "^%-", reply)
  end
end

-- Sends `count` inline commands, and returns the connection.
local function redis_pipe(node, count, format)
  local connection <const> = wire.connect(node.address.redis)
  connection:send(numbered(count, format .. "\r\n") .. "ping done\r\n")
  local replies <const> = connection:expect "^(.-)done\r\n"
  assert(not ("\n" .. replies):find "\n%-", format)
  return connection
end

function redis.fill(node)
  local client <close>, size <const> = redis.connect(node), node.size
  redis.run(node, "config set slowlog-log-slower-than 1000000000", client)
  for head, format in pairs {
    ["hset hash"] = "k$i 1", ["hset expiring"] = "k$i 1", ["rpush list"] = "k$i", ["sadd set"] = "k$i",
    ["zadd sorted"] = "$i k$i", ["zadd words"] = "0 k$i", ["geoadd places"] = "$ie-3 1 k$i",
  } do redis_fill(client, head, size, format) end
  for _, format in ipairs { "set k$i 1 ex 1000$i", "hexpire expiring 1000$i fields 1 k$i", "xadd stream $i-1 f 1" } do
    redis_pipe(node, size, format):close()
  end
  redis_pipe(node, size // 100, "xgroup create stream g$i 0"):close()
  for _, step in ipairs {
    "sadd few k1 k2", "zadd fewsorted 1 k1 2 k2", "geoadd places 13 52 here 13.01 52 near", "set text abcdef",
    "xgroup create stream open 0",
    [[eval 'return #redis.call("xreadgroup", "group", "open", "first", "streams", "stream", ">")' 0]],
    "function load '#!lua name=lib\nredis.register_function{function_name=\"get\", flags={\"no-writes\"}, "
      .. "callback=function(keys) return redis.call(\"get\", keys[1]) end}'", "script load 'return 1'",
  } do redis.run(node, step, client) end
  redis_pipe(node, size // 100, "xgroup createconsumer stream open c$i"):close()
  table.insert(node.held, redis_pipe(node, size // 10, "subscribe idle$i"))
end

return {
  c = c, lua = lua, nats = nats, pulse = pulse, http = http, redis = redis,
  -- The last measurements of Redis delete its keys.
  ORDER = { "c", "lua", "nats", "pulse", "http", "redis" },
  --- Fills a node. The state is the same whichever interface is measured.
  ---@param node cost.node
  fill = function(node)
    create_streams(node)
    for _, interface in ipairs { redis, lua, nats, pulse, http } do interface.fill(node) end
  end,
}
