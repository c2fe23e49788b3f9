-- Plans the sequences of a PostgreSQL destination for `mycorrizal workflow finish`. Once a sequence has the source's
-- definition, its position only advances, because the application may already be using the destination.

local find_named <const> = require "mycorrizal.connector.find_named"
local table_mapping <const> = require "mycorrizal.connector.table_mapping"
local table_name <const> = require "connectors.postgres.table_name"

local M <const> = {}

local function setval_sql(db, id, sequence)
  return ("select setval(%s, %s, %s)"):format(db:quote_text(id), sequence.last_value, sequence.is_called)
end

local function plan_position(plan, pair, id, sequence, is_changed)
  local db <const>, sign <const> = plan.destination, sequence.is_descending and "-" or ""
  local if_behind_sql <const> = ("from %s where (%slast_value::numeric, is_called) < (%s(%s), %s)"):format(
    id, sign, sign, sequence.last_value, sequence.is_called)
  if is_changed or db:query("select 1 " .. if_behind_sql)[1] then
    plan:add("position", pair, "advance the sequence " .. id,
      ("%s %s"):format(setval_sql(db, id, sequence), if_behind_sql))
  end
end

local function column_key(table_id, column) return ("%s\0%s"):format(table_id, column) end

local function read_existing(plan)
  local existing <const> = {}
  for _, sequence in ipairs(plan.destination.reader.list_sequences(plan.destination)) do
    existing[sequence.id], existing[column_key(sequence.table, sequence.column)] = sequence, sequence
  end
  return existing
end

local function sequence_id(db, schema, name)
  return db:query("select format('%%I.%%I', %s, %s::name)", schema, name)[1][1]
end

local function plan_identity(plan, pair, sequence, id, owned)
  local db <const> = plan.destination
  local source <const> = find_named(pair.source.columns, sequence.column)
  local target <const> = find_named(pair.target.columns, sequence.column)
  local alter_sql <const> = ("alter table %s alter %s"):format(pair.target.id, db:quote_name(sequence.column))
  local mode <const> = source.identity == "a" and "always" or "by default"
  if target.identity then
    if target.identity == source.identity then return true end
    return plan:add("default", pair, "change the identity column " .. source.name,
      alter_sql .. " set generated " .. mode)
  end
  plan:add("default", pair, ("make %s an identity column"):format(source.name),
    ("%s drop default; %s%s add generated %s as identity (sequence name %s %s); %s"):format(
      alter_sql, owned and ("drop sequence %s; "):format(owned.id) or "", alter_sql, mode, id, sequence.options,
      setval_sql(db, id, sequence)))
end

-- Returns the name of a sequence in the destination, and its schema if that is not the source's or its table's. One
-- that belongs to a renamed table is named after that table, and one without a table follows a pattern in `tables`.
local function choose_id(plan, sequence, pair, owned, existing)
  if not plan.is_same_engine then return sequence_id(plan.destination, plan.target_schemas[1], sequence.name) end
  local mapped_name <const>, is_derived <const> =
    table_mapping.find(plan.options, ("%s.%s"):format(sequence.schema, sequence.name))
  if is_derived and not pair then
    local name <const> = plan.destination.check(table_name.resolve(plan.destination.session, mapped_name))
    local schema <const> = name.schema or plan.destination:query("select current_schema()")[1][1]
    return sequence_id(plan.destination, schema, name.table), schema
  end
  if not pair or pair.source.id == pair.target.id and not existing[sequence.id] then return sequence.id end
  return owned and owned.id
    or sequence_id(plan.destination, pair.target.schema, ("%s_%s_seq"):format(pair.target.name, sequence.column))
end

local function plan_sequence(plan, sequence, existing)
  local db <const>, pair = plan.destination, plan.by_source[sequence.table]
  if pair and not find_named(pair.target.columns, sequence.column) then pair = nil end
  local owned <const> = pair and existing[column_key(pair.target.id, sequence.column)]
  local id <const>, mapped_schema <const> = choose_id(plan, sequence, pair, owned, existing)
  local current <const> = owned or existing[id]
  local definition <const> = ("as %s %s"):format(sequence.type or "bigint", sequence.options)
  plan.next_value[sequence.id] = ("nextval(%s::regclass)"):format(db:quote_text(id))
  if current then current.is_wanted = true end
  if sequence.is_identity and not (pair and plan_identity(plan, pair, sequence, id, owned)) then return end
  local statements <const> = {}
  if not current then
    local schema <const> = mapped_schema or pair and pair.target.schema or sequence.schema
    local has_schema <const> = not plan.is_same_engine
      or db:query("select 1 from pg_namespace where nspname = %s", schema)[1]
    statements[1] = ("%screate sequence %s %s"):format(
      has_schema and "" or ("create schema if not exists %s; "):format(db:quote_name(schema)), id, definition)
  else
    if current.id ~= id then
      statements[1] = ("alter sequence %s rename to %s"):format(current.id, db:quote_name(sequence.name))
    end
    if current.options ~= sequence.options or current.type ~= (sequence.type or "bigint") then
      statements[#statements + 1] = ("alter sequence %s %s restart with %s; %s"):format(
        id, definition, sequence.last_value, setval_sql(db, id, sequence))
    end
  end
  if pair and not owned or not pair and current and current.table then
    statements[#statements + 1] = ("alter sequence %s owned by %s"):format(id,
      pair and ("%s.%s"):format(pair.target.id, db:quote_name(sequence.column)) or "none")
  end
  if statements[1] then
    plan:add("sequence", pair, (current and "alter" or "create") .. " the sequence " .. id,
      table.concat(statements, "; "))
  end
  plan_position(plan, pair, id, sequence, statements[1] ~= nil)
end

---@param plan myco.finish.plan
function M.plan(plan)
  local existing <const> = read_existing(plan)
  for _, sequence in ipairs(plan.sequences) do plan_sequence(plan, sequence, existing) end
  for _, pair in ipairs(plan.is_same_engine and plan.pairs or {}) do
    -- The workflow gives every numbered column a sequence of its own, even if the source shares one.
    for _, column in ipairs(pair.is_created and pair.source.columns or {}) do
      local owned <const> = existing[column_key(pair.target.id, column.name)]
      if owned and not owned.is_wanted and not owned.is_identity then
        plan:add("position", pair, "drop the unused sequence " .. owned.id, "drop sequence " .. owned.id)
      end
    end
  end
end

--- Makes a column that is AUTO_INCREMENT in the source continue after the source's last value.
---@param plan myco.finish.plan
---@param pair myco.finish.pair
---@param wanted myco.finish.wanted_column
function M.plan_counter(plan, pair, wanted)
  local db <const>, name <const> = plan.destination, wanted.source.name
  local position <const> = { last_value = wanted.described.last_value or "0", is_called = true }
  local id <const> = db:query("select pg_get_serial_sequence(%s, %s)", pair.target.id, name)[1][1]
  if not id then
    local new_id <const> = sequence_id(db, pair.target.schema, ("%s_%s_seq"):format(pair.target.name, name))
    if wanted.target.default then return plan:note(pair, "sequence", name, "the column has another default") end
    return plan:add("default", pair, "number the column " .. name, ("create sequence %s start with %d owned by %s.%s; "
      .. "alter table %s alter %s set default nextval(%s)"):format(new_id, tonumber(position.last_value) + 1,
      pair.target.id, db:quote_name(name), pair.target.id, db:quote_name(name), db:quote_text(new_id)))
  end
  if position.last_value ~= "0" then plan_position(plan, pair, id, position) end
end

return M
