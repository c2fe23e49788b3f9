-- Finds the changes that fired no trigger. A table in the database has the key and a digest of each delivered row:
--
--     mycorrizal_changes_WORKFLOW.orders.digests           k1 │ digest
--                                                           4 │ 5310982247761
--
-- Only the source writes it, before it delivers a page of changes. A row that differs from its digest, and has no
-- pending change, was therefore changed without a trigger. A null digest means that the delivered values are unknown.

local loop <const> = require "mycorrizal.io.loop"
local sqlite_session <const> = require "connectors.sqlite.session"
local task <const> = require "mycorrizal.task"
local triggers <const> = require "connectors.sqlite-changes.triggers"

local M <const> = {}

local join_keys <const>, quote_name <const> = triggers.join_key_columns, sqlite_session.quote_name

-- Reading a chunk can block the application's writes, so a chunk grows only while that is fast.
local CHUNK_ROWS_MIN <const>, CHUNK_ROWS_MAX <const>, FAST_CHUNK_MS <const> = 500, 50000, 50
local WRITE_PAUSE <const> = "100ms" -- The application writes in the pauses.
local COLUMNS_PER_CALL <const> = 50 -- SQLite limits a function to 127 arguments.

-- Returns the digest of the row `r`. The function is defined in sqlite/database.c.
local function digest_sql(captured)
  local calls <const> = {}
  for first = 1, #captured.columns, COLUMNS_PER_CALL do
    local arguments <const> = {}
    for i = first, math.min(first + COLUMNS_PER_CALL - 1, #captured.columns) do
      local name <const> = captured.columns[i].name
      arguments[#arguments + 1] = ("%s, r.%s"):format(sqlite_session.quote_text(name), quote_name(name))
    end
    calls[#calls + 1] = ("mycorrizal_digest(%s)"):format(table.concat(arguments, ", "))
  end
  return table.concat(calls, " + ")
end

-- The caller closes the session after an error, which rolls back.
local function transact(session, sql) return session:query(("begin immediate; %s; commit"):format(sql)) end

--- Updates the digests for the changes that have just been read. If the schema has changed since it was checked, the
--- rows may differ from those that were read.
---@param handle connectors.sqlite.changes
---@param part connectors.sqlite.changes.part
---@param last_number integer The changes are those between the part's position and this number.
---@return any done
---@return string? message
---@return string? code
function M.update(handle, part, last_number)
  if last_number <= part.position.number then return true end
  local captured <const> = part.captured
  local keys <const>, is_read <const> = join_keys(captured.keys, "c.K"),
    ("c.number between %d and %d"):format(part.position.number + 1, last_number)
  return transact(handle.session, ([[delete from %s where (%s) in (select %s from %s as c where %s);
    insert or ignore into %s select %s, iif(s.is_checked, %s, null)
      from (select schema_version = %d as is_checked from pragma_schema_version) as s cross join %s as c
      left join %s as r on %s where %s and (r.%s is not null or not s.is_checked)]]):format(
    captured.digest_table, join_keys(captured.keys, "K"), keys, captured.change_table, is_read,
    captured.digest_table, keys, digest_sql(captured), handle.schema_version, captured.change_table,
    quote_name(captured.name), triggers.join_condition(captured), is_read, quote_name(captured.keys[1])))
end

-- Reads `from`, as `r`, into temp.mycorrizal_chunk, in short transactions. Each row of a chunk has a key and the result
-- of the expression `value`. The statements `write` run for each chunk in which such a result is not null.
local function scan_table(session, from, keys, collations, value, write)
  local order <const>, last_key <const>, start, limit = {}, {}, "true", CHUNK_ROWS_MIN
  for i, key in ipairs(keys) do
    local collation <const> = " collate " .. quote_name(collations[i] or "binary")
    order[i] = "r." .. quote_name(key) .. collation
    -- Without the unary +, SQLite seeks only on the first column of the key.
    last_key[i] = ("+(select k%d from temp.mycorrizal_last)%s"):format(i, collation)
  end
  while true do
    local started_ms <const> = loop.now_ms()
    local rows, message, code = session:query(([[drop table if exists temp.mycorrizal_chunk;
      create temp table mycorrizal_chunk as select %s, %s as value from %s as r where %s and %s order by %s limit %d;
      drop table if exists temp.mycorrizal_last;
      create temp table mycorrizal_last as select * from temp.mycorrizal_chunk order by rowid desc limit 1;
      select count(value), count(*) from temp.mycorrizal_chunk]]):format(join_keys(keys, "+r.N as K"), value, from,
      start, join_keys(keys, "r.N is not null", " and "), table.concat(order, ", "), limit))
    if not rows then return nil, message, code end
    local must_write <const>, is_last <const> = rows[1][1] > 0, rows[1][2] < limit
    local is_fast <const> = loop.now_ms() - started_ms < FAST_CHUNK_MS
    limit = is_fast and math.min(2 * limit, CHUNK_ROWS_MAX) or math.max(limit * 3 // 4, CHUNK_ROWS_MIN)
    if must_write then rows, message, code = transact(session, write) end
    if not rows or is_last then return rows, message, code end
    if must_write then task.sleep(WRITE_PAUSE) end
    start = ("(%s) > (%s)"):format(join_keys(keys, "r.N"), table.concat(last_key, ", "))
  end
end

-- Returns the statements that record the keys of a chunk as changes. Pending changes stay as they are, except that the
-- current spelling of a collated key must follow its earlier ones. See triggers.join_condition().
local function record_sql(part)
  local captured <const> = part.captured
  local keys <const>, same_key <const> = join_keys(captured.keys, "K"), join_keys(captured.keys, "p.K = c.K", " and ")
  local read_number <const> = math.max(part.position.number, (part.stops[#part.stops] or part.position).number)
  local sql <const> = ([[replace into %s (op, %s) select 'update', %s from temp.mycorrizal_chunk as c
    where value is not null and not exists (select 1 from %s as p where %s and p.number > %d)]]):format(
    captured.change_table, keys, keys, captured.change_table, same_key, read_number)
  if not captured.has_collated_key then return sql end
  return ([[%s; replace into %s (op, %s) select 'update', %s from temp.mycorrizal_chunk as c cross join %s as r
    where c.value is not null and %s]]):format(sql, captured.change_table, keys, join_keys(captured.keys, "r.N"),
    quote_name(captured.name), join_keys(captured.keys, "r.N = c.KC", " and ", captured.binary_keys))
end

local function record_missing_rows(session, part)
  local captured <const>, keys <const>, same_key <const> = part.captured, {}, {}
  for i, key in ipairs(captured.keys) do
    keys[i] = "k" .. i -- The first comparison uses the index, and the second is exact.
    same_key[i] = ("t.%s = +r.k%d collate %s and +t.%s = r.k%d collate binary"):format(
      quote_name(key), i, quote_name(captured.key_collations[i]), quote_name(key), i)
  end
  return scan_table(session, captured.digest_table, keys, {}, ("iif(exists (select 1 from %s as t where %s), null, 1)")
    :format(quote_name(captured.name), table.concat(same_key, " and ")), record_sql(part))
end

--- Records the delivered rows that no longer exist as changes, and then those of the existing rows that `rows` selects.
---@param session connectors.sqlite.session
---@param part connectors.sqlite.changes.part
---@param rows "all"|"changed"|"none" With "none", the existing rows count as delivered.
---@param is_first boolean Discard any stored digests, because they do not describe what was delivered.
---@return any done
---@return string? message
---@return string? code
function M.record_differences(session, part, rows, is_first)
  local captured <const> = part.captured
  if is_first then
    local deleted <const>, message <const>, code <const> = session:query("delete from " .. captured.digest_table)
    if not deleted then return nil, message, code end
  end
  local ok <const>, message <const>, code <const> = record_missing_rows(session, part)
  if not ok then return nil, message, code end
  local new_digest <const> = ("nullif(%s, (select digest from %s as d where %s))"):format(
    digest_sql(captured), captured.digest_table, join_keys(captured.keys, "d.K = +r.N", " and "))
  local write <const> = rows ~= "none" and record_sql(part)
    or ("replace into %s select * from temp.mycorrizal_chunk where value is not null"):format(captured.digest_table)
  return scan_table(session, quote_name(captured.name), captured.keys, captured.key_collations,
    rows == "all" and "1" or new_digest, write)
end

return M
