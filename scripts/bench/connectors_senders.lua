-- The ways of scripts/bench/connectors by which senders bring records.

local kit <const> = require "scripts.bench.connectors_kit"
local listening <const> = require "spec.support.listening_workflow"
local mosquitto <const> = require "spec.support.mosquitto"

local RECORD <const> = kit.RECORD
local call <const>, input <const>, new_place <const>, receive <const> = kit.call, kit.input, kit.new_place, kit.receive

-- ── Other tools ──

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
  { "@PEERS/rsyslogd", "-n", "-f", "@OWN/conf", "-i", "@OWN/pid" },
}
local SYSLOG_NG <const> = {
  [[
@version: current
options { keep-hostname(yes); use-dns(no); dns-cache(no); stats(freq(0)); log-msg-size(65536); };
source s { network(ip("127.0.0.1") port(@PORT) transport("tcp") flags(no-parse) log-iw-size(10000)); };
parser p { json-parser(prefix(".j.")); };
destination d {
  file("@OWN/out.jsonl" template("$(format-json --key .j.* --shift-levels 2)\n") log-fifo-size(1000000));
};
log { source(s); parser(p); destination(d); flags(flow-control); };
]],
  { "@PEERS/syslog-ng", "-F", "-f", "@OWN/conf", "--no-caps", "-R", "@OWN/persist", "-p", "@OWN/pid",
    "-c", "@OWN/control" },
}
-- A body is only read, and so known to the log, when it is passed on.
local NGINX <const> = {
  [[
daemon off; master_process off; user nobody nogroup; pid @OWN/pid; error_log stderr crit;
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
  { "@PEERS/nginx", "-e", "stderr", "-p", "@OWN", "-c", "@OWN/conf" },
}

-- ── Ways ──

local function send(path, port)
  call("bash", "-c", 'cat "$1" >"/dev/tcp/127.0.0.1/$2"', "-", path, tostring(port))
end

-- Somebody who listens, beside another one. `work(port)` sends all.
local function listeners(step, tool, count, work)
  local function measure(start)
    return function()
      local receiver <close> = start()
      return receive(receiver, count, function() work(receiver.port) end)
    end
  end
  return count, measure(function() return listening.start(step) end),
    measure(function() return kit.other(table.unpack(tool)) end)
end

local AB <const> = 'LD_LIBRARY_PATH=$(echo build/http/usr/lib/*-linux-gnu) exec build/http/usr/bin/ab "$@"'

local function post(count, path)
  return function(port)
    local said <const> = call("bash", "-c", AB, "-", "-q", "-k", "-n", tostring(count), "-c", "64", "-T",
      "application/json", "-p", path, ("http://127.0.0.1:%d/"):format(port))
    if said:find "Non%-2xx" then error(said, 0) end
  end
end

return {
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
    local count <const>, broker <const> = 50000, mosquitto.start(mosquitto.UNLIMITED_QUEUE)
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
}
