-- enrich: looks up a field's value in another table, and adds the fields of the matching row to the record.

local json <const> = require "mycorrizal.json"
local lookup_cache <const> = require "mycorrizal.connector.lookup_cache"

-- Returns the steps that select the fields to add from a matching row. By default, the redundant key is dropped.
local function projection_steps(engine, options)
  if options.fields then return assert(engine:steps { { "keep", fields = options.fields } }) end
  if options.into then return nil end
  return assert(engine:steps { { "drop", fields = { options.key or options.by } } })
end

local function open_transform(options, context)
  local engine = context.engine
  local lookup, message, code = lookup_cache.open(options.from, context, {
    key = options.key or options.by, fields = options.fields, fresh = options.fresh, memory = options.memory,
    shape = projection_steps(engine, options),
  })
  if not lookup then return nil, message, code end
  return {
    lookup = lookup, options = options, parser = assert(engine:parser "jsonl"), matches = engine:batch(),
    into = options.into and ("{%s:%%s}"):format(json.encode(options.into):gsub("%%", "%%%%")),
  }
end

local function handle_no_match(options, batch, row, key)
  if options.otherwise == "drop" then
    batch:drop(row)
  elseif options.otherwise == "fail" then
    batch:fail(row, key and ("%s: the lookup found no match for '%s'"):format(options.by, key)
      or "the record has no lookup field " .. options.by)
  end
end

local function parse_lines(handle, lines)
  handle.matches:turn()
  assert(handle.matches:fill(table.concat(lines, "\n") .. "\n"))
  assert(handle.parser:parse(handle.matches, true))
  handle.matches:restore_types()
end

-- Parses the rows that the lookup found into the batch `handle.matches`, and applies the option `otherwise` to records
-- without a match. Returns a map from rows of `batch` to rows of `handle.matches`, or nil if nothing matched.
local function parse_matches(handle, batch, keys, matches)
  local lines, rows, index_by_key = {}, {}, {}
  for row, key in pairs(keys) do
    local line = key and matches[key]
    if line and not index_by_key[key] then
      lines[#lines + 1] = line
      index_by_key[key] = #lines
    end
    if line then rows[row] = index_by_key[key] else handle_no_match(handle.options, batch, row, key) end
  end
  if not lines[1] then return nil end
  parse_lines(handle, lines)
  if handle.into then
    for i, line in pairs(handle.matches:sample(1, #lines)) do lines[i] = handle.into:format(line) end
    parse_lines(handle, lines)
  end
  return rows
end

local function look_up_keys(handle, keys)
  local key_set = {}
  for _, key in pairs(keys) do
    if key then key_set[key] = true end
  end
  return handle.lookup:find(key_set)
end

-- Looks up unmatched numbers again in their shortest form (7 instead of 7.0), and updates `keys` and `matches`.
local function retry_numeric_keys(handle, batch, keys, matches)
  local unmatched_keys = {}
  for row, key in pairs(keys) do
    if key and not matches[key] then unmatched_keys[row] = key end
  end
  local canonical_keys <const> = lookup_cache.shortest_numbers(batch, handle.options.by, unmatched_keys)
  if next(canonical_keys) == nil then return matches end
  local number_matches, message, code = look_up_keys(handle, canonical_keys)
  if not number_matches then return nil, message, code end
  for row, number in pairs(canonical_keys) do
    if number_matches[number] then keys[row], matches[number] = number, number_matches[number] end
  end
  return matches
end

local function has_miss(matches)
  for _, line in pairs(matches) do
    if not line then return true end
  end
  return false
end

local function enrich_batch(handle, batch)
  local keys = batch:column(handle.options.by)
  local matches, message, code = look_up_keys(handle, keys)
  if matches and has_miss(matches) then matches, message, code = retry_numeric_keys(handle, batch, keys, matches) end
  if not matches then return nil, message, code end
  local rows = parse_matches(handle, batch, keys, matches)
  if rows then batch:take(handle.matches, rows) end
  return true
end

return {
  name = "enrich",
  doc = "Adds fields by looking up a value in a file, a septum (key-value bucket) or a database. Results are cached.",
  options = {
    by = { type = "string", required = true, doc = "field whose value is looked up" },
    from = {
      type = "table", is_source = true, required = true,
      doc = "where to look up values, written like a workflow's source step, such as { \"file\", path = \"users.csv\" "
        .. '} or { "septum", septum = "users" }',
    },
    key = {
      type = "string",
      doc = "field of the lookup source that is compared with the record's value (default: the same field name as in "
      .. "`by`)",
    },
    fields = { type = "list", doc = "fields to copy from the record that the lookup finds (default: all fields)" },
    into = {
      type = "string",
      doc = "field in which to store the added fields as a map (default: add them directly to the record)",
    },
    otherwise = {
      type = "string", choices = { "keep", "fail", "drop" }, default = "keep",
      doc = "what to do with a record that has no match: keep it unchanged, fail it, or drop it",
    },
    fresh = { type = "duration", default = "1m", doc = "how long a lookup result is cached" },
    memory = { type = "size", default = "64MiB", min = 1 << 16, doc = "memory limit for cached lookup results" },
  },
  examples = {
    {
      files = { ["customers.csv"] = "id,name,city\n,Nobody,\nde-4,Bo,Berlin\nmx-17,Ada,Puebla\n" },
      given = { { id = 1, cust = "mx-17" }, { id = 2, cust = "de-4" }, { id = 3, cust = "fr-1" } },
      with = { by = "cust", from = { "file", path = "customers.csv" }, key = "id", fields = { "name" } },
      expect = {
        { id = 1, cust = "mx-17", name = "Ada" }, { id = 2, cust = "de-4", name = "Bo" }, { id = 3, cust = "fr-1" },
      },
    },
  },
  open = open_transform,
  pass = enrich_batch,
  close = function(handle) handle.lookup:close() end,
}
