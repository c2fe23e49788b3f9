-- The `nats` command-line tool. The same commands run against three nodes and, as a control, against nats-server.
-- Run it with `scripts/interop nats`.

local failover <const> = require "spec.support.nats_failover"
local free_address <const> = require("spec.support.failover").free_address
local helper <const> = require "spec.support.helper"

-- Each step is a shell command and a pattern for its output.
local SESSIONS <const> = {
  streams = {
    { "nats stream add ORDERS --subjects 'orders.*' --defaults", "ORDERS was created" },
    { "nats pub -J orders.new 'order {{Count}}' --count 5", "" },
    { "nats stream ls", "ORDERS" },
    { "nats stream report", "ORDERS" },
    { "nats stream ls --subject orders.new", "ORDERS" },
    { "nats stream info ORDERS", "Messages: 5" },
    { "nats stream subjects ORDERS", "orders.new%D+5" },
    { "nats stream get ORDERS 2", "order 2" },
    { "nats stream get ORDERS --last-for orders.new", "order 5" },
    { "nats sub --stream ORDERS --all --count 5", "order 1.*order 5" },
    { "nats stream edit ORDERS --max-age 1h -f", "Maximum Age: 1h" },
    { "nats stream copy ORDERS COPY --subjects copy", "COPY was created" },
    { "nats stream rmm ORDERS 2 -f && nats stream state ORDERS", "Messages: 4" },
    { "nats stream purge ORDERS --keep 1 -f", "Messages: 1" },
    { "nats account info", "Streams: %d" },
    { "nats stream rm ORDERS -f && ! nats stream ls | grep ORDERS", "" },
  },
  consumers = {
    { "nats stream add JOBS --subjects jobs --retention work --defaults", "JOBS was created" },
    { "nats pub -J jobs 'job {{Count}}' --count 3", "" },
    { "nats consumer add JOBS workers --pull --defaults", "Unprocessed Messages: 3" },
    { "nats consumer next JOBS workers --count 2 --no-ack", "job 1.*job 2" },
    { "nats consumer info JOBS workers", "Outstanding Acks: 2" },
    { "nats consumer next JOBS workers", "job 3.*Acknowledged" },
    { "nats consumer ls JOBS", "workers" },
    { "nats consumer report JOBS", "workers" },
    { "nats consumer edit JOBS workers --max-deliver 7 -f", "Maximum Deliveries: 7" },
    { "nats consumer pause JOBS workers 1h -f", "Paused" },
    { "nats consumer resume JOBS workers -f", "resumed" },
    { "nats consumer rm JOBS workers -f && nats consumer ls JOBS", "No Consumers" },
  },
  buckets = {
    { "nats kv add carts --history 5", "History Kept: 5" },
    { "nats kv create carts ada tea && ! nats kv create carts ada rum", "wrong last sequence" },
    { "nats kv update carts ada coffee 1 && nats kv put carts bob milk", "" },
    { "nats kv get carts ada", "revision: 2.*coffee" },
    { "nats kv ls", "carts" },
    { "nats kv del carts ada -f && nats kv ls carts", "^bob\n$" },
    { "nats kv history carts ada", "tea.*coffee.*DELETE" },
    { "nats kv revert carts ada 1 --force && nats kv get carts ada --raw", "tea$" },
    { "nats kv purge carts ada -f && nats kv compact carts -f && nats kv info carts", "Values Stored: 2" },
    { "nats kv edit carts --history 9", "History Kept: 9" },
    { "nats kv del carts -f && nats kv ls", "No Key%-Value buckets" },
  },
  objects = {
    { "nats object add files", "files" },
    { "seq 500000 >numbers && nats object put files numbers --no-progress", "Chunks: 26" },
    { "nats object get files numbers -O copy -f --no-progress && cmp numbers copy", "" },
    { "nats object ls", "files" },
    { "nats object ls files", "numbers" },
    { "nats object info files numbers", "SHA%-256" },
    { "nats object del files numbers -f && nats object ls files", "No entries" },
    { "nats object seal files -f", "Sealed: true" },
    { "nats object del files -f && nats object ls", "No Object Store buckets" },
  },
}

local SHELL <const> = [[
export PATH=$PWD/build/nats-clients:$PATH XDG_CONFIG_HOME=$1 NATS_URL=$2 NATS_TIMEOUT=30s
cd "$1" && eval "$3" 2>&1 </dev/null]]

describe("the nats tool", function()
  local run, reference_url

  setup(function()
    run, reference_url = failover.new "nats", "nats://" .. free_address()
    local reference <const> = run:spawn {
      "build/nats-server/bin/nats-server", "-js", "-sd", run.cluster.folder, "-a", "127.0.0.1",
      "-p", reference_url:match "%d+$",
    }
    run:start(run.cluster.names)
    helper.wait_until("nats-server", 60, function() return reference.err:find "Server is ready" end)
  end)

  teardown(function() run:__close() end)

  for topic, steps in pairs(SESSIONS) do
    it("manages " .. topic, function()
      local failures <const> = {}
      for server, url in pairs { ["nats-server"] = reference_url, Mycorrizal = run:url "a" } do
        for _, step in ipairs(steps) do
          local ran <const> = helper.run_program { "bash", "-c", SHELL, "bash", run.cluster.folder, url, step[1] }
          if ran.status ~= 0 or not ran.out:find(step[2]) then
            table.insert(failures, ("%s: %s\n%s"):format(server, step[1], ran.out))
          end
        end
      end
      assert(not failures[1], table.concat(failures, "\n"))
    end)
  end
end)
