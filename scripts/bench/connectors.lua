-- See scripts/bench/connectors. A way gives two functions, ours and theirs; each moves so many records, and says how
-- long that took, and how much of the processor at all but the senders.

package.path = "./?.lua;" .. package.path

local helper <const> = require "spec.support.helper"
local kafka <const> = require "spec.support.kafka"
local listening <const> = require "spec.support.listening"
local loop <const> = require "mycorrizal.io.loop"
local mosquitto <const> = require "spec.support.mosquitto"
local postgres <const> = require "spec.support.postgres"
local stream <const> = require "mycorrizal.io.stream"
local uv <const> = require "luv"

io.stdout:setvbuf "line"

local TOP <const> = assert(uv.cwd())
local PATIENCE <const> = 600

---@class bench.took
---@field seconds number
---@field processor number seconds of it

-- ── Measuring ──

-- Seconds of the processor that a process took, with its children.
local function time_of(pid)
  local stat <close> = io.open(("/proc/%s/stat"):format(pid))
  local fields <const> = {}
  for field in (stat and stat:read("a"):match "%) (.*)" or ""):gmatch "%S+" do fields[#fields + 1] = field end
  return ((fields[12] or 0) + (fields[13] or 0) + (fields[14] or 0) + (fields[15] or 0)) / 100
end

local function call(...)
  local process <const> = helper.spawn { ... } -- however long it takes
  if process:wait_end() ~= 0 then error(("%s: %s%s"):format((...), process.err, process.out), 0) end
  return process.out
end

-- Until a receiver has written all; work() has the senders send.
local function receive(receiver, count, work)
  local before <const>, began_ms <const> = time_of(receiver:pid()), loop.now_ms()
  work()
  helper.wait_until(count .. " records", PATIENCE, function() return receiver:count() >= count end)
  return { seconds = (loop.now_ms() - began_ms) / 1000, processor = time_of(receiver:pid()) - before }
end

-- The same of programs that end by themselves, and of servers that they ask.
local function run(server_time, ...)
  local own <const>, server <const>, began_ms <const> = time_of "self", server_time(), loop.now_ms()
  call(...)
  local seconds <const> = (loop.now_ms() - began_ms) / 1000
  return { seconds = seconds, processor = time_of "self" - own + server_time() - server }
end

-- ── Input ──

local folder <const> = helper.new_folder()

local function input(name, count, line)
  local path <const> = ("%s/%s"):format(folder, name)
  local file <close> = assert(io.open(path, "wb"))
  for id = 1, count do file:write(line:format(id, id * 7919 % 100003), "\n") end
  return path
end

local function new_place() return assert(uv.fs_mkdtemp(folder .. "/XXXXXX")) end

local RECORD <const> = '{"id":%d,"cents":%d,"status":"paid","customer":"de-4711","time":"2026-12-24T08:00:00Z"}'

local function send(path, port)
  call("bash", "-c", 'cat "$1" >"/dev/tcp/127.0.0.1/$2"', "-", path, tostring(port))
end

-- ── Other tools ──

local function free_port()
  local listener <const> = assert(stream.listen("127.0.0.1:0", function() end))
  listener:close()
  return math.tointeger(tonumber(listener.address:match "%d+$"))
end

local function place(text, values)
  return (text:gsub("@(%u+)", values))
end

-- One that is unpacked in build/, with a configuration and a port.
local function other(configuration, argv)
  local values <const> = { PORT = free_port(), INSIDE = free_port(), OWN = new_place() }
  values.SYSLOG, values.HTTP = TOP .. "/build/syslog/usr", TOP .. "/build/http/usr"
  values.LIBRARIES = call("bash", "-c", ("printf %%s %s/lib/*-linux-gnu"):format(values.SYSLOG))
  helper.write(values.OWN .. "/conf", place(configuration, values))
  local words <const> = {}
  for i, word in ipairs(argv) do words[i] = place(word, values) end
  local receiver <const> = listening.other(values.OWN, words)
  receiver.port = values.PORT
  helper.wait_until("it to listen", 20, function()
    if receiver.process.status then error(receiver:said(), 0) end
    local connection <close> = stream.connect("127.0.0.1:" .. values.PORT)
    return connection
  end)
  return receiver
end

local RSYSLOG <const> = {
  [[
global(workDirectory="@OWN")
module(load="imptcp")
template(name="line" type="list" option.jsonf="on") {
  property(outname="time" name="timereported" dateFormat="rfc3339" format="jsonf")
  property(outname="host" name="hostname" format="jsonf")
  property(outname="app" name="app-name" format="jsonf")
  property(outname="severity" name="syslogseverity-text" format="jsonf")
  property(outname="message" name="msg" format="jsonf")
}
input(type="imptcp" address="127.0.0.1" port="@PORT" ruleset="all")
ruleset(name="all") { action(type="omfile" file="@OWN/out.jsonl" template="line" ioBufferSize="64k" flushOnTXEnd="on") }
]],
  { "env", "LD_LIBRARY_PATH=@LIBRARIES", "@SYSLOG/sbin/rsyslogd", "-n", "-f", "@OWN/conf", "-i", "@OWN/pid",
    "-M", "@LIBRARIES/rsyslog" },
}
local SYSLOG_NG <const> = {
  [[
@version: 3.38
options { keep-hostname(yes); use-dns(no); dns-cache(no); stats-freq(0); log-msg-size(65536); };
source s { network(ip("127.0.0.1") port(@PORT) transport("tcp") flags(no-parse) log-iw-size(10000)); };
parser p { json-parser(prefix(".j.")); };
destination d {
  file("@OWN/out.jsonl" template("$(format-json --key .j.* --shift-levels 2)\n") log-fifo-size(1000000));
};
log { source(s); parser(p); destination(d); flags(flow-control); };
]],
  { "env", "LD_LIBRARY_PATH=@LIBRARIES:@SYSLOG/lib/syslog-ng", "@SYSLOG/sbin/syslog-ng", "-F", "-f", "@OWN/conf",
    "--no-caps", "-R", "@OWN/persist", "-p", "@OWN/pid", "-c", "@OWN/control",
    "--module-path=@SYSLOG/lib/syslog-ng/3.38" },
}
-- A body is only read, and so known to the log, when it is passed on.
local NGINX <const> = {
  [[
daemon off; master_process off; pid @OWN/pid; error_log stderr crit;
events { worker_connections 1000; }
http {
  log_format body escape=none $request_body;
  client_body_temp_path @OWN; proxy_temp_path @OWN; fastcgi_temp_path @OWN; uwsgi_temp_path @OWN; scgi_temp_path @OWN;
  keepalive_requests 1000000;
  upstream inside { server 127.0.0.1:@INSIDE; keepalive 100; }
  server { listen 127.0.0.1:@INSIDE; access_log off; location / { return 200; } }
  server {
    listen 127.0.0.1:@PORT; access_log @OWN/out.jsonl body; client_body_buffer_size 64k;
    location / { proxy_pass http://inside; proxy_http_version 1.1; proxy_set_header Connection ""; }
  }
}
]],
  { "@HTTP/sbin/nginx", "-p", "@OWN", "-c", "@OWN/conf" },
}

-- ── Ways ──

-- Somebody who listens, beside another one. `work(port)` sends all.
local function listeners(step, tool, count, work)
  local function measure(start)
    return function()
      local receiver <close> = start()
      return receive(receiver, count, function() work(receiver.port) end)
    end
  end
  return count, measure(function() return listening.start(step) end),
    measure(function() return other(table.unpack(tool)) end)
end

local function post(count, path)
  return function(port)
    local said <const> = call("build/http/usr/bin/ab", "-q", "-k", "-n", tostring(count), "-c", "64", "-T",
      "application/json", "-p", path, ("http://127.0.0.1:%d/"):format(port))
    if said:find "Non%-2xx" then error(said, 0) end
  end
end

-- Into a topic, or out of it; of the broker, which is the specs' own, nothing is counted.
local function topic(is_read)
  local count <const>, broker <const>, number = 500000, kafka.start(), 0
  local path <const> = input("topic.jsonl", count, RECORD)
  local function none() return 0 end
  local function new_topic()
    number = number + 1
    return broker:topic(("orders-%d-%d"):format(uv.os_getpid(), number))
  end
  local full <const> = is_read and new_topic()
  if full then call("kcat", "-b", broker.brokers, "-P", "-t", full, "-l", path) end
  return count, function()
    local own <const> = new_place()
    local step <const> = ("{ 'kafka', brokers = %q, topic = %q }"):format(broker.brokers, full or new_topic())
    local steps <const> = full and step .. ", { 'file', path = 'out.jsonl' }" or ("{ 'file', path = %q }, %s"):format(
      path, step)
    local file <const> = helper.write(own .. "/it.lua", ("return { %s }"):format(steps))
    return run(none, helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once")
  end, function()
    if not full then return run(none, "kcat", "-b", broker.brokers, "-P", "-t", new_topic(), "-l", path) end
    return run(none, "bash", "-c", 'exec kcat -b "$1" -C -q -e -t "$2" >"$3"', "-", broker.brokers, full,
      new_place() .. "/out.jsonl")
  end, function() broker:stop() end
end

local ways <const> = {
  { "kafka, read", "kcat -C", function() return topic(true) end },
  { "kafka, written", "kcat -P", function() return topic(false) end },
  { "syslog", "rsyslog", function()
    local path <const> = input("syslog", 300000, "<13>1 2026-12-24T08:00:00Z web-1 shop %d - - paid %d cents, by card")
    return listeners('{ "syslog", listen = "127.0.0.1:PORT", protocol = "tcp" }', RSYSLOG, 300000, function(port)
      send(path, port)
    end)
  end },
  { "tcp", "syslog-ng", function()
    local path <const> = input("tcp", 300000, RECORD)
    return listeners('{ "tcp", listen = "127.0.0.1:PORT", format = "jsonl" }', SYSLOG_NG, 300000, function(port)
      send(path, port)
    end)
  end },
  { "http", "nginx", function()
    return listeners('{ "http", listen = "127.0.0.1:PORT" }', NGINX, 50000, post(50000, input("post", 1, RECORD)))
  end },
  { "http, 100 at once", "nginx", function()
    return listeners('{ "http", listen = "127.0.0.1:PORT" }', NGINX, 1000000, post(10000, input("posts", 100, RECORD)))
  end },
  { "mqtt", "mosquitto_sub", function()
    local count <const>, broker <const> = 50000, mosquitto.start()
    local lines <const> = assert(io.open(input("mqtt", count, RECORD))):read "a"
    local function publish() assert(broker:publish_lines("orders", lines, 1):wait_end() == 0) end
    local name = 0
    return count, function()
      local source <close> = listening.start(("{ 'mqtt', url = %q, topics = 'orders' }"):format(broker.url))
      return receive(source, count, publish)
    end, function()
      local own <const> = new_place()
      name = name + 1
      local argv <const> = { "scripts/mqtt-server", "sub", "-p", broker.port, "-q", "1", "-c", "-i", "it" .. name,
        "-t", "orders" }
      call(table.unpack(table.move({ "-E" }, 1, 1, #argv + 1, { table.unpack(argv) }))) -- the broker knows it now
      local receiver <close> = listening.other(own, { "bash", "-c", 'out=$1; shift; exec "$@" >"$out"', "-",
        own .. "/out.jsonl", table.unpack(argv) })
      return receive(receiver, count, publish)
    end, function() broker:close() end
  end },
  { "postgres", "psql \\copy", function()
    local count <const>, server <const> = 500000, postgres.start()
    local path <const> = input("rows.jsonl", count, RECORD)
    local csv <const> = input("rows.csv", count, "%d,%d,paid,de-4711,2026-12-24T08:00:00Z")
    local function server_time()
      local file <close> = assert(io.open(server.folder .. "/data/postmaster.pid"))
      local pid <const> = file:read "l"
      local children <close> = assert(io.open(("/proc/%s/task/%s/children"):format(pid, pid)))
      local sum = time_of(pid)
      for child in children:read("a"):gmatch "%d+" do sum = sum + time_of(child) end
      return sum
    end
    local function anew()
      server:ask [[drop table if exists orders; checkpoint;
        create table orders (id int, cents int, status text, customer text, time timestamptz)]]
    end
    return count, function()
      anew()
      local own <const> = new_place()
      local file <const> = helper.write(own .. "/it.lua", ([[return { { "file", path = %q },
        { "postgres", url = %q, table = "orders" } }]]):format(path, server.url))
      return run(server_time, helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once")
    end, function()
      anew()
      local copy <const> = ("\\copy orders from '%s' csv"):format(csv)
      return run(server_time, server.bin .. "/psql", "-Xq", server.url, "-c", copy)
    end, function() server:stop() end
  end },
  { "sqlite", "sqlite3 .import", function()
    local count <const> = 500000
    local path <const> = input("lines.jsonl", count, RECORD)
    local csv <const> = input("lines.csv", count, "%d,%d,paid,de-4711,2026-12-24T08:00:00Z")
    local function none() return 0 end
    local function new_table()
      local own <const> = new_place()
      call("sqlite3", own .. "/shop.db",
        "create table orders (id int, cents int, status text, customer text, time text)")
      return own
    end
    return count, function()
      local file <const> = helper.write(new_table() .. "/it.lua", ([[return { { "file", path = %q },
        { "sqlite", path = "shop.db", table = "orders" } }]]):format(path))
      return run(none, helper.build .. "/bin/mycorrizal", "workflow", "run", file, "--once")
    end, function()
      return run(none, "sqlite3", new_table() .. "/shop.db", ".import --csv " .. csv .. " orders")
    end
  end },
}

-- ── Saying ──

local function middle(rounds, field)
  table.sort(rounds, function(a, b) return a[field] < b[field] end)
  return rounds[(#rounds + 1) // 2][field]
end

local function show(name, count, rounds)
  print(("  %-16s %9.0f records/s %11.0f in a second of processor time"):format(
    name, count / middle(rounds, "seconds"), count / math.max(middle(rounds, "processor"), 0.01)))
end

local rounds <const>, wanted <const> = math.tointeger(tonumber((...))), {}
for _, name in ipairs { select(2, ...) } do wanted[name] = true end
for _, way in ipairs(ways) do
  local name <const>, tool <const> = way[1], way[2]
  if not next(wanted) or wanted[name:match "^%w+"] then
    local count <const>, ours <const>, theirs <const>, finish <const> = way[3]()
    local took <const> = { ours = {}, theirs = {} }
    for i = 1, rounds do took.ours[i], took.theirs[i] = ours(), theirs() end
    print(("%s: %d records"):format(name, count))
    show("mycorrizal", count, took.ours)
    show(tool, count, took.theirs)
    if finish then finish() end
  end
end
helper.remove(folder)
return 0
