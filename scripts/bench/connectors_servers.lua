-- The ways of scripts/bench/connectors that ask a server: from a file into it, and out of it into a file.

local helper <const> = require "spec.support.helper"
local kafka <const> = require "spec.support.kafka"
local kit <const> = require "scripts.bench.connectors_kit"
local mysql <const> = require "spec.support.mysql"
local postgres <const> = require "spec.support.postgres"
local redis <const> = require "spec.support.redis"
local uv <const> = require "luv"

local RECORD <const>, ROW <const> = kit.RECORD, "%d,%d,paid,de-4711,2026-12-24T08:00:00Z"
local COUNT <const> = 500000

--- What has records, and its own client.
---@class bench.store
---@field step string of a workflow that writes there, and reads
---@field time fun(): number? of its processor; none: it is not counted
---@field anew fun() leaves it empty
---@field count fun(): string
---@field load fun(): string[] the words by which its client fills it,
---@field dump fun(): string[] and prints it, a line for each record
---@field stop fun()?

local function written(start)
  return function()
    local store <const>, path <const> = start(), kit.input("orders.jsonl", COUNT, RECORD)
    local function filled(fill)
      return function()
        store.anew()
        local took <const> = fill()
        kit.expect(COUNT, store.count())
        return took
      end
    end
    return COUNT, filled(function()
      return kit.workflow(store.time, kit.new_place(), ("{ 'file', path = %q }, %s"):format(path, store.step))
    end), filled(function() return kit.run(store.time, table.unpack(store.load())) end), store.stop
  end
end

local function read(start)
  return function()
    local store <const> = start(true)
    local function emptied(empty)
      return function()
        local place <const> = kit.new_place()
        store.anew()
        kit.call(table.unpack(store.load()))
        local took <const> = empty(place)
        kit.expect_lines(COUNT, place .. "/out.jsonl")
        helper.remove(place)
        return took
      end
    end
    return COUNT, emptied(function(place)
      return kit.workflow(store.time, place, store.step .. ", { 'file', path = 'out.jsonl' }")
    end), emptied(function(place) return kit.into_file(store.time, place, table.unpack(store.dump())) end), store.stop
  end
end

-- ── Stores ──

-- Rows are read in the order of a key.
local function orders(is_read, time)
  return ("create table orders (id integer %s, cents int, status text, customer text, time %s)"):format(
    is_read and "primary key" or "", time)
end

local function of_postgres(is_read)
  local server <const>, csv <const> = postgres.start "fsync = off", kit.input("orders.csv", COUNT, ROW)
  local function psql(sql) return function() return { server.bin .. "/psql", "-Xq", server.url, "-c", sql } end end
  return {
    step = ("{ 'postgres', url = %q, table = 'orders' }"):format(server.url),
    time = function()
      local file <close> = assert(io.open(server.folder .. "/data/postmaster.pid"))
      local pid <const> = file:read "l"
      local children <close> = assert(io.open(("/proc/%s/task/%s/children"):format(pid, pid)))
      local sum = kit.time_of(pid)
      for child in children:read("a"):gmatch "%d+" do sum = sum + kit.time_of(child) end
      return sum
    end,
    anew = function() server:ask("drop table if exists orders; checkpoint; " .. orders(is_read, "timestamptz")) end,
    count = function() return server:ask "select count(*) from orders" end,
    load = psql(("\\copy orders from '%s' csv"):format(csv)), dump = psql "\\copy orders to stdout csv",
    stop = function() server:stop() end,
  }
end

local function of_mysql(is_read)
  local server <const>, csv <const> = mysql.start(), kit.input("orders.csv", COUNT, ROW)
  local function client(sql)
    return function() return { "scripts/servers/mysql-server", "ask", server.folder, sql } end
  end
  return {
    step = ("{ 'mysql', url = %q, table = 'orders' }"):format(server.url),
    time = function()
      local file <close> = assert(io.open(server.folder .. "/pid"))
      return kit.time_of(file:read "l")
    end,
    anew = function() server:ask("drop table if exists orders; " .. orders(is_read, "text")) end,
    count = function() return server:ask "select count(*) from orders" end,
    load = client(("load data local infile '%s' into table mycorrizal.orders fields terminated by ','"):format(csv)),
    dump = client "select * from mycorrizal.orders",
    stop = function() server:stop() end,
  }
end

local function of_sqlite(is_read)
  local path <const>, csv <const> = kit.new_place() .. "/shop.db", kit.input("orders.csv", COUNT, ROW)
  return {
    step = ("{ 'sqlite', path = %q, table = 'orders' }"):format(path),
    anew = function()
      for _, ending in ipairs { "", "-wal", "-shm" } do os.remove(path .. ending) end
      kit.call("sqlite3", path, orders(is_read, "text"))
    end,
    count = function() return kit.call("sqlite3", path, "select count(*) from orders") end,
    load = function() return { "sqlite3", path, (".import --csv %s orders"):format(csv) } end,
    dump = function() return { "sqlite3", "-json", path, "select * from orders" } end,
  }
end

local function of_redis()
  local server <const> = redis.start("--appendonly", "yes", "--save", "")
  local commands <const> = kit.input("commands", COUNT, ("rpush orders '%s'\r"):format(RECORD))
  return {
    step = ("{ 'redis', url = %q, list = 'orders' }"):format(server.url),
    time = function() return kit.time_of(server:pid()) end,
    anew = function() server:ask "flushall" end,
    count = function() return server:ask("llen", "orders") end,
    load = function()
      return { "bash", "-c", 'in=$1; shift; exec "$@" <"$in"', "-", commands, table.unpack(server:client "--pipe") }
    end,
    dump = function() -- The elements have left the server, so their file must be synced.
      return { "bash", "-c", '"$@" && sync -d /dev/stdout', "-", table.unpack(server:client("lpop", "orders", COUNT)) }
    end,
    stop = function() server:stop() end,
  }
end

local topic_count = 0

-- The broker's CPU time is not counted.
local function of_kafka()
  local broker <const>, path <const> = kafka.start(), kit.input("topic.jsonl", COUNT, RECORD)
  local store <const>, topic = {}, nil
  function store.anew()
    topic_count = topic_count + 1
    topic = broker:topic(("orders-%d-%d"):format(uv.os_getpid(), topic_count))
    store.step = ("{ 'kafka', brokers = %q, topic = %q }"):format(broker.brokers, topic)
  end
  function store.count() return #broker:read(topic, "-f", ".") end
  function store.load() return { "kcat", "-b", broker.brokers, "-P", "-t", topic, "-l", path } end
  function store.dump() return { "kcat", "-b", broker.brokers, "-C", "-q", "-e", "-t", topic } end
  function store.stop() broker:stop() end
  return store
end

-- ── HTTP ──

-- It has a line in its log for each request, and gives the files of its folder. Its time is not counted.
local NGINX <const> = [[
daemon off; master_process off; user nobody nogroup; pid @OWN/pid; error_log stderr crit;
events { }
http {
  log_format line $status;
  client_body_temp_path @OWN; proxy_temp_path @OWN; fastcgi_temp_path @OWN; uwsgi_temp_path @OWN; scgi_temp_path @OWN;
  keepalive_requests 1000000;
  server {
    listen 127.0.0.1:@PORT; access_log @OWN/out.jsonl line; root @OWN;
    location /orders { return 204; }
  }
}
]]

local function start_nginx()
  return kit.other(NGINX, { "@PEERS/nginx", "-e", "stderr", "-p", "@OWN", "-c", "@OWN/conf" })
end

local function sent(count, at_once)
  return function()
    local server <const>, requests <const> = start_nginx(), count // at_once
    local url <const> = ("http://127.0.0.1:%d/orders"):format(server.port)
    local path <const>, body <const> = kit.input("orders.jsonl", count, RECORD), kit.input("body", at_once, RECORD)
    local function counted(send)
      return function()
        local before <const>, took <const> = server:count(), send()
        helper.wait_until("all requests", 20, function() return server:count() >= before + requests end)
        return took
      end
    end
    return count, counted(function()
      return kit.workflow(nil, kit.new_place(), ("{ 'file', path = %q }, { 'http-send', url = %q, as = %q }"):format(
        path, url, at_once == 1 and "record" or "lines"))
    end), counted(function()
      return kit.run(nil, "curl", "-sf", "--noproxy", "*", "--data-binary", "@" .. body,
        ("%s?[1-%d]"):format(url, requests))
    end), function() server:close() end
  end
end

local function polled()
  local server <const>, pages <const>, each <const> = start_nginx(), 500, 1000
  local url <const> = ("http://127.0.0.1:%d/page-"):format(server.port)
  for page = 1, pages do
    local list <const> = {}
    for i = 1, each do list[i] = RECORD:format((page - 1) * each + i, i) end
    helper.write(("%s/page-%d"):format(server.folder, page),
      ('{"next":"%s","data":[%s]}'):format(page < pages and "page-" .. page + 1 or "", table.concat(list, ",")))
  end
  local function counted(ask)
    return function()
      local place <const> = kit.new_place()
      local took <const> = ask(place)
      kit.expect_lines(pages * each, place .. "/out.jsonl")
      return took
    end
  end
  return pages * each, counted(function(place)
    return kit.workflow(nil, place,
      ("{ 'http-poll', url = '%s1', records = 'data', next = 'next' }, { 'file', path = 'out.jsonl' }"):format(url))
  end), counted(function(place)
    return kit.into_file(nil, place, "bash", "-c", [[curl -sf --noproxy '*' "$1" | jq -c '.data[]']], "-",
      ("%s[1-%d]"):format(url, pages))
  end), function() server:close() end
end

return {
  { "kafka, read", "kcat -C", read(of_kafka) },
  { "kafka, written", "kcat -P", written(of_kafka) },
  { "postgres, read", "psql \\copy to", read(of_postgres) },
  { "postgres, written", "psql \\copy from", written(of_postgres) },
  { "mysql, read", "mariadb: select", read(of_mysql) },
  { "mysql, written", "mariadb: load data", written(of_mysql) },
  { "sqlite, read", "sqlite3 -json", read(of_sqlite) },
  { "sqlite, written", "sqlite3 .import", written(of_sqlite) },
  { "redis, read", "redis-cli lpop", read(of_redis) },
  { "redis, written", "redis-cli --pipe", written(of_redis) },
  { "http-send", "curl", sent(10000, 1) },
  { "http-send, 100 at once", "curl", sent(COUNT, 100) },
  { "http-poll", "curl | jq", polled },
}
