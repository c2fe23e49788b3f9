-- Turns each committed row of a PostgreSQL table into exactly one job. Create the table with postgres-relay.sql, and
-- run this script on any number of nodes. It calls `psql`, which reads PGHOST, PGDATABASE, PGUSER and so on.
--
--     mycorrizal run --script postgres-relay.lua
--
-- 1. Mark some rows with a random batch ID, unless the table already has a batch. Rows are not tracked by their own
--    IDs, because transactions do not commit in that order.
-- 2. In one transaction, push the batch's jobs and store its ID, unless that ID is already stored.
-- 3. Delete the batch's rows.
--
-- After a crash at any point, any relay repeats these steps. A new batch exists only after step 3, so the ID of the
-- last batch is all the state that the cluster needs. The option `unique` could not replace it, because a queue forgets
-- the ID of a job that has finished.

local json <const> = require "mycorrizal.json"
local process <const> = require "mycorrizal.io.process"
local task <const> = require "mycorrizal.task"

local POLL_INTERVAL <const>, QUERY_TIMEOUT <const> = "500ms", "30s"

local CLAIM_BATCH <const> = [[
  set transaction isolation level read committed;
  set local synchronous_commit = on;
  set local client_encoding = 'UTF8';
  select pg_advisory_xact_lock('job_outbox'::regclass::oid::bigint);
  update job_outbox set batch = (select gen_random_uuid())
    where id in (select id from job_outbox order by id limit 100)
    and not exists (select from job_outbox where batch is not null);
  select coalesce(json_agg(job_outbox order by id), '[]') from job_outbox where batch is not null]]

local READ_IDENTITY <const> = "select id from job_outbox_identity where location = job_outbox_location()"
local WRONG_LOCATION <const> = "the database was copied or moved: set job_outbox_identity.location to "
  .. "job_outbox_location(), and in a copy also set its id to gen_random_uuid()"

local DELETE_BATCH <const> = "delete from job_outbox where batch = '%s'"

-- Runs SQL in one transaction, and returns its output once it has committed. Raises an error otherwise.
local function query(sql)
  local psql <const> = assert(process.spawn { "psql", "--no-psqlrc", "--no-password", "-qAt", "-c", sql })
  local _ <close> = setmetatable({}, { __close = function() psql:kill "sigkill" end })
  local status <const>, message <const> = task.deadline(QUERY_TIMEOUT, psql.wait_end, psql)
  if status ~= 0 then error("psql failed: " .. (message or psql.err), 0) end
  return psql.out
end

-- Returns whether there was a batch. `key` stores the ID of the table's last batch.
local function relay_batch(state, key)
  local batch
  assert(state:transaction(key, function(tx)
    -- Read this key before the rows. If another relay overtakes this one, the commit then fails and this function runs
    -- again, which is harmless. With the opposite order, a slow relay would push an old batch again.
    local last_batch <const> = tx:get(key)
    local rows <const> = assert(json.decode(query(CLAIM_BATCH)))
    batch = rows[1] and rows[1].batch
    if not batch or batch == last_batch then return true end
    tx:put(key, batch)
    for _, row in ipairs(rows) do tx:push(row.queue, row.data) end
  end))
  if batch then query(DELETE_BATCH:format(batch)) end
  return batch ~= nil
end

return {
  start = function(node)
    assert(node:ready())
    local state <const> = assert(node.mycel:septum("postgres-relay", { kind = "durable" }))
    task.spawn(function() -- After an error, the node logs it and restarts this script.
      local key <const> = assert(query(READ_IDENTITY):match "%S+", WRONG_LOCATION)
      while true do
        if not relay_batch(state, key) then task.sleep(POLL_INTERVAL) end
      end
    end)
    return { stop = function() end }
  end,
}
